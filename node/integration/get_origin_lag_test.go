package integration_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// row is a key of an origin whose replicas lag. Its state is a number that only grows.
type row struct {
	mu      sync.Mutex
	written []time.Time // guarded by mu; when the origin got each state

	settled atomic.Int64 // no Get may find an older state
}

// write gives the row a new state.
func (r *row) write() (state int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.written = append(r.written, time.Now())
	return len(r.written)
}

// read returns the state that a replica has which is behind by lag.
func (r *row) read(lag time.Duration) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := len(r.written)
	for state > 0 && time.Since(r.written[state-1]) < lag {
		state--
	}
	return state
}

// laggingTable is an origin of some rows, whose replicas lag by up to a time.
type laggingTable struct {
	rows map[string]*row
	lag  time.Duration
}

func (l *laggingTable) load(ctx context.Context, key string) (node.Value, error) {
	state := l.rows[key].read(rand.N(l.lag))
	if err := sleep(ctx, rand.N(2*time.Millisecond)); err != nil || state%5 == 0 {
		return node.Value{}, node.ErrNotFound
	}
	return node.Value{Data: []byte(strconv.Itoa(state))}, nil
}

func (l *laggingTable) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	found := make(map[string]node.Value)
	for _, key := range keys {
		if v, err := l.load(ctx, key); err == nil {
			found[key] = v
		}
	}
	return found, nil
}

// check checks what a Get has found, if no state before least may be seen. The state of an absent
// row is a multiple of five.
func check(t *testing.T, key string, v node.Value, found bool, least int64) {
	t.Helper()
	if state, _ := strconv.ParseInt(v.String(), 10, 64); found && state < least {
		t.Errorf("%q is %d, and was %d for longer than the origin lags", key, state, least)
	}
}

func TestGetIsFreshOnceOriginCatchesUp(t *testing.T) {
	const keys, lag = 20, 50 * time.Millisecond
	removals := testenv.Size(30, 500)
	simulate(t, func(t *testing.T, s simulation) {
		l := &laggingTable{rows: make(map[string]*row), lag: lag}
		for _, key := range testKeys(keys) {
			l.rows[key] = &row{}
		}
		groups := nodetest.Group(t, s.start(3), "users", node.GroupConfig{
			Load: l.load, LoadMany: l.loadMany, OriginLag: lag, NegativeTTL: time.Hour, StaleFor: time.Hour, Replicas: 2,
		})
		var writers, readers sync.WaitGroup
		for key, r := range l.rows {
			writers.Go(func() {
				for range removals {
					state := r.write()
					if err := groups[rand.IntN(3)].Remove(t.Context(), key); err != nil {
						t.Error(err)
					}
					time.AfterFunc(lag, func() { r.settled.Store(int64(state)) })
					pauseFor(rand.N(3 * lag))
				}
			})
		}
		var stop atomic.Bool
		for _, g := range groups {
			readers.Go(func() {
				for !stop.Load() {
					readRows(t, g, l)
					pauseFor(rand.N(lag / 2))
				}
			})
		}
		writers.Wait()
		stop.Store(true)
		readers.Wait()
	})
}

// readRows gets all rows, one by one or together.
func readRows(t *testing.T, g *node.Group, l *laggingTable) {
	least := make(map[string]int64)
	if rand.IntN(4) == 0 {
		for key, r := range l.rows {
			least[key] = r.settled.Load()
		}
		found, err := g.GetMany(t.Context(), testKeys(len(l.rows)))
		if err != nil {
			t.Error(err)
		}
		for key, v := range found {
			check(t, key, v, true, least[key])
		}
		return
	}
	for key, r := range l.rows {
		least := r.settled.Load()
		v, err := g.Get(t.Context(), key)
		check(t, key, v, err == nil, least)
	}
}

func TestGetAfterWriteExpiresWithOriginLag(t *testing.T) {
	for name, write := range map[string]func(*node.Group) error{
		"a removal": func(g *node.Group) error { return g.Remove(context.Background(), "Tom") },
		"a purge":   func(g *node.Group) error { return g.Purge(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := numbered()
				g := single(t, node.GroupConfig{Load: o.load, OriginLag: time.Second, StaleFor: time.Hour})
				mustGet(t, g, "Tom", "1")
				time.Sleep(time.Minute)
				mustGet(t, g, "Tom", "1") // no write, so the TTL counts
				if err := write(g); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second / 2)
				mustGet(t, g, "Tom", "2")
				time.Sleep(time.Second/2 - time.Nanosecond)
				mustGet(t, g, "Tom", "2")
				time.Sleep(time.Nanosecond)
				mustGet(t, g, "Tom", "3")
				time.Sleep(time.Hour)
				mustGet(t, g, "Tom", "3")
			})
		})
	}
}

// Another member may have written the key just before this one made the group.
func TestGetInNewGroupExpiresWithOriginLag(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		g := nodetest.Group(t, s.start(1), "scores", node.GroupConfig{Load: numbered().load, OriginLag: time.Second})[0]
		mustGet(t, g, "Tom", "1")
		time.Sleep(time.Second - time.Millisecond)
		mustGet(t, g, "Tom", "1")
		time.Sleep(time.Millisecond)
		mustGet(t, g, "Tom", "2")
		time.Sleep(time.Hour)
		mustGet(t, g, "Tom", "2")
	})
}

func TestGetFindsSetValueAfterOriginLag(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o := numbered()
		groups := nodetest.Group(t, s.start(3), "users", node.GroupConfig{Load: o.load, OriginLag: time.Second})
		mustSet(t, groups[0], "Tom", "630")
		for range 2 {
			for _, g := range groups {
				mustGet(t, g, "Tom", "630")
			}
			time.Sleep(time.Minute)
		}
	})
}

// raiseOriginLag returns the groups of three nodes in a deploy that raises OriginLag, and a key.
// Its owner, the first node, has loaded it within the others' lag, which has just ended.
func raiseOriginLag(t *testing.T, nodes []*node.Node, replicas int) (groups []*node.Group, key string) {
	t.Helper()
	const lag = time.Second
	o := numbered()
	for i, lag := range []time.Duration{0, lag, lag} {
		groups = append(groups, newGroup(t, nodes[i], "users", node.GroupConfig{Load: o.load, OriginLag: lag, Replicas: replicas}))
	}
	time.Sleep(10 * time.Second)
	key = ownedInOrder(nodes, "users")
	mustPurge(t, groups[2])
	mustGet(t, groups[0], key, "1")
	time.Sleep(lag + 10*time.Millisecond)
	return groups, key
}

func lastClockAhead(i int, cfg *node.Config) {
	if i == 2 {
		machineOf(cfg).ClockError = 5 * time.Second
	}
}

func TestGetWithLongerOriginLagHasOwnerReloadOnce(t *testing.T) {
	usual := func(int, *node.Config) {}
	for name, c := range map[string]struct {
		replicas  int
		configure func(int, *node.Config)
	}{
		"no replicas": {1, usual},
		"replicas":    {2, usual},
		"clock skew":  {2, lastClockAhead},
		"no leases":   {2, withStaticList},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				groups, key := raiseOriginLag(t, s.start(3, c.configure), c.replicas)
				for range 10 {
					for _, i := range []int{1, 2, 0} {
						mustGet(t, groups[i], key, "2")
					}
					time.Sleep(2 * time.Second)
				}
			})
		})
	}
}

func TestGetAsksNoSlowOwnerToReloadForOriginLag(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const lag = time.Second
		nodes := s.start(2)
		slow := func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("owner")}, sleep(ctx, 2*lag)
		}
		newGroup(t, nodes[0], "users", node.GroupConfig{Load: slow, OriginLag: lag})
		reader := newGroup(t, nodes[1], "users", node.GroupConfig{Load: numbered().load, OriginLag: lag})
		time.Sleep(10 * time.Second)
		mustPurge(t, reader)
		mustGet(t, reader, ownedInOrder(nodes, "users"), "1")
	})
}

// The owner's clock is behind, so the Set has a version within the lag.
func TestReloadForLongerOriginLagKeepsConcurrentSet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const delay = 10 * time.Millisecond
		nodes := s.start(3, lastClockAhead)
		groups, key := raiseOriginLag(t, nodes, 1)
		s.delayRequestsTo(nodes[0], delay)
		var reader sync.WaitGroup
		reader.Go(func() { wantGet(t, groups[2], key, "set") })
		time.Sleep(delay + delay/2) // the request for a reload is in transit
		mustSet(t, groups[0], key, "set")
		reader.Wait()
		mustGet(t, groups[0], key, "set")
	})
}

// For a while after a crash, a load that finds nothing also invalidates the key, because the failed
// member may still hold a value. That must not keep the absence from being cached.
func TestGetCachesMissAfterCrashDespiteOriginLag(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var loads atomic.Int64
		load := func(context.Context, string) (node.Value, error) {
			loads.Add(1)
			return node.Value{}, node.ErrNotFound
		}
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "users", node.GroupConfig{
			Load: load, OriginLag: time.Second, NegativeTTL: time.Hour, Replicas: 3,
		})
		mustSet(t, groups[0], "Tom", "630")
		mustRemove(t, groups[0], "Tom")
		nodes[2].Close()
		time.Sleep(10 * time.Second)
		wantLoads := func(want int64) {
			t.Helper()
			for i := range 20 {
				if _, err := groups[i%2].Get(t.Context(), "Tom"); !errors.Is(err, node.ErrNotFound) {
					t.Fatalf("Get returns %v", err)
				}
				time.Sleep(300 * time.Millisecond)
			}
			if got := loads.Swap(0); got != want {
				t.Errorf("%d loads, want %d", got, want)
			}
		}
		wantLoads(1)
		mustRemove(t, groups[0], "Tom")
		time.Sleep(time.Second / 2)
		wantLoads(2) // one during the lag, and one after it
	})
}
