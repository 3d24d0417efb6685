// Package certtest creates certificates with chosen dates for tests.
package certtest

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"testing"
	"time"
)

// Spec says what a certificate contains.
type Spec struct {
	Name     string
	From, To time.Duration // its validity, from now
	CA       bool
	Hosts    []string           // IPs and DNS names; if empty, 127.0.0.1
	Usage    []x509.ExtKeyUsage // if empty, any
	Issuer   *Cert              // if nil, it is self-signed
	Key      ed25519.PrivateKey // if nil, a new one
}

// Cert is a certificate with its private key.
type Cert struct {
	*x509.Certificate
	Key ed25519.PrivateKey
}

// New returns a new certificate.
func New(t testing.TB, s Spec) *Cert {
	t.Helper()
	if s.Key == nil {
		_, s.Key, _ = ed25519.GenerateKey(nil) // the default source does not fail
	}
	if len(s.Hosts) == 0 {
		s.Hosts = []string{"127.0.0.1"}
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: s.Name}, NotBefore: time.Now().Add(s.From), NotAfter: time.Now().Add(s.To),
		IsCA: s.CA, BasicConstraintsValid: true, ExtKeyUsage: s.Usage,
	}
	for _, host := range s.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	if s.Issuer == nil {
		s.Issuer = &Cert{template, s.Key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, s.Issuer.Certificate, s.Key.Public(), s.Issuer.Key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &Cert{cert, s.Key}
}

// TLS returns c for a tls.Config.
func (c *Cert) TLS() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{c.Raw}, PrivateKey: c.Key}
}

// Pool returns a pool with c alone.
func (c *Cert) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.Certificate)
	return pool
}

// WriteKey writes the key of c to a PEM file, and returns path.
func (c *Cert) WriteKey(t testing.TB, path string) string {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(c.Key)
	if err != nil {
		t.Fatal(err)
	}
	return write(t, path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// Write writes certificates to a PEM file, and returns path.
func Write(t testing.TB, path string, certs ...*Cert) string {
	t.Helper()
	var text []byte
	for _, c := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return write(t, path, text)
}

// write gives a file that it replaces a later time, even if the file system's clock is coarse.
func write(t testing.TB, path string, text []byte) string {
	t.Helper()
	old, missing := os.Stat(path)
	err := os.WriteFile(path, text, 0o600)
	if err == nil && missing == nil {
		err = os.Chtimes(path, time.Time{}, old.ModTime().Add(time.Second))
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}
