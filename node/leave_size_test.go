package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestLeaveSendsBatchesThatExceedTheLimitForValues(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o := s.start(2), echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxValueBytes: 64})
		keys := ownedBy(nodes[0], "scores", 500)
		wantLoads(t, o, 0, len(keys), groups[0], keys)

		before := requests(groups[0])
		if err := nodes[0].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		if sent := requests(groups[0]) - before; sent == 0 || sent > 5 {
			t.Errorf("%d entries have taken %d requests", len(keys), sent)
		}
		wantLoads(t, o, int64(len(keys)), 0, groups[1], keys)
	})
}

func TestLeaveIsKnownInAdvanceToTakeTooLong(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const kind = "drain-timeout-short"
		var log logBuffer
		nodes := s.start(2, func(_ int, cfg *node.Config) {
			cfg.DrainTimeout = 10 * time.Millisecond
			cfg.Logger = zerolog.New(&log)
		})
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{})[0]
		keys := ownedBy(nodes[0], "scores", 2)
		mustSet(t, g, keys[0], "small")
		wantNotListed(t, nodes[0], kind)

		mustSet(t, g, keys[1], strings.Repeat("x", 1<<20))
		wantListed(t, nodes[0], node.Problem{Kind: kind, Message: "the drain timeout is 10ms"})
		wantNotListed(t, nodes[1], kind)
		time.Sleep(25 * time.Second)
		if lines := strings.Count(log.String(), "a shutdown may drop entries"); lines != 1 {
			t.Errorf("the log has %d warnings, want 1", lines)
		}

		if err := nodes[1].Close(); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "a member that is alone to have no such problem", func() bool {
			return len(listedOfKind(nodes[0], kind)) == 0
		})
	})
}
