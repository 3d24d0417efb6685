package node_test

import (
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestLeaveOfHealthyMembersLogsNoWarning(t *testing.T) {
	for name, pause := range map[string]time.Duration{"at once": 0, "overlapping": 5 * time.Millisecond, "in turn": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var log logBuffer
				nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
				loaded := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadAsNamed})
				written := nodetest.Group(t, nodes, "sessions", node.GroupConfig{Replicas: 2})
				own := nodetest.Group(t, nodes[:1], "own", node.GroupConfig{Load: loadAsNamed})[0]
				for i, key := range testKeys(30) {
					mustGet(t, loaded[i%3], key, key)
					mustSet(t, written[i%3], key, key)
					mustGet(t, own, key, key)
				}
				var leaving sync.WaitGroup
				for _, n := range nodes {
					leaving.Go(func() {
						if err := n.Leave(t.Context()); err != nil {
							t.Error(err)
						}
					})
					time.Sleep(pause)
				}
				leaving.Wait()
				wantInLog(t, &log, `"level":"warn"`, 0)
				wantInLog(t, &log, `"level":"error"`, 0)
				if pause > time.Second { // no other member has the group "own"
					wantInLog(t, &log, "entries left that no remaining member can take", 1)
				}
			})
		})
	}
}

func TestLeaveWarnsIfAMemberThatStaysRejectsEntriesWithoutAnOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var log logBuffer
		nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
		g := nodetest.Group(t, nodes[:1], "sessions", node.GroupConfig{})[0]
		nodetest.Group(t, nodes[1:], "sessions", node.GroupConfig{MaxValueBytes: 1})
		time.Sleep(5 * time.Second)
		mustSet(t, g, ownedBy(nodes[0], "sessions", 1)[0], "too long")
		nodes[0].Leave(t.Context())
		wantInLog(t, &log, "entries left that other members did not accept", 1)
	})
}
