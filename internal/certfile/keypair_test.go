package certfile_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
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
		for curve, works := range map[elliptic.Curve]bool{elliptic.P224(): false, elliptic.P256(): true} {
			private, err := ecdsa.GenerateKey(curve, rand.Reader)
			check(err)
			cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, private.Public(), private)
			check(err)
			key, err := x509.MarshalPKCS8PrivateKey(private)
			check(err)
			certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
			keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
			if _, err := certfile.KeyPair(certPEM, keyPEM); (err == nil) != works {
				t.Errorf("with %s, got %v", curve.Params().Name, err)
			}
		}
	})
}
