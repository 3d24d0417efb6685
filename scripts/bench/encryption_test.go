package bench

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/certfile/certtest"
	"github.com/p2pcache/p2pcache/node"
)

// All variants of BenchmarkEncryptedGet have a secret. The one called p2pcache does not encrypt.
const (
	bySecret       = "encrypted"
	byCertificates = "certificates"
)

var encryptionRivals = []string{bySecret, byCertificates}

// wireViews has what an observer of the network must see of each variant.
var wireViews = map[string]wireView{
	p2pcache:       {upgrade: true, smallValue: true, largeValue: true},
	bySecret:       {upgrade: true},
	byCertificates: {tlsFirst: true},
}

// BenchmarkEncryptedGet is BenchmarkRemoteGet without encryption, and with both kinds of it.
func BenchmarkEncryptedGet(b *testing.B) {
	ballast = make([]byte, *heapFlag<<20)
	for _, name := range append([]string{p2pcache}, encryptionRivals...) {
		if !takesPart(name) {
			continue
		}
		b.Run("peer="+name, func(b *testing.B) {
			setup := newPairSetup(b, name)
			checkWire(b, name, setup)
			p := startSecuredPair(b, setup)
			p.measureSize(b, "100B", smallLength, 4096, []int{1, 64})
			p.measureSize(b, "1MiB", largeLength, 64, []int{1, 4})
		})
	}
}

// pairSetup configures both members of a securedPair.
type pairSetup struct {
	Secret   string
	Encrypt  bool
	TLSFiles node.TLSFiles

	// These are only for the member that holds the values.
	Join      string // the other member's gossip address
	Recording string // a file for all bytes that its listener's connections send; empty for none
}

func newPairSetup(t testing.TB, variant string) pairSetup {
	setup := pairSetup{Secret: rand.Text(), Encrypt: variant != p2pcache}
	if variant == byCertificates {
		setup.TLSFiles = newCertificate(t, "127.0.0.1")
	}
	return setup
}

// newCertificate writes a certificate for an IP, with its key and its CA.
func newCertificate(t testing.TB, ip string) node.TLSFiles {
	const validity = 365 * 24 * time.Hour
	ca := certtest.New(t, certtest.Spec{Name: "CA", From: -time.Hour, To: validity, CA: true})
	cert := certtest.New(t, certtest.Spec{Name: ip, From: -time.Hour, To: validity, Hosts: []string{ip}, Issuer: ca})
	dir := t.TempDir()
	return node.TLSFiles{
		Cert: certtest.Write(t, filepath.Join(dir, "cert.pem"), cert),
		Key:  cert.WriteKey(t, filepath.Join(dir, "key.pem")),
		CA:   certtest.Write(t, filepath.Join(dir, "ca.pem"), ca),
	}
}

func (s pairSetup) peerConfig() peerConfig {
	config := peerConfig{group: remoteGroup, load: valueOf, node: node.Config{TLSFiles: s.TLSFiles}}
	setSecret(&config.node, s.Secret, s.Encrypt)
	return config
}

// serveSecured is serve for the member of a securedPair that holds the values. It takes a pairSetup
// in JSON.
func serveSecured(text string) error {
	var setup pairSetup
	if err := json.Unmarshal([]byte(text), &setup); err != nil {
		return err
	}
	config := setup.peerConfig()
	if setup.Recording != "" {
		listener, err := listenAndRecord(setup.Recording)
		if err != nil {
			return err
		}
		config.node.Listener = listener
	}
	return servePeer(p2pcache, config, setup.Join)
}

// securedPair is a member in this process, which gets values from a member in another one.
type securedPair struct {
	system
	group *node.Group
	stop  func()
}

// startSecuredPair returns a pair that is stopped at the end of t, unless stop is called before.
func startSecuredPair(t testing.TB, setup pairSetup) securedPair {
	config := setup.peerConfig()
	here, err := newNodePeer(config)
	must(t, err)
	others := len(started)
	stop := sync.OnceFunc(func() {
		here.close()
		stopSystemsAfter(others)
	})
	t.Cleanup(stop)

	setup.Join = here.address()
	text, err := json.Marshal(setup) //nolint:gosec // the secret is made for this run, on loopback
	must(t, err)
	there, err := startSelf(securedProgram, string(text))
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	must(t, here.join(ctx, there.address))

	remote := func(key string) bool { return !here.owns(key) }
	s := system{name: t.Name(), pid: there.pid, holds: remote, get: here.get}
	return securedPair{s, here.(nodePeer).group, stop}
}

// measureSize measures gets of count values of a length. It fails unless each Get was a hit on the
// other member.
func (p securedPair) measureSize(b *testing.B, size string, length, count int, callerCounts []int) {
	keys := p.fill(b, length, count)
	for _, callers := range callerCounts {
		b.Run(fmt.Sprintf("size=%s/callers=%d", size, callers), func(b *testing.B) {
			l := p.newLoad(b, callers, p.getter(keys, length, callers))
			before := p.remoteHits()
			for range turns() {
				l.run()
			}
			hits := p.remoteHits() - before
			if gets := l.load.calls.Load(); hits != uint64(gets) {
				b.Fatalf("%d of %d Gets were hits on the other member", hits, gets)
			}
			l.report()
			b.ReportMetric(l.load.rate(), "ops/s")
		})
	}
}

func (p securedPair) remoteHits() uint64 {
	stats := p.group.Stats()
	return stats.Gets[node.SourcePeer] - stats.PeerLoads
}

// wireView says what is readable in the bytes that a member has sent.
type wireView struct {
	tlsFirst               bool // they begin with a TLS handshake
	upgrade                bool // the reply that switches to frames
	plainHTTP              bool // a successful reply without frames, which would be much slower
	smallValue, largeValue bool
}

// checkWire fails unless a pair with this setup sends what its variant must. It uses a pair of its
// own, because a connection that is recorded has no fast path.
func checkWire(t testing.TB, variant string, setup pairSetup) {
	setup.Recording = filepath.Join(t.TempDir(), "sent")
	p := startSecuredPair(t, setup)
	defer p.stop()
	small := p.fill(t, smallLength, 1)[0]
	large := p.fill(t, largeLength, 1)[0]

	sent, err := os.ReadFile(setup.Recording)
	must(t, err)
	if len(sent) < smallLength+largeLength {
		t.Fatalf("%s: only %d bytes were recorded, so the values took another path", variant, len(sent))
	}
	shows := func(key string) bool {
		value, err := valueOf(key)
		must(t, err)
		return bytes.Contains(sent, value[:32])
	}
	const tlsHandshake = 22 // the type of its records
	got := wireView{
		tlsFirst:   sent[0] == tlsHandshake,
		upgrade:    bytes.Contains(sent, []byte("HTTP/1.1 101")),
		plainHTTP:  bytes.Contains(sent, []byte("HTTP/1.1 200")),
		smallValue: shows(small),
		largeValue: shows(large),
	}
	if want := wireViews[variant]; got != want {
		t.Fatalf("%s: the network shows %+v, want %+v", variant, got, want)
	}
}

// recordingListener copies all bytes that its connections send to a file.
type recordingListener struct {
	net.Listener
	file *os.File // open until the process ends
}

func listenAndRecord(path string) (net.Listener, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return recordingListener{l, file}, nil
}

func (l recordingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return recordingConn{conn, l.file}, nil
}

type recordingConn struct {
	net.Conn
	file *os.File
}

// Write records first, so that the file has all bytes that the other end has received.
func (c recordingConn) Write(b []byte) (int, error) {
	if _, err := c.file.Write(b); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func TestEachVariantOfEncryptionIsWhatItClaims(t *testing.T) {
	for variant := range wireViews {
		t.Run(variant, func(t *testing.T) { checkWire(t, variant, newPairSetup(t, variant)) })
	}
}
