package certfile

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/fips140"
	"crypto/rsa"
	"crypto/tls"
	"errors"
)

// minFIPSBits is the length of the shortest RSA key that FIPS 140 allows.
const minFIPSBits = 2048

// KeyPair is [tls.X509KeyPair]. With GODEBUG=fips140=only, it also rejects a key with which every
// handshake would fail.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil || !fips140.Enforced() {
		return pair, err
	}
	isWeak := false
	switch private := pair.PrivateKey.(type) {
	case *rsa.PrivateKey:
		isWeak = private.N.BitLen() < minFIPSBits
	case *ecdsa.PrivateKey:
		isWeak = private.Curve == elliptic.P224()
	}
	if isWeak {
		return tls.Certificate{}, errors.New("the key is too short for GODEBUG=fips140=only; use RSA with 2048 bits or more, or P-256")
	}
	return pair, nil
}
