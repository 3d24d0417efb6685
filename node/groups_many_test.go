package node_test

import (
	"context"
	"math"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// allocatedBy returns how many bytes f allocates, with the work that it leaves to the background.
func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	synctest.Wait()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// costsOfGroups returns the bytes that each step in the life of a node allocates for each group.
func costsOfGroups(t *testing.T, count int) map[string]uint64 {
	costs, dir := map[string]uint64{}, t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var n *node.Node
		groups := make([]*node.Group, count)
		step := func(name string, f func() error) {
			costs[name] = allocatedBy(func() {
				if err := f(); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}) / uint64(count)
		}
		each := func(f func(i int) error) (err error) {
			for i := 0; i < count && err == nil; i++ {
				err = f(i)
				synctest.Wait() // or one run of the background would stand for many groups
			}
			return err
		}
		start := func() (err error) {
			if n, err = node.New(node.Config{Name: "a", SnapshotDir: dir}); err != nil {
				return err
			}
			return each(func(i int) (err error) {
				groups[i], err = n.NewGroup(strconv.Itoa(i), node.GroupConfig{MaxBytes: 1 << 20})
				return err
			})
		}
		step("start", start)
		for _, g := range groups {
			mustSet(t, g, "Tom", "630")
		}
		step("leave", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return n.Leave(ctx)
		})
		step("restore", start)
		defer n.Close()
		mustGet(t, groups[count-1], "Tom", "630")
		step("resize", func() error { return each(func(i int) error { return groups[i].Resize(2 << 20) }) })
		step("close", func() error { return each(func(i int) error { return groups[i].Close() }) })
	})
	return costs
}

func TestAGroupCostsTheSameHoweverManyThereAre(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures memory")
	few, many := costsOfGroups(t, 200), costsOfGroups(t, 3000)
	for step, bytes := range many {
		if bytes > few[step]+few[step]/4+1000 {
			t.Errorf("%s: %d bytes for each of 3,000 groups, but %d for each of 200", step, bytes, few[step])
		}
	}
}

func TestANewOriginForManyGroupsIsToldInFewMessages(t *testing.T) {
	const count, mostBytes = 1000, 10_000 // a message about all of them allocates over 100,000
	simulate(t, func(t *testing.T, s simulation) {
		cfg := node.GroupConfig{MaxBytes: 1 << 20, Load: echo().load, OriginID: "old"}
		all := s.machines(2, cfg)
		all[1].found(testKeys(20))
		var groups []*node.Group
		for i := range count {
			groups = append(groups, nodetest.Group(t, []*node.Node{all[0].Node}, strconv.Itoa(i), cfg)...)
		}
		time.Sleep(time.Second)
		s.delayRequestsTo(all[1].Node, time.Millisecond) // else the scheduler decides how many round trips fit

		// The first handoff may allocate the shards of all groups meanwhile, so the least counts.
		bytes := uint64(math.MaxUint64)
		for try := range 4 {
			took := allocatedBy(func() {
				for _, g := range append(groups, all[0].g) {
					g.SetOriginID("new" + strconv.Itoa(try))
				}
				time.Sleep(time.Second)
			})
			bytes = min(bytes, took)
		}
		if bytes > count*mostBytes {
			t.Errorf("%d bytes were allocated for each group, want at most %d", bytes/count, mostBytes)
		}
		stopInTurn(all...)
		all[1].wantLogged("previous origin out of the snapshot") // it has heard of the last change too
	})
}
