package bench

import "github.com/p2pcache/p2pcache/node"

// setSecret gives a node a secret, with which it would encrypt by default. With encrypt, a request
// fails if it cannot be encrypted.
func setSecret(config *node.Config, secret string, encrypt bool) {
	config.Secret = []byte(secret)
	config.Encryption = node.EncryptionOff
	if encrypt {
		config.Encryption = node.EncryptionRequired
	}
}
