package node_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// wantInLog must be called in a bubble.
func wantInLog(t *testing.T, log *logBuffer, text string, times int) {
	t.Helper()
	synctest.Wait()
	if got := strings.Count(log.String(), text); got != times {
		t.Errorf("the log has %s %d times, want %d:\n%s", text, got, times, log)
	}
}

// The members have just joined, so they also forward each purge to each other.
func TestPurgeIsLoggedOnceOnEachMember(t *testing.T) {
	const purges = 100
	simulate(t, func(t *testing.T, s simulation) {
		var logs [3]logBuffer
		nodes := s.start(len(logs), func(i int, cfg *node.Config) { cfg.Logger = zerolog.New(&logs[i]) })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadAsNamed})
		for range purges {
			if err := groups[0].Purge(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second) // for the gossip about them
		for i := range logs {
			message := "purging the group at the request of another member"
			if i == 0 {
				message = "group purge complete"
			}
			wantInLog(t, &logs[i], `{"level":"info","group":"scores","message":"`+message+`"}`, purges)
			wantInLog(t, &logs[i], "purg", purges)
		}
	})
}

func TestPurgeIsLoggedWithItsClientAmongManyPrefixInvalidations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logBuffer
		n := standalone(t, node.Config{Logger: zerolog.New(&log)})
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{})[0]
		for range 100 {
			g.RemovePrefix(t.Context(), querykey.Join("a", "secret"))
		}
		wantInLog(t, &log, `"group":"scores","prefix":"a","message":"prefix invalidation complete"`, 20)

		request := httptest.NewRequest(http.MethodDelete, "http://localhost/_gocache/scores", nil)
		request.RemoteAddr = "127.0.0.1:4711"
		n.Handler().ServeHTTP(httptest.NewRecorder(), request)
		wantInLog(t, &log, `"group":"scores","client":"127.0.0.1:4711","message":"group purge complete"`, 1)

		time.Sleep(time.Second)
		g.RemovePrefix(t.Context(), "b")
		wantInLog(t, &log, `"suppressed":80,"prefix":"b"`, 1)
	})
}

func TestPurgeIsLoggedWithTheAddressOfAClient(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var log logBuffer
		nodes := s.start(1, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
		nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		if err := client.Purge(t.Context(), "scores"); err != nil {
			t.Fatal(err)
		}
		wantInLog(t, &log, `"group":"scores","client":"`, 1)
	})
}
