//go:build linux

package scenario

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

// Files with the certificates of the nodes, and of a node that they do not accept.
const (
	certificate        = "certificate.pem"
	foreignCertificate = "foreign.pem"
)

// authority lets a node join whose certificate the others do not accept, and the other way
// round.
func authority(r *Run) error {
	members := r.cluster.Up()
	foreign := r.cluster.Add()
	foreign.Flags = r.tlsFlags(foreignCertificate)
	r.fault("start %s with a certificate of another CA", foreign.Name)
	if err := r.start(foreign); err != nil {
		return err
	}
	foreign.Exclude()
	r.runLoadWithStableRing(members)
	served := 0.0
	for _, n := range members {
		for _, pair := range [][2]*cluster.Node{{n, foreign}, {foreign, n}} {
			m, err := pair[0].Metrics(r.ctx)
			if err != nil {
				return err
			}
			const requests = "p2pcache_peer_requests_total"
			served += m.Sum(requests, "peer", pair[1].Name) - m.Sum(requests, "peer", pair[1].Name, "code", "no-reply")
		}
	}
	r.none("requests served", int(served))
	r.mustLog("the member", []*cluster.Node{foreign}, "other members cannot reach this member", "unknown authority")
	r.mustLog("another member", members, "cannot reach", foreign.Name, "unknown authority")
	return r.requestAll()
}

// tlsFlags returns the flags of a node that uses a certificate of writeCertificate.
func (r *Run) tlsFlags(file string) []string {
	path := r.path(file)
	return []string{"--tls-cert", path, "--tls-key", path, "--tls-ca", path}
}

// writeCertificate writes a certificate for all nodes that is its own authority. Clients with this
// configuration can then connect to its nodes.
func (r *Run) writeCertificate(file string, clients *tls.Config) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: file}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage:    x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for node := range r.Nodes + 1 {
		template.IPAddresses = append(template.IPAddresses, net.IP(r.net.IP(node).AsSlice()))
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER})
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	clients.Certificates = append(clients.Certificates, pair)
	clients.RootCAs.AppendCertsFromPEM(certPEM)
	return errors.Join(err, r.writeFile(file, string(certPEM)+string(keyPEM)))
}
