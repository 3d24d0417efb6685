package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

const sharedSecret = "one secret of the cluster"

// useSecret gives the commands in this process the secret.
func useSecret(t *testing.T) {
	t.Helper()
	t.Setenv("P2PCACHE_SECRET_FILE", file(t, "secret", sharedSecret))
	t.Setenv("P2PCACHE_TIMEOUT", waitTimeout.String())
}

// blockUpgrades is middleware that makes the handler see no HTTP upgrade.
func blockUpgrades(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			http.Error(w, "no upgrades", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// wantPages runs commands that make the members ask each other for pages. Each must have the answer
// of the member node1, and must not warn.
func wantPages(t *testing.T, server string) {
	t.Helper()
	for _, c := range []struct{ args, out string }{
		{"put notes k v", ""},
		{"members --wait --json", `"safe":true`},
		{"top --count 1 --interval 1ms --json", `"member":"node1"`},
		{"keys notes", "k\n"},
		{"exists notes k", ""},
		{"hot", ""},
		{"groups", "notes"},
	} {
		r := p2p("", append(strings.Fields(c.args), "--server", server)...)
		complains := strings.Contains(r.err, "encrypt") || strings.Contains(r.out, `"error"`)
		if r.code != 0 || complains || !strings.Contains(r.out, c.out) {
			t.Errorf("%s at %s: exit %d, %q %q; want %q", c.args, server, r.code, r.out, r.err, c.out)
		}
	}
	r := p2p("", "members", "forget", "nobody", "--server", server)
	wantError(t, r, 1, `no member lists "nobody"`) // so all have answered
}

func TestEncryptionCoversThePagesOfMountedHandlers(t *testing.T) {
	useSecret(t)
	for name, own := range map[string]node.Config{
		"nothing else": {}, "a base path": {BasePath: "/cache/"}, "a fallback": {Fallback: http.NotFoundHandler()},
	} {
		t.Run(name, func(t *testing.T) {
			var nodes []*node.Node
			for i := range 2 {
				mux := http.NewServeMux()
				server := httptest.NewServer(mux)
				t.Cleanup(server.Close)
				cfg := own
				cfg.Name, cfg.Advertise = fmt.Sprint("node", i), server.Listener.Addr().String()
				cfg.Gossip, cfg.Secret = "127.0.0.1:0", []byte(sharedSecret)
				n, err := node.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { n.Close() })
				mux.Handle("/", nodeadmin.Handler(n))
				mux.Handle("/cache/", n.Handler())
				mux.HandleFunc("/debug/", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s is not encrypted", r.URL) })
				nodes = append(nodes, n)
			}
			if err := nodes[1].Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
				t.Fatal(err)
			}
			nodetest.WaitAgreed(t, nodes...)
			nodetest.Group(t, nodes, "notes", node.GroupConfig{})
			wantPages(t, nodes[0].Self().HTTPAddr)
		})
	}
}

// TestEncryptionCoversThePagesAtEachPort relies on the members to refuse what is not encrypted.
func TestEncryptionCoversThePagesAtEachPort(t *testing.T) {
	useSecret(t)
	t.Setenv("P2PCACHE_ENCRYPTION", "required")
	args := []string{"--group", "notes=1MiB", "--admin", "127.0.0.1:0", "--client-listen", "127.0.0.1:0"}
	first := serve(t, append(args, "--name", "node0")...)
	serve(t, append(args, "--name", "node1", "--join", first.gossip)...)
	if r := p2p("", "members", "--wait", "--expect", "2", "--server", first.listen); r.code != 0 {
		t.Fatal(r.err)
	}
	for _, server := range []string{first.listen, first.address("serving the admin dashboard"), first.address("listening for clients")} {
		wantPages(t, server)
	}
	if r := p2p("", "members", "--server", first.listen, "--encryption", "off"); r.code != 0 {
		t.Errorf("with --encryption off: exit %d, %q; want that the member's setting wins", r.code, r.err)
	}
}

func TestCommandsSendNothingUnencryptedUnlessToldTo(t *testing.T) {
	useSecret(t)
	nodes := nodetest.Start(t, 1, func(_ int, cfg *node.Config) { cfg.Secret = []byte(sharedSecret) })
	nodetest.Group(t, nodes, "notes", node.GroupConfig{})
	blocking := httptest.NewServer(blockUpgrades(nodeadmin.Handler(nodes[0])))
	defer blocking.Close()
	t.Setenv("P2PCACHE_SERVER", blocking.URL)
	const cause = `the HTTP upgrade was answered with "403 Forbidden"`
	for _, line := range []string{"put notes k v", "get notes k", "members", "warm notes " + file(t, "keys", "k\n")} {
		args := strings.Fields(line)
		r := p2p("", append(args, "--encryption", "off")...)
		if r.code != 0 || strings.Contains(r.err, "encrypt") {
			t.Errorf("%s with off: exit %d, %q; want no warning", line, r.code, r.err)
		}
		for _, setting := range []string{"auto", "required"} {
			r = p2p("", append(args, "--encryption", setting)...)
			namesBoth := strings.Contains(r.err, cause) && strings.Contains(r.err, "--encryption off")
			if r.code != 1 || !namesBoth || strings.Contains(r.err, "gossip") {
				t.Errorf("%s with %s: exit %d, %q; want an error with the cause and the remedy", line, setting, r.code, r.err)
			}
		}
	}
	other := file(t, "other", "another secret of others")
	r := p2p("", "members", "--wait", "--secret-file", other, "--server", nodes[0].Self().HTTPAddr)
	if r.code != 1 || !strings.Contains(r.err, "the secrets differ") || strings.Contains(r.err, "waiting") {
		t.Errorf("with another secret: exit %d, %q; want an error at once", r.code, r.err)
	}
	t.Setenv("P2PCACHE_SECRET_FILE", "")
	wantError(t, p2p("", "members", "--encryption", "required"), 2, "needs a secret or TLS; set --secret-file")
}

func TestEncryptionFailureBetweenMembersIsReported(t *testing.T) {
	useSecret(t)
	for _, setting := range []node.Encryption{node.EncryptionAuto, node.EncryptionRequired} {
		t.Run(setting.String(), func(t *testing.T) {
			start := func(cfg node.Config) (*node.Node, http.Handler) {
				cfg.Listen, cfg.Gossip, cfg.Secret = "127.0.0.1:0", "127.0.0.1:0", []byte(sharedSecret)
				n, err := node.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { n.Close() })
				return n, nodeadmin.Handler(n)
			}
			mux := http.NewServeMux()
			proxy := httptest.NewServer(blockUpgrades(mux))
			t.Cleanup(proxy.Close)
			open, admin := start(node.Config{Name: "open", Encryption: setting})
			hidden, _ := start(node.Config{Name: "hidden", Advertise: proxy.Listener.Addr().String()})
			mux.Handle("/", hidden.Handler())
			_ = hidden.Join(t.Context(), open.Self().GossipAddr) // a refused member may never be confirmed

			line := `Refused for lack of encryption: traffic to hidden from open: the HTTP upgrade was answered with "403 Forbidden"`
			eventually(t, waitTimeout, line, func() bool {
				return strings.Contains(p2p("", "members", "--server", open.Self().HTTPAddr).err, line)
			})
			metrics := httptest.NewRecorder()
			admin.ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			const series = `p2pcache_unencrypted_peer{peer="hidden",traffic="refused"} 1`
			if !strings.Contains(metrics.Body.String(), series) {
				t.Errorf("the metrics lack %s", series)
			}
		})
	}
}
