package integration_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// heldKeys returns the keys that at least so many of the machines have stored.
func heldKeys(all []*machine, keys []string, copies int) (held []string) {
	for _, key := range keys {
		count := 0
		for _, m := range all {
			if _, ok := hook.Of(m.g).Held(key); ok {
				count++
			}
		}
		if count >= copies {
			held = append(held, key)
		}
	}
	return held
}

// overfilled starts three members with two replicas, and fills them until many values have only
// one. It returns the keys of all values that are left.
func (s simulation) overfilled() (all []*machine, held []string) {
	all = s.machines(3, node.GroupConfig{MaxBytes: 300 << 10, HotTTL: -1, Replicas: 2})
	keys := testKeys(260)
	read := all[0].fillWith(keys[:100], 2000)
	for range 3 { // so that owners keep other values than their replicas
		read()
	}
	all[0].fillWith(keys[100:], 2000)
	time.Sleep(10 * time.Second)
	held = heldKeys(all, keys, 1)
	if replicated := heldKeys(all, keys, 2); len(held)-len(replicated) < 20 {
		s.t.Fatalf("%d of %d values have a replica", len(replicated), len(held))
	}
	return all, held
}

func TestSnapshotValuesWithoutRoomForAReplicaAreRestored(t *testing.T) {
	for name, stop := range map[string]func(...*machine){"at once": stopAll, "in turn": stopInTurn} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all, keys := s.overfilled()
				stop(all...)
				startAll(all...)
				time.Sleep(10 * time.Second)
				if held := heldKeys(all, keys, 1); len(held) != len(keys) {
					t.Errorf("%d of %d values are back", len(held), len(keys))
				}
			})
		})
	}
}

// The last member has both members' values, and has room for its own only after the handoff.
func TestSnapshotEvictedValuesWaitForTheHandoffToALateMember(t *testing.T) {
	for _, makesGroupAfter := range []time.Duration{0, time.Millisecond, 2 * time.Second} {
		t.Run(makesGroupAfter.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all, keys := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1}), testKeys(700)
				first, last := all[0], all[1]
				first.fillWith(keys, 2000)
				stopInTurn(all...)
				last.start(nil)
				waitFor(t, "a restore", func() bool { return len(heldKeys(all[1:], keys, 1)) > 0 })

				cfg := node.Config{Name: first.name, Gossip: "127.0.0.1:0", SnapshotDir: first.dir}
				s.over(0, &cfg)
				first.Node = newNode(t, cfg)
				first.join(last)
				time.Sleep(makesGroupAfter)
				first.g = newGroup(t, first.Node, "g", first.group)
				time.Sleep(10 * time.Second)
				if held := heldKeys(all, keys, 1); len(held) != len(keys) {
					t.Errorf("%d of %d values are back", len(held), len(keys))
				}
			})
		})
	}
}

// The first member's snapshot has the group, but its program no longer makes it.
func TestSnapshotGetsDoNotWaitForAMemberThatNeverMakesTheGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1})
		first, last := all[0], all[1]
		first.fillWith(testKeys(700), 2000) // so that the last member saves evicted values
		stopInTurn(all...)

		cfg := node.Config{Name: first.name, Gossip: "127.0.0.1:0", SnapshotDir: first.dir}
		s.over(0, &cfg)
		first.Node = newNode(t, cfg)
		time.Sleep(10 * time.Second) // a member has 8 s to make its groups
		last.start(first)
		nodetest.WaitAgreed(t, first.Node, last.Node)

		began := time.Now()
		last.wantFound([]string{"absent"}, 0)
		if took := time.Since(began); took > 4*time.Second {
			t.Errorf("a Get has waited for %v", took)
		}
	})
}

// The members send their entries from the file for a while after they have restored it.
func TestSnapshotRemovalsRightAfterARestoreAreNotUndone(t *testing.T) {
	for name, later := range map[string]int{"in the journal": 0, "forgotten": 1500} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all := s.machines(2, node.GroupConfig{MaxBytes: 256 << 10, Replicas: 2})
				keys := testKeys(50 + later)
				all[0].fill(keys[:50])
				stopAll(all...)
				startAll(all...)
				waitFor(t, "all is restored", func() bool { return len(heldKeys(all, keys[:50], 2)) == 50 })
				for some := range slices.Chunk(keys, 50) {
					all[0].remove(some)
				}
				time.Sleep(5 * time.Second)
				if held := heldKeys(all, keys[:50], 1); len(held) > 0 {
					t.Errorf("removed values are back: %q", held)
				}
			})
		})
	}
}

func TestSnapshotReplicasGetTheirShareAgainAfterARestore(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, _ := s.overfilled()
		stopAll(all...)
		startAll(all...)
		time.Sleep(10 * time.Second)
		keys := testKeys(600)
		all[0].fillWith(keys, 2000)
		newest := keys[550:]
		if held := heldKeys(all, newest, 2); len(held) != len(newest) {
			t.Errorf("%d of the %d newest values have a replica", len(held), len(newest))
		}
	})
}

// The journal evicts them around a shutdown.
func TestSnapshotRestoresValuesEvictedByJournal(t *testing.T) {
	for name, hasLeft := range map[string]bool{"while the member leaves": false, "right after": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1})
				keys := testKeys(1400)
				all[0].fillWith(keys[:800], 2000)
				var leaving sync.WaitGroup
				leaving.Go(func() { stopAll(all[0]) })
				waitFor(t, "an eviction", func() bool { return all[1].g.Stats().Evictions > 0 })
				if hasLeft {
					leaving.Wait()
					time.Sleep(500 * time.Millisecond)
				}
				all[1].remove(keys[800:])
				leaving.Wait()
				stopAll(all[1])
				startAll(all...)
				time.Sleep(3 * time.Second)
				if held := heldKeys(all, keys, 1); len(held) != 800 {
					t.Errorf("%d of 800 values are back", len(held))
				}
			})
		})
	}
}

// After a restore, both members forward writes to each other. A small group soon forgets which
// writes it has seen.
func TestRemoveAfterRestoreIsNotForwardedInCircles(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{MaxBytes: 256 << 10, Replicas: 2})
		keys := testKeys(1500)
		all[0].fill(keys[:50])
		stopAll(all...)
		startAll(all...)
		waitFor(t, "all is restored", func() bool { return len(heldKeys(all, keys[:50], 2)) == 50 })
		began := time.Now()
		if err := all[0].g.Remove(t.Context(), keys...); err != nil || time.Since(began) > time.Second {
			t.Errorf("Remove returned %v after %v", err, time.Since(began))
		}
	})
}
