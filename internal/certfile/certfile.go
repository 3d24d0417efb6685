// Package certfile reads certificates from PEM files, and says when they are valid.
//
//	set, err := certfile.Read("cert.pem", "ca.pem")
//	...
//	err = set.Check(time.Now()) // names a certificate that has expired or is not yet valid
//
// Only certificates that a handshake depends on count. It is normal for a CA bundle to have an
// expired CA among valid ones, and for a chain to have an obsolete cross-signed certificate.
package certfile

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

// maxBytes limits a PEM file. The CA bundle of an operating system has about 200 KiB.
const maxBytes = 16 << 20

// ReadPEM returns the text of a PEM file, without byte order marks. Package pem would skip a block
// after such a mark without an error, and one of several authorities would be missing.
//
// It fails if the file has more than 16 MiB. It blocks until a pipe ends.
func ReadPEM(path string) ([]byte, error) {
	raw, err := textfile.Read(path, maxBytes)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s is not in PEM format: %w", path, err)
	}
	if block, _ := pem.Decode(text); block == nil {
		return nil, fmt.Errorf("%s is not in PEM format: no -----BEGIN line starts a valid block", path)
	}
	return text, nil
}

// File is the certificates of one file, in their order.
type File struct {
	Name  string // for messages; may be empty
	Certs []*x509.Certificate
}

// Parse returns the certificates in PEM text. Like [x509.CertPool.AppendCertsFromPEM], it skips
// other blocks, and certificates that it cannot parse.
func Parse(name string, text []byte) File {
	file := File{Name: name}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			file.Certs = append(file.Certs, cert)
		}
	}
	return file
}

// Read is [NewSet] for two PEM files. Either name may be empty.
func Read(chainFile, caFile string) (Set, error) {
	chain, err := readFile(chainFile)
	if err != nil {
		return Set{}, err
	}
	authorities, err := readFile(caFile)
	if err != nil {
		return Set{}, err
	}
	return NewSet(chain, authorities), nil
}

func readFile(name string) (File, error) {
	if name == "" {
		return File{}, nil
	}
	text, err := ReadPEM(name)
	return Parse(name, text), err
}
