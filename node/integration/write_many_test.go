package integration_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestRemoveOfManyKeysCostsARequestForEachMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(600)
		for _, c := range []struct {
			replicas int
			isLent   bool
			most     uint64
		}{
			{1, false, 2},     // to the other owners
			{2, false, 2 + 6}, // and from each owner to the replicas
			{1, true, 2 + 6},  // or to the borrowers
		} {
			name := strconv.Itoa(c.replicas) + strconv.FormatBool(c.isLent)
			groups := nodetest.Group(t, nodes, name, node.GroupConfig{Replicas: c.replicas})
			mustSetAll(t, groups[0], keys, "v")
			if c.isLent {
				mustGetAll(t, groups[1], keys, "v")
				mustGetAll(t, groups[2], keys, "v")
			}
			before := allRequests(groups)
			mustRemove(t, groups[0], keys...)
			if cost := allRequests(groups) - before; cost > c.most || held(groups) > 0 {
				t.Errorf("%+v: %d requests have left %d entries", c, cost, held(groups))
			}
			for _, key := range keys {
				mustMiss(t, groups[1], key)
			}
		}
	})
}

func TestConcurrentSetsShareRequestsToAReplica(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		keys := ownedBy(nodes[0], "scores", 100)
		mustSet(t, groups[0], keys[0], "opens the connection")
		before := requests(groups[0])
		var all sync.WaitGroup
		for _, key := range keys {
			all.Go(func() { mustSet(t, groups[0], key, strings.Repeat("v", 100)) })
		}
		all.Wait()
		if cost := requests(groups[0]) - before; cost > 10 || held(groups) != 2*len(keys) {
			t.Errorf("%d requests have stored %d entries", cost, held(groups))
		}
	})
}

func TestRemoveOfManyKeysWaitsForTheReplicaUntilItsContextEnds(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		keys := ownedBy(nodes[0], "scores", 10)
		mustSetAll(t, groups[0], keys, "v")
		stoppers[1].stop()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		began := time.Now()
		err := groups[0].Remove(ctx, keys...)
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != 50*time.Millisecond {
			t.Errorf("after %v: %v", took, err)
		}
		stoppers[1].resume()
		waitFor(t, "the replica has the writes", func() bool { return held(groups) == 0 })
	})
}

func TestRemoveOfManyOwnCopiesAllocatesLittle(t *testing.T) {
	testenv.SkipUnderRace(t, "the race detector makes a sync.Pool drop what it gets")
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := ownedBy(nodes[1], "scores", 1000)
		mustSetAll(t, groups[1], keys, "v")
		mustGetAll(t, groups[0], keys, "v")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		mustRemove(t, groups[0], keys...)
		runtime.ReadMemStats(&after)
		each := (after.TotalAlloc - before.TotalAlloc) / uint64(len(keys))
		if each > 1400 {
			t.Errorf("%d bytes for each key", each)
		}
	})
}
