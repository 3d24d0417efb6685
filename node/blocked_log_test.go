package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestALogThatNobodyReadsStopsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		log := blockedLog(make(chan struct{}))
		defer close(log)
		nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(log) })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxLoads: 1, Load: func(_ context.Context, key string) (node.Value, error) {
			if key == "bad" {
				panic(key)
			}
			return node.Value{Data: []byte(key)}, nil
		}})
		if _, err := groups[0].Get(t.Context(), "bad"); err == nil {
			t.Fatal("the Loader has not panicked")
		}
		nodes[2].Close() // the others log that it does not answer
		began := time.Now()
		for _, key := range testKeys(50) {
			mustGet(t, groups[0], key, key)
		}
		waitFor(t, "the ring has changed", func() bool { return len(nodes[1].Members()) == 2 })
		if err := nodes[1].Leave(t.Context()); err != nil || time.Since(began) > time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// blockedLog is a log whose writes wait until it is closed.
type blockedLog chan struct{}

func (l blockedLog) Write(line []byte) (int, error) {
	<-l
	return len(line), nil
}
