package certfile

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/fips140"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
)

// KeyPair is [tls.X509KeyPair]. With GODEBUG=fips140=only, it also rejects a key with which every
// handshake would fail.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil || !fips140.Enforced() {
		return pair, err
	}
	switch private := pair.PrivateKey.(type) {
	case *rsa.PrivateKey: // there are rules for its size, its exponent and its primes
		_, err = private.Sign(rand.Reader, make([]byte, sha256.Size), crypto.SHA256)
	case *ecdsa.PrivateKey:
		if private.Curve == elliptic.P224() {
			err = errors.New("crypto/tls does not allow P-224")
		}
	}
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("GODEBUG=fips140=only forbids this key: %w; use P-256, or RSA with 2048 bits", err)
	}
	return pair, nil
}
