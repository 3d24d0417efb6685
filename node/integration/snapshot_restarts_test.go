package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
)

func stopInTurn(all ...*machine) {
	for _, m := range all {
		stopAll(m)
	}
}

func (m *machine) remove(keys []string) {
	mustRemove(m.s.t, m.g, keys...)
}

// wantFiles counts the files in the machine's directory, without the lock file.
func (m *machine) wantFiles(want int) {
	m.s.t.Helper()
	files, _ := os.ReadDir(m.dir)
	files = slices.DeleteFunc(files, func(f os.DirEntry) bool { return f.Name() == snapshot.LockName })
	if len(files) != want {
		m.s.t.Errorf("%s has the files %v, want %d", m.name, files, want)
	}
}

// a restores all values alone, and saves them again. The processes of b and c that have removed
// some have ended before that.
func TestSnapshotRemovalsMadeApartHoldAfterRejoin(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{}), testKeys(100)
		a, b, c := all[0], all[1], all[2]
		a.fill(keys)
		stopInTurn(c, b, a)
		for _, some := range [][]string{keys[:25], keys[25:50], nil, nil, nil} {
			startAll(b, c)
			b.remove(some)
			stopAll(b, c)
		}
		a.start(nil)
		time.Sleep(2 * time.Second)
		a.wantFound(keys, 100)
		stopAll(a)
		startAll(b, c, a)
		time.Sleep(2 * time.Second)
		c.wantFound(keys[:50], 0)
		c.wantFound(keys[50:], 50)
	})
}

// The processes that have set and removed the keys have never met.
func TestSnapshotValuesSetApartStayUnlessRemoved(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(2, node.GroupConfig{}), testKeys(100)
		stopInTurn(all...)
		all[0].start(nil)
		all[0].fill(keys)
		stopAll(all[0])
		all[1].start(nil)
		all[1].remove(keys[:50])
		stopAll(all[1])
		startAll(all[1], all[0])
		time.Sleep(2 * time.Second)
		all[0].wantFound(keys[:50], 0)
		all[0].wantFound(keys[50:], 50)
	})
}

// a had left when b stopped, so b restores without it. No process of a's cluster still runs then.
// b's clock is ahead, so a's later writes have lower versions than b's snapshot. Then it stands.
func TestSnapshotInvalidationsHoldWhenClustersRunInTurn(t *testing.T) {
	isAhead := func(cfg *node.Config) { machineOf(cfg).ClockError = time.Minute }
	for _, wrote := range []bool{true, false} {
		simulate(t, func(t *testing.T, s simulation) {
			o := echo()
			all, keys := s.machines(2, node.GroupConfig{Load: o.load}), testKeys(20)
			a, b := all[0], all[1]
			a.remove(keys)
			mustEcho(t, a.g, keys)
			stopInTurn(a, b)
			b.start(nil, isAhead)
			time.Sleep(2 * time.Second)
			stopAll(b)
			a.start(nil)
			if wrote {
				a.remove(keys)
			}
			stopAll(a)
			b.start(nil, isAhead)
			time.Sleep(2 * time.Second)
			s.suspend(b.Node, time.Minute)
			for _, invalidates := range []bool{wrote, false} {
				a.start(b)
				time.Sleep(2 * time.Second)
				before := int(o.calls.Load())
				mustEcho(t, b.g, keys)
				if loads := int(o.calls.Load()) - before; (loads == len(keys)) != invalidates || (loads > 0) != invalidates {
					t.Errorf("%d of %d keys were reloaded; had a written since: %v", loads, len(keys), invalidates)
				}
				stopAll(a)
			}
		})
	}
}

// An excluded member that still runs may found a cluster after the stop, and invalidate keys.
func TestSnapshotLacksLoadedValuesWhileAnExcludedMemberMayRun(t *testing.T) {
	for name, test := range map[string]struct {
		then    func(s simulation, all []*machine)
		isSaved bool
	}{
		"silent":    {func(simulation, []*machine) {}, false},
		"forgotten": {func(_ simulation, all []*machine) { all[0].ForgetLost("m2") }, true},
		"the last to stop has joined since": {func(_ simulation, all []*machine) {
			stopAll(all[0])
			all[0].startOnHost(0)
			all[0].join(all[1])
			time.Sleep(returnedWithin)
		}, false},
		"back": {func(s simulation, all []*machine) {
			s.isolateMachines()
			time.Sleep(returnedWithin)
			stopAll(all[2])
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o, keys := echo(), testKeys(20)
				all := s.onHosts(3, node.GroupConfig{Load: o.load})
				s.isolateMachines(2)
				time.Sleep(excludedWithin)
				test.then(s, all)
				mustEcho(t, all[0].g, keys)
				stopInTurn(all[1], all[0])
				_ = all[2].Close()

				startOnHosts(all[:2])
				time.Sleep(2 * time.Second) // a Get during the restore may ask the origin
				before := o.calls.Load()
				mustEcho(t, all[0].g, keys)
				if loads := int(o.calls.Load() - before); (loads == 0) != test.isSaved || (loads < len(keys)) != test.isSaved {
					t.Errorf("%d of %d keys were reloaded", loads, len(keys))
				}
			})
		})
	}
}

func TestSnapshotRemovalsHoldWhenClustersMerge(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(4, node.GroupConfig{}), testKeys(100)
		all[0].fill(keys)
		stopInTurn(all[3], all[2])
		stopAll(all[:2]...)
		startAll(all[2:]...)
		all[2].remove(keys[:50])
		startAll(all[:2]...)
		time.Sleep(5 * time.Second)
		all[0].wantFound(keys, 100)
		all[2].join(all[0])
		time.Sleep(5 * time.Second)
		all[3].wantFound(keys[:50], 0)
		all[3].wantFound(keys[50:], 50)
	})
}

// The member that has restored the entries alone loses the merge. The winner has removed them
// before that process started, and has forgotten which.
func TestSnapshotDropsOlderValuesOnJournalOverflow(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20}), testKeys(5000)
		all[0].fill(keys[:10])
		stopInTurn(all[1], all[0])
		all[1].start(nil)
		all[1].remove(keys)
		time.Sleep(2 * time.Second)
		all[0].start(nil)
		time.Sleep(2 * time.Second)
		all[0].wantFound(keys[:10], 10)
		all[0].fill([]string{"newer"})
		all[0].join(all[1])
		time.Sleep(2 * time.Second)
		all[1].wantFound(keys[:10], 0)
		all[1].wantFound([]string{"newer"}, 1)
	})
}

// The logs of the processes have overflowed. So all values would go if one counted as unmet.
func TestSnapshotDeploysCostNothingIfAMemberIsDownMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{MaxBytes: 256 << 10}), strings.Fields("a b c d e f g h")
		all[0].fill(keys)
		stopAll(all[2])
		for i := range 4 {
			m, other := all[i%2], all[1-i%2]
			m.remove(testKeys(1500))
			if stopAll(m); i == 3 {
				all[2].start(other)
				time.Sleep(5 * time.Second)
			}
			m.start(other)
			time.Sleep(5 * time.Second)
		}
		for range 2 {
			stopAll(all...)
			startAll(all...)
			all[0].wantFound(keys, len(keys))
		}
	})
}

func TestSnapshotOfAMissingMemberIsNotTakenForAbsence(t *testing.T) {
	for name, stop := range map[string]func(...*machine){"at once": stopApart, "in turn": stopInTurn} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all, keys := s.machines(3, node.GroupConfig{Replicas: 2}), testKeys(20)
				all[0].fill(keys)
				stop(all...)
				all[0].start(nil)
				all[1].start(all[0])
				time.Sleep(20 * time.Second)
				for _, key := range append(keys, "never set") {
					if _, err := all[0].g.Get(t.Context(), key); !errors.As(err, new(*node.UnreachableError)) {
						t.Errorf("%s: got %v, want an UnreachableError", key, err)
					}
				}
				all[0].fill([]string{"new"})
				all[1].wantFound([]string{"new"}, 1)
				all[2].start(all[0])
				time.Sleep(2 * time.Second)
				all[0].wantFound(append(keys, "never set"), len(keys))
			})
		})
	}
}

// The first process of m0 ends just before the second ones of the others, and has never met them.
// The values are set before all members are back.
func TestSnapshotQuickRestartKeepsEarlySets(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{}), testKeys(20)
		all[0].remove(keys)
		stopAll(all...)
		startAll(all[1:]...)
		all[1].fill(keys)
		stopAll(all[1:]...)
		startAll(all...)
		time.Sleep(2 * time.Second)
		all[0].wantFound(keys, 20)
	})
}

func TestSnapshotUnrestoredIsKeptOnlyOnCleanStop(t *testing.T) {
	for crashes, want := range map[bool]int{false: 94, true: 0} {
		simulate(t, func(_ *testing.T, s simulation) {
			all, keys := s.machines(3, node.GroupConfig{}), testKeys(100)
			all[0].fill(keys)
			stopApart(all...)
			for i := range 6 {
				startAll(all[:2]...)
				all[0].remove(keys[i : i+1])
				all[0].fill([]string{fmt.Sprint("new", i)})
				if crashes && i == 5 {
					all[0].Close()
					all[0].wantFiles(len(all[0].wantUnrestored(1)))
				}
				stopAll(all[:2]...)
			}
			startAll(all...)
			time.Sleep(2 * time.Second)
			all[2].wantFound(keys[:6], 0)
			if all[2].wantFound(keys, want); !crashes {
				all[2].wantFound(strings.Fields("new0 new1 new2 new3 new4 new5"), 6)
			}
			if !crashes {
				all[0].wantFiles(0)
			}
		})
	}
}

func TestSnapshotOfUncreatedGroupSurvivesStop(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m, keys := s.machines(1, node.GroupConfig{})[0], testKeys(10)
		m.fill(keys)
		stopAll(m)
		n, err := node.New(node.Config{Name: m.name, SnapshotDir: m.dir})
		if err != nil || n.Leave(t.Context()) != nil {
			t.Fatal(err)
		}
		m.start(nil)
		m.wantFound(keys, 10)
	})
}

// fillWith sets keys to values of some length, and returns a function that counts them.
func (m *machine) fillWith(keys []string, length int) (count func() int) {
	value := strings.Repeat("v", length)
	for _, key := range keys {
		mustSet(m.s.t, m.g, key, value)
	}
	return func() int {
		found, _ := m.g.GetMany(m.s.t.Context(), keys)
		return len(found)
	}
}

func TestSnapshotFullGroupsSurviveSequentialStop(t *testing.T) {
	testenv.Long(t)
	for replicas := 1; replicas <= 2; replicas++ {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(4, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1, Replicas: replicas}), testKeys(1400/replicas)
			count := all[0].fillWith(keys, 2000)
			if count() != len(keys) {
				t.Fatalf("only %d values fit", count())
			}
			stopInTurn(all[:2]...)
			evictions := func() int { return int(all[2].g.Stats().Evictions + all[3].g.Stats().Evictions) }
			before := evictions()
			all[3].remove(keys[:100])
			want := len(keys) - 100 - (evictions() - before) // tombstones need room, as all writes do
			stopInTurn(all[2:]...)
			for _, m := range []*machine{all[3], all[0], all[2], all[1]} {
				m.start(map[bool]*machine{true: all[3]}[m != all[3]])
				time.Sleep(2 * time.Second)
			}
			if all[0].wantFound(keys[:100], 0); count() < want {
				t.Errorf("%d of %d values are back; a log:\n%s", count(), want, all[3].logs)
			}
		})
	}
}

func TestSnapshotFullStaticPeersSurviveSequentialStop(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1}), testKeys(1000)
		start := onStaticList(all...)
		count := all[0].fillWith(keys, 2000)
		for _, m := range all {
			stopAll(m)
			time.Sleep(10 * time.Second)
		}
		for i := range all {
			start(i)
		}
		if time.Sleep(15 * time.Second); count() != len(keys) {
			t.Errorf("%d of %d values are back; a log:\n%s", count(), len(keys), all[2].logs)
		}
	})
}

func TestSnapshotEvictionsInRollingRestartLeaveNoFile(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20})
		all[0].fillWith(testKeys(700), 2000)
		stopAll(all[0])
		all[1].wantFiles(1)
		all[0].start(all[1])
		time.Sleep(time.Second)
		all[1].wantFiles(0)
	})
}

func TestSnapshotTwoNodesCannotUseOneDirectory(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m, keys := s.machines(1, node.GroupConfig{})[0], testKeys(10)
		m.fill(keys)
		if _, err := node.New(node.Config{SnapshotDir: m.dir}); !errors.Is(err, node.ErrSnapshotDirInUse) {
			t.Fatal(err)
		}
		stopAll(m)
		m.start(nil)
		m.wantFound(keys, 10)
	})
}

func TestSnapshotMembersWithNewNamesRestoreAndSaySo(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(2, node.GroupConfig{}), testKeys(100)
		all[0].fill(keys)
		stopAll(all...)
		all[0].name, all[1].name = "x", "y"
		startAll(all...)
		all[0].wantFound(keys, 100)
		all[0].wantLogged(`"saved_by":"m0"`)
	})
}

func TestSnapshotRestoreCanBeForcedWithoutMember(t *testing.T) {
	for _, isBackEmpty := range testenv.First(1, []bool{false, true}) {
		simulate(t, func(t *testing.T, s simulation) {
			all := s.machines(3, node.GroupConfig{})
			keys := append(ownedBy(all[0].Node, "g", 10), ownedBy(all[1].Node, "g", 10)...)
			all[0].fill(keys)
			stopApart(all...)
			if startAll(all[:2]...); isBackEmpty {
				os.RemoveAll(all[2].dir)
				all[2].start(all[0])
			}
			all[0].remove(keys[:1])
			time.Sleep(time.Minute)
			all[1].wantFound(keys, 0)
			for _, m := range all[:2] {
				if m.RestoreWithout("m9") || !m.RestoreWithout("m2") {
					t.Errorf("%s does not wait for m2 alone", m.name)
				}
			}
			time.Sleep(2 * time.Second)
			all[1].wantFound(keys, 19)
			all[1].wantLogged("may reappear")
		})
	}
}

func TestSnapshotLoadedValuesAreRestoredOnlyForTheirOrigin(t *testing.T) {
	for _, c := range []struct {
		loaded, stopped, started string
		loads                    int64
	}{{"a", "a", "a", 1}, {"a", "a", "b", 2}, {"a", "b", "b", 2}, {"", "", "b", 1}, {"a", "a", "", 1}} {
		simulate(t, func(t *testing.T, s simulation) {
			o := echo()
			m := s.machines(1, node.GroupConfig{Load: o.load, OriginID: c.loaded})[0]
			m.found([]string{"loaded"})
			m.g.SetOriginID(c.stopped)
			m.fill([]string{"set"})
			stopAll(m)
			m.group.OriginID = c.started
			m.start(nil)
			if m.wantFound([]string{"loaded", "set"}, 2); o.calls.Load() != c.loads {
				t.Errorf("%+v: %d loads", c, o.calls.Load())
			}
		})
	}
}

// This holds wherever the values have moved.
func TestSnapshotSkipsValuesOfFormerOrigin(t *testing.T) {
	for name, change := range map[string]func(m, other *machine){
		"a rolling restart": func(m, other *machine) { stopAll(m); m.start(other) },
		"SetOriginID":       func(m, _ *machine) { m.g.SetOriginID("new") },
	} {
		simulate(t, func(t *testing.T, s simulation) {
			o, keys := echo(), testKeys(60)
			all := s.machines(2, node.GroupConfig{Load: o.load, OriginID: "old", HotTTL: -1})
			for i, m := range all {
				all[1].found(keys[i*20 : i*20+20])
				m.group.OriginID = "new"
				change(m, all[1-i])
				time.Sleep(2 * time.Second)
			}
			all[0].found(keys[40:])
			stopInTurn(all...)
			startAll(all...)
			time.Sleep(2 * time.Second)
			if all[0].wantFound(keys, 60); o.calls.Load() != 100 {
				t.Errorf("%s: %d loads, want 60 and 40 again", name, o.calls.Load())
			}
		})
	}
}

// It applies only to loaded values.
func TestSnapshotAppliesCurrentTTLOnlyIfNoExpiry(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
			return node.Value{TTL: map[string]time.Duration{"own": time.Hour}[key]}, nil
		}})[0]
		m.found([]string{"loaded", "own"})
		m.fill([]string{"set"})
		stopAll(m)
		m.group.TTL = time.Minute
		m.start(nil)
		for key, want := range map[string]time.Duration{"loaded": time.Minute, "own": time.Hour - time.Second, "set": 0} {
			if held, ok := hook.Of(m.g).Held(key); !ok || held.TTL.Round(time.Second) != want {
				t.Errorf("%s: %+v, %v; want the TTL %v", key, held, ok, want)
			}
		}
	})
}

func TestSnapshotNoGetFailsIfAllRestartWhileTheOriginIsDown(t *testing.T) {
	for _, hangs := range testenv.First(1, []bool{false, true}) {
		simulate(t, func(t *testing.T, s simulation) {
			var down atomic.Bool
			load := func(ctx context.Context, key string) (node.Value, error) {
				if !down.Load() {
					return node.Value{Data: []byte(key)}, nil
				}
				if hangs {
					<-ctx.Done()
				}
				return node.Value{}, errors.New("the origin is down")
			}
			all := s.machines(3, node.GroupConfig{Load: load, TTL: time.Second, StaleIfError: time.Hour, SoftTimeout: time.Second / 10})
			keys := testKeys(60)
			all[0].found(keys)
			down.Store(true)
			time.Sleep(time.Minute)
			stopAll(all...)
			all[0].start(nil)
			var gets sync.WaitGroup
			for _, key := range keys[:30] {
				gets.Go(func() { wantGet(t, all[0].g, key, key) })
			}
			gets.Go(func() {
				if found, err := all[0].g.GetMany(t.Context(), keys[30:]); len(found) != 30 {
					t.Errorf("%d of 30 keys: %v", len(found), err)
				}
			})
			for _, m := range all[1:] {
				time.Sleep(2 * time.Second)
				m.start(all[0])
			}
			gets.Wait()
		})
	}
}

func TestSnapshotGetIsNotRepeatedIfNothingWasRestored(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{LoadTimeout: 10 * time.Second, Load: func(ctx context.Context, _ string) (node.Value, error) {
			<-ctx.Done()
			return node.Value{}, ctx.Err()
		}})
		all[0].fill(testKeys(10))
		stopAll(all...)
		all[0].start(nil)
		began := time.Now()
		if _, err := all[0].g.Get(t.Context(), "other"); err == nil || time.Since(began) > 11*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestSnapshotDoesNotRestoreValueDeletedAtOrigin(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		var gone atomic.Bool
		all := s.machines(2, node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
			if gone.Load() {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{Data: []byte(key)}, nil
		}})
		keys := ownedBy(all[0].Node, "g", 3)
		all[0].found(keys)
		stopApart(all...)
		gone.Store(true)
		all[0].start(nil)
		time.Sleep(10 * time.Second)
		all[0].wantFound(keys[:2], 0)
		all[1].start(all[0])
		time.Sleep(2 * time.Second)
		all[0].wantFound(keys, 1)
	})
}
