package node

import (
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// Encryption says when connections are encrypted with the cluster's secret. They then use TLS 1.3,
// and need no certificates. A connection is encrypted if both ends have [EncryptionAuto], or if
// either has [EncryptionRequired]. So members with any settings work in one cluster.
//
// An Encryption implements [encoding.TextMarshaler] and [encoding.TextUnmarshaler] as "auto",
// "required" or "off".
type Encryption = transport.Encryption

// The settings of [Encryption].
const (
	// EncryptionAuto, the zero value, encrypts wherever it can. It cannot if the other member runs
	// an earlier release or has EncryptionOff, or if a proxy or middleware blocks HTTP upgrades.
	// The log then names that member.
	EncryptionAuto = transport.EncryptionAuto

	// EncryptionRequired refuses to talk to members that cannot encrypt, and to clients that have
	// the secret and do not encrypt. Clients with a token are still served unencrypted.
	EncryptionRequired = transport.EncryptionRequired

	// EncryptionOff encrypts only if the other end requires it. It saves CPU time on trusted
	// networks. The secret still authenticates each connection, but not the data on it.
	EncryptionOff = transport.EncryptionOff
)

// ErrNotEncrypted is wrapped in the error of a [Client] with [EncryptionRequired] whose connection
// cannot be encrypted, and in the result of [Client.Unencrypted].
var ErrNotEncrypted = transport.ErrNotEncrypted

// ErrUnproven is wrapped in the error of a [Client] with a secret whose server does not prove that
// it knows that secret. The server then has another secret or none, or is no member.
var ErrUnproven = transport.ErrUnproven

// checkEncryption returns an error for a setting that is unknown or cannot be met. name is that of
// the setting, and remedy that of the secret.
func checkEncryption(e Encryption, canEncrypt bool, name, remedy string) error {
	switch {
	case e > EncryptionOff:
		return fmt.Errorf("%s must be auto, required or off, got %v", name, e)
	case e == EncryptionRequired && !canEncrypt:
		return fmt.Errorf("%s required needs a secret or TLS; set %s", name, remedy)
	}
	return nil
}

func (c Config) checkEncryption() error {
	canEncrypt := len(c.Secret) > 0 || c.TLS != nil || c.TLSFiles != (TLSFiles{})
	return checkEncryption(c.Encryption, canEncrypt, c.nameOf("Encryption"), c.nameOf("Secret"))
}

// authVersion returns what the node gossips about its connections.
func (c Config) authVersion() uint32 {
	if len(c.Secret) > 0 && c.Encryption != EncryptionOff {
		return peers.AuthVersionEncrypts
	}
	return peers.AuthVersion
}
