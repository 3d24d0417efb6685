package certfile_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/fips140"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"testing"

	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestFIPSOnlyRefusesAShortKey(t *testing.T) {
	testenv.FIPSOnly(t, func() {
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		for name, generate := range map[string]func() (crypto.Signer, error){
			"P-256":    func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) },
			"P-224":    func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P224(), rand.Reader) },
			"RSA-2048": func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 2048) },
			"RSA-1024": func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 1024) },
		} {
			var cert, key []byte
			fips140.WithoutEnforcement(func() {
				private, err := generate()
				check(err)
				cert, err = x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, private.Public(), private)
				check(err)
				key, err = x509.MarshalPKCS8PrivateKey(private)
				check(err)
			})
			works := name == "P-256" || name == "RSA-2048"
			certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
			keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
			if _, err := certfile.KeyPair(certPEM, keyPEM); (err == nil) != works {
				t.Errorf("with %s, got %v", name, err)
			}
		}
	})
}
