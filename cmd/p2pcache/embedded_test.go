package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// embeddedCluster starts three nodes of a program that serves their pages beside a page of its own.
// It returns the address of each server.
func embeddedCluster(t *testing.T, secret string) ([]*node.Node, []string) {
	t.Helper()
	nodes := nodetest.Start(t, 3, func(i int, cfg *node.Config) {
		cfg.Name, cfg.Secret = fmt.Sprint("node", i), []byte(secret)
	})
	nodetest.Group(t, nodes, "notes", node.GroupConfig{TTL: time.Hour})
	var servers []string
	for _, n := range nodes {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /shop", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "open") })
		mux.Handle("/", nodeadmin.Handler(n))
		s := httptest.NewServer(mux)
		t.Cleanup(s.Close)
		servers = append(servers, s.Listener.Addr().String())
	}
	return nodes, servers
}

func TestTheToolsWorkWithProgramsThatEmbedANode(t *testing.T) {
	const secret = "one secret of the cluster"
	nodes, servers := embeddedCluster(t, secret)
	t.Setenv("P2PCACHE_SECRET_FILE", file(t, "secret", secret+"\n"))
	t.Setenv("P2PCACHE_TIMEOUT", waitTimeout.String())
	for _, server := range []string{servers[0], nodes[1].Self().HTTPAddr} {
		ask := func(args ...string) result { return p2p("", append(args, "--server", server)...) }
		want(t, ask("put", "notes", "a//b", "v"), 0, "")
		want(t, ask("get", "notes", "a//b"), 0, "v")
		owner := nodes[0].Owners("notes", "a//b", 1)[0].Name
		for _, c := range []struct{ args, out string }{
			{"members", "node2 "},
			{"owner notes a//b", "1     " + owner},
			{"version", "node node"},
			{"stats --group notes", "all "},
			{"top --count 1 --interval 100ms --json", `"member":"node2"`},
			{"warm notes " + file(t, "keys", "a//b\n"), "1 keys warmed"},
			{"rm notes a//b --json", `"removed":1`},
		} {
			if r := ask(strings.Fields(c.args)...); r.code != 0 || !strings.Contains(r.out, c.out) {
				t.Errorf("%s at %s: exit %d, %q %q; want %q", c.args, server, r.code, r.out, r.err, c.out)
			}
		}
		eventually(t, waitTimeout, "all members tell what they count", func() bool {
			r := ask("stats")
			return strings.Count(r.out, " serving ") == 3
		})
	}
}

func TestEmbeddedNodeRejectsUnauthenticatedTools(t *testing.T) {
	_, servers := embeddedCluster(t, "one secret of the cluster")
	r := p2p("", "stats", "--server", servers[0], "--secret-file", file(t, "secret", "another secret of others\n"))
	wantError(t, r, 1, "the secrets differ")
}
