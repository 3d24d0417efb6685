package integration_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/certfile/certtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

const oneDay = 24 * time.Hour

func newCA(t *testing.T, name string) *certtest.Cert {
	return certtest.New(t, certtest.Spec{Name: name, From: -100 * oneDay, To: 3650 * oneDay, CA: true})
}

// install writes a new certificate to dir, and a CA file with its issuer and some more CAs.
func install(t *testing.T, dir string, spec certtest.Spec, trusted ...*certtest.Cert) node.TLSFiles {
	t.Helper()
	leaf := certtest.New(t, spec)
	return node.TLSFiles{
		Cert: certtest.Write(t, filepath.Join(dir, "cert.pem"), leaf),
		Key:  leaf.WriteKey(t, filepath.Join(dir, "key.pem")),
		CA:   certtest.Write(t, filepath.Join(dir, "ca.pem"), append(trusted, spec.Issuer)...),
	}
}

// logged starts a node, and returns it with its log.
func (s simulation) logged(cfg node.Config) (*node.Node, *logBuffer) {
	s.t.Helper()
	logs := new(logBuffer)
	cfg.Logger = zerolog.New(logs).Level(zerolog.WarnLevel)
	s.over(0, &cfg)
	n := newNode(s.t, cfg)
	return n, logs
}

func wantLines(t *testing.T, logs *logBuffer, text string, want int) {
	t.Helper()
	time.Sleep(time.Second) // the log is asynchronous
	if got := strings.Count(withoutProblems(logs.String()), text); got != want {
		t.Errorf("%d lines with %q, want %d:\n%s", got, text, want, logs)
	}
}

func TestInvalidCertificatesAreReportedAtStart(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		ca := newCA(t, "ca")
		old := certtest.New(t, certtest.Spec{Name: "old", From: -9 * oneDay, To: -oneDay, CA: true})
		for want, spec := range map[string]certtest.Spec{
			`the certificate \"CN=a\"`:      {Name: "a", From: -oneDay, To: -time.Hour, Issuer: ca},
			"is not yet valid":              {From: time.Hour, To: oneDay, Issuer: ca},
			`the CA certificate \"CN=old\"`: {From: -2 * oneDay, To: oneDay, Issuer: old},
		} {
			files := install(t, t.TempDir(), spec, old)
			static, err := files.Config()
			if err != nil {
				t.Fatal(err)
			}
			for _, cfg := range []node.Config{{TLSFiles: files}, {TLS: static}} {
				_, logs := s.logged(cfg)
				wantLines(t, logs, want, 1)
				wantLines(t, logs, "\n", 1)
			}
		}
	})
}

func TestCertificatesAreMonitoredWithoutConnections(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		dir, ca := t.TempDir(), newCA(t, "ca")
		hourly := certtest.Spec{To: time.Hour, Issuer: ca}
		n, logs := s.logged(node.Config{TLSFiles: install(t, dir, hourly)})
		time.Sleep(54*time.Minute + time.Second)
		install(t, dir, hourly)
		end := time.Now().Add(time.Hour)
		time.Sleep(55 * time.Minute)
		wantLines(t, logs, "\n", 0)
		wantStats := func(expiring bool) {
			t.Helper()
			got := n.Stats().Certificates
			if len(got) != 2 || !got[0].NotAfter.Equal(end) || got[0].Expiring != expiring || got[1].Kind != "ca" || got[1].Expiring {
				t.Errorf("got %+v, want a leaf that expires at %v, and its CA", got, end)
			}
		}
		wantStats(false)

		time.Sleep(4 * time.Minute)
		wantLines(t, logs, "cert.pem expires soon", 1)
		wantStats(true)
		time.Sleep(10 * time.Minute)
		wantLines(t, logs, "cert.pem expired", 1)
		wantLines(t, logs, "\n", 2)
	})
}

func TestInvalidCertificatesDoNotReplaceValidOnes(t *testing.T) {
	for _, explicit := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			dir, ca := t.TempDir(), newCA(t, "ca")
			n, logs := s.logged(node.Config{TLSFiles: install(t, dir, certtest.Spec{Name: "first", To: oneDay, Issuer: ca})})
			wantInUse := func(name string) {
				t.Helper()
				time.Sleep(time.Second)
				if got := n.TLS().Certificates[0].Leaf.Subject.CommonName; got != name {
					t.Errorf("%s is in use, want %s", got, name)
				}
			}
			replace := func(spec certtest.Spec, cause string) {
				t.Helper()
				install(t, dir, spec)
				if explicit {
					if err := n.ReloadTLS(); err == nil || !strings.Contains(err.Error(), cause) {
						t.Errorf("error %v, want %q", err, cause)
					}
				}
				wantInUse("first")
				wantInUse("first")
				wantLines(t, logs, cause, 1)
			}
			replace(certtest.Spec{Name: "stale", From: -oneDay, To: -time.Hour, Issuer: ca}, "cert.pem expired")
			replace(certtest.Spec{Name: "early", From: 20 * time.Second, To: oneDay, Issuer: ca}, "cert.pem is not yet valid")
			time.Sleep(20 * time.Second)
			wantInUse("early")
		})
	}
}

// handshakeFault is a fault in the TLS settings of one member, and what it and a healthy one log.
type handshakeFault struct {
	spec            certtest.Spec // a zero To means no TLS
	faulty, healthy []string
}

func handshakeFaults(t *testing.T, ca *certtest.Cert) map[string]handshakeFault {
	const rejected = "TLS handshake with a client failed: the client has rejected the certificate of this member"
	return map[string]handshakeFault{
		"expired": {
			certtest.Spec{From: -oneDay, To: -time.Hour, Issuer: ca},
			[]string{"the certificate of this member, or its CA, has expired", rejected},
			[]string{"the certificate of the other member, or its CA, has expired", "the certificate of the client, or its CA, has expired"},
		},
		"another CA": {
			certtest.Spec{To: oneDay, Issuer: newCA(t, "other")},
			[]string{rejected},
			[]string{"this member does not trust the CA of the other member", "the client has no certificate from a CA that this member trusts"},
		},
		"another IP": {
			certtest.Spec{To: oneDay, Issuer: ca, Hosts: []string{"10.0.0.1"}},
			[]string{rejected},
			[]string{"the certificate of the other member does not name the address"},
		},
		"no IP": {
			certtest.Spec{To: oneDay, Issuer: ca, Hosts: []string{"cache.example"}},
			[]string{rejected},
			[]string{"the certificate of the other member does not name the address"},
		},
		"for servers only": {
			certtest.Spec{To: oneDay, Issuer: ca, Usage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}},
			[]string{"the other member has rejected the certificate of this member"},
			[]string{"the certificate of the client lacks an extended key usage"},
		},
		"no TLS": {
			certtest.Spec{},
			[]string{"the other member uses TLS, and this member does not"},
			[]string{"this member uses TLS, and the other member does not"},
		},
	}
}

func TestHandshakeFailuresAreLoggedAtBothEnds(t *testing.T) {
	for _, gossip := range []string{"127.0.0.1:0", ""} {
		simulate(t, func(t *testing.T, s simulation) {
			ca := newCA(t, "ca")
			for name, fault := range handshakeFaults(t, ca) {
				cfg := node.Config{Gossip: gossip, TLSFiles: install(t, t.TempDir(), certtest.Spec{To: oneDay, Issuer: ca})}
				healthy, healthyLog := s.logged(cfg)
				cfg.TLSFiles = node.TLSFiles{}
				if fault.spec.To != 0 {
					cfg.TLSFiles = install(t, t.TempDir(), fault.spec, ca)
				}
				faulty, faultyLog := s.logged(cfg)
				exchangeRequests(t, healthy, faulty)
				for logs, wanted := range map[*logBuffer][]string{healthyLog: fault.healthy, faultyLog: fault.faulty} {
					text := logs.String()
					for _, want := range wanted {
						if n := strings.Count(text, want); n < 1 || n > 4 {
							t.Errorf("%s, gossip %q: %d lines with %q:\n%s", name, gossip, n, want, text)
						}
					}
					for _, wrong := range []string{"firewall", "advertise", "is not responding"} {
						if strings.Contains(text, wrong) {
							t.Errorf("%s, gossip %q: the log has %q:\n%s", name, gossip, wrong, text)
						}
					}
				}
			}
		})
	}
}

// exchangeRequests introduces two nodes, has them send requests for a while, and closes them.
func exchangeRequests(t *testing.T, a, b *node.Node) {
	t.Helper()
	nodes := []*node.Node{a, b}
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
	if seed := a.Self().GossipAddr; seed != "" {
		_ = b.Join(t.Context(), seed) // the log is what counts
	} else {
		for _, n := range nodes {
			scheme := "https://"
			if n.TLS() == nil {
				scheme = "http://"
			}
			if err := n.SetPeers(scheme+a.Self().HTTPAddr, scheme+b.Self().HTTPAddr); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, key := range testKeys(40) {
		time.Sleep(250 * time.Millisecond)
		for _, g := range groups {
			mustGet(t, g, key, key)
		}
	}
	a.Close()
	b.Close()
}

func TestHandshakesOfHealthCheckersAndScannersAreNotLogged(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		ca := newCA(t, "ca")
		leaf := certtest.New(t, certtest.Spec{To: oneDay, Issuer: ca})
		n, logs := s.logged(node.Config{TLS: &tls.Config{Certificates: []tls.Certificate{leaf.TLS()}}})
		for _, sent := range []string{"", "GET /healthz HTTP/1.1\r\n\r\n", "SSH-2.0-x\r\n", "\x16\x03\x01\x02\x00\x01"} {
			conn, err := s.dial(t.Context(), "tcp", n.Self().HTTPAddr)
			if err != nil {
				t.Fatal(err)
			}
			io.WriteString(conn, sent)
			time.Sleep(time.Second)
			conn.Close()
		}
		wantLines(t, logs, "\n", 0)
	})
}

func TestHandshakeEncryptionFailuresLogCause(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		proxy, l := &http.Server{Handler: http.NotFoundHandler()}, s.listen()
		go proxy.Serve(l)
		defer proxy.Close()
		n, logs := s.logged(node.Config{Secret: []byte("secret")})
		if err := n.SetPeers("http://"+n.Self().HTTPAddr, "http://"+l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		g := newGroup(t, n, "scores", node.GroupConfig{Load: echo().load})
		mustEcho(t, g, testKeys(40))
		wantLines(t, logs, "refusing to send unencrypted traffic to the member", 1)
		wantLines(t, logs, "is not responding", 0)
	})
}

// They explain cut links too.
func TestHandshakeFailuresExplainUnreachableMembers(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		ca, other := newCA(t, "ca"), newCA(t, "other")
		var seed string
		start := func(spec certtest.Spec, trusted ...*certtest.Cert) *logBuffer {
			spec.To = oneDay
			n, logs := s.logged(node.Config{Gossip: "127.0.0.1:0", TLSFiles: install(t, t.TempDir(), spec, trusted...)})
			if seed == "" {
				seed = n.Self().GossipAddr
			} else if err := n.Join(t.Context(), seed); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			return logs
		}
		start(certtest.Spec{Issuer: ca}, other)
		lacksCA := start(certtest.Spec{Issuer: ca})
		start(certtest.Spec{Issuer: other}, ca)
		unreached := start(certtest.Spec{Issuer: ca, Hosts: []string{"10.0.0.1"}}, other)
		wantLines(t, lacksCA, "; this member does not trust the CA of the other member", 1)
		wantLines(t, unreached, "off the hash ring; the certificate of this member does not name the address", 1)
		wantLines(t, lacksCA, "firewall", 0)
		wantLines(t, unreached, "firewall", 0)
	})
}

// lateWriter is a connection whose writes wait until the other side has nothing left to do.
type lateWriter struct{ net.Conn }

func (c lateWriter) Write(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(b)
}

func TestHandshakesKeepTheirCauseIfTheServerClosesFirst(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		files := install(t, t.TempDir(), certtest.Spec{To: oneDay, Issuer: newCA(t, "ca")})
		n, _ := s.logged(node.Config{TLSFiles: files})
		cfg := node.ClientConfig{Server: n.Self().HTTPAddr, TLSFiles: node.TLSFiles{CA: files.CA}}
		clientMachineOf(&cfg).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := s.dial(ctx, network, addr)
			return lateWriter{conn}, err
		}
		client := newClient(t, cfg)
		if _, err := client.Get(t.Context(), "scores", "Tom"); err == nil || !strings.Contains(err.Error(), "certificate required") {
			t.Errorf("error %v, want the server's alert", err)
		}
	})
}
