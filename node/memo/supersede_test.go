package memo_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

type ints = memo.Config[int, int]

// kind is a way to configure a cache and to read it.
type kind struct {
	local, many bool
	replicas    int
}

var kinds = []kind{{}, {many: true}, {local: true}, {replicas: 2}, {local: true, many: true}}

func inEachKind(t *testing.T, test func(t *testing.T, c *cluster, k kind)) {
	t.Helper()
	for _, k := range testenv.First(3, kinds) {
		t.Run(fmt.Sprintf("%+v", k), func(t *testing.T) {
			inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
				c.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
				test(t, c, k)
			})
		})
	}
}

// config returns cfg for a kind. Its LoadMany loads only the first key, and gives all its value.
func (k kind) config(cfg ints) ints {
	cfg.Local, cfg.Replicas = k.local, k.replicas
	if load := cfg.Load; k.many {
		cfg.Load = nil
		cfg.LoadMany = func(ctx context.Context, ids []int) (map[int]int, error) {
			value, err := load(ctx, ids[0])
			values := make(map[int]int)
			for _, id := range ids {
				values[id] = value
			}
			return values, err
		}
	}
	return cfg
}

// get reads a key. A GetMany has it twice, so that it takes the path for several keys.
func (k kind) get(ctx context.Context, cache *memo.Cache[int, int], id int) (int, error) {
	if !k.many {
		return cache.Get(ctx, id)
	}
	values, err := cache.GetMany(ctx, []int{id, id})
	return values[id], err
}

// gauge has the highest number of calls that ran at a time.
type gauge struct {
	mu            sync.Mutex // guards following
	running, most int
}

func (g *gauge) add(n int) (most int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running += n
	g.most = max(g.most, g.running)
	return g.most
}

// A Get causes at most two loads in a row, and a key has at most two at a time.
func TestBusyTagBoundsLoadsPerGetAndPerKey(t *testing.T) {
	const query = 8 * time.Second // a request has the time for only one load
	inEachKind(t, func(t *testing.T, c *cluster, k kind) {
		var score, removed, loads atomic.Int64
		var running gauge
		boards := caches(c, "boards", func(int) ints {
			return k.config(ints{
				Tags: func(int) []string { return []string{"scores"} },
				Load: func(context.Context, int) (int, error) {
					loads.Add(1)
					running.add(1)
					defer running.add(-1)
					read := score.Load()
					time.Sleep(query)
					return int(read), nil
				},
			})
		})
		var isOver atomic.Bool
		var writer, readers sync.WaitGroup
		writer.Go(func() {
			for ; !isOver.Load(); time.Sleep(query / 10) {
				next := score.Add(1)
				if c.tags[next%3].Remove(t.Context(), "scores") == nil {
					removed.Store(next)
				}
			}
		})
		read := func(member int, patience time.Duration) {
			least, began := removed.Load(), time.Now()
			got, err := k.get(t.Context(), boards[member], 0)
			if took := time.Since(began); err != nil || int64(got) < least || took > patience {
				t.Errorf("got %d, %v after %v, want at least %d within %v", got, err, took, least, patience)
			}
		}
		for member := range boards {
			read(member, query+query/10)
		}
		if got := loads.Load(); got != 3 {
			t.Errorf("three Gets in a row have caused %d loads", got)
		}
		for i := range testenv.Size(30, 60) {
			readers.Go(func() { read(i%3, 2*query+query/3) })
			time.Sleep(query / 13)
		}
		readers.Wait()
		isOver.Store(true)
		writer.Wait()
		want := 2
		if k.local {
			want *= len(boards)
		}
		if got := running.add(0); got > want {
			t.Errorf("%d loads ran at a time, want at most %d", got, want)
		}
	})
}

// After SoftTimeout, a Get also takes a value that another load has stored. That load began after
// the Get, so the Get may use its value even if the tag has changed again.
func TestGetUsesLaterLoadThatFinishesFirst(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		load := func(context.Context, int) (int, error) {
			query := 4 * time.Second
			if loads.Add(1) == 1 {
				query = 9 * time.Second
			}
			time.Sleep(query)
			return 1, nil
		}
		tags := func(int) []string { return []string{"scores"} }
		boards := caches(c, "boards", func(int) ints { return ints{Tags: tags, Load: load} })
		for member, cache := range boards {
			loads.Store(0)
			var readers sync.WaitGroup
			for range 2 {
				readers.Go(func() {
					if _, err := cache.Get(t.Context(), 0); err != nil {
						t.Error(err)
					}
				})
				time.Sleep(time.Second)
				c.check(c.tags[0].Remove(t.Context(), "scores"))
				time.Sleep(time.Second)
			}
			readers.Wait()
			if got := loads.Load(); got != 2 {
				t.Errorf("two Gets on member %d have caused %d loads", member, got)
			}
			time.Sleep(5 * time.Second) // until the slow load has ended
		}
	})
}

// hangOnce returns a Load of rows that hangs after its first query once hangs is set. It returns
// what it has read when it receives from resume, which may be nil.
func (c *cluster) hangOnce(hangs *atomic.Bool, resume <-chan struct{}) func(context.Context, int) (int, error) {
	return func(ctx context.Context, id int) (int, error) {
		n, err := c.db.row(ctx, id)
		if !hangs.Swap(false) {
			return n, err
		}
		select {
		case <-resume:
			return n, err
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func TestNoGetWaitsForALoadFromBeforeARemoval(t *testing.T) {
	inEachKind(t, func(t *testing.T, c *cluster, k kind) {
		var hangs atomic.Bool
		group := node.GroupConfig{TTL: time.Second, StaleFor: time.Hour}
		resume := make(chan struct{})
		load := c.hangOnce(&hangs, resume)
		rows := caches(c, "rows", func(int) ints { return k.config(ints{GroupConfig: group, Load: load}) })
		var early sync.WaitGroup
		for id := range 18 { // each pair of members, with several owners
			first, second, isRefresh := rows[id%3], rows[id/3%3], id >= 9
			if isRefresh {
				must(k.get(t.Context(), first, id))(t)
				time.Sleep(2 * time.Second)
			}
			hangs.Store(true)
			early.Go(func() { _, _ = k.get(t.Context(), first, id) })
			time.Sleep(20 * time.Millisecond)
			c.db.rows.Store(id, 2)
			c.check(first.Remove(t.Context(), id))
			ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
			got, err := k.get(ctx, second, id)
			cancel()
			if got != 2 || err != nil || hangs.Load() {
				t.Errorf("row %d: got %d, %v after the removal; a load has yet to hang: %v", id, got, err, hangs.Load())
			}
			// An owner whose loads time out delegates the next ones, and cannot review those.
			select {
			case resume <- struct{}{}:
			default:
			}
		}
		early.Wait()
	})
}

func TestNoGetWaitsForANestedLoadFromBeforeARemoval(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var hangs atomic.Bool
		rows := caches(c, "rows", func(int) ints { return ints{Local: true, Load: c.hangOnce(&hangs, nil)} })
		pages := caches(c, "pages", func(i int) ints { return ints{Load: rows[i].Get} })
		hangs.Store(true)
		var early sync.WaitGroup
		early.Go(func() { _, _ = pages[0].Get(t.Context(), 1) })
		time.Sleep(time.Second)
		c.db.rows.Store(1, 2)
		c.check(rows[1].Remove(t.Context(), 1))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		if got, err := pages[0].Get(ctx, 1); got != 2 || err != nil {
			t.Errorf("got %d, %v after the removal", got, err)
		}
		early.Wait()
	})
}

func TestGetsThatArriveDuringASlowLoadShareIt(t *testing.T) {
	inEachKind(t, func(t *testing.T, c *cluster, k kind) {
		rows := caches(c, "rows", func(int) ints { return k.config(ints{Load: c.db.row}) })
		c.db.delay.Store(int64(4 * time.Second))
		want := int64(1)
		if k.local {
			want = 3
		}
		for value := 1; value <= 2; value++ {
			c.db.rows.Store(7, value)
			c.check(rows[0].Remove(t.Context(), 7))
			var readers sync.WaitGroup
			for i := range 50 {
				readers.Go(func() {
					if got, err := k.get(t.Context(), rows[i%3], 7); got != value || err != nil {
						t.Errorf("got %d, %v, want %d", got, err, value)
					}
				})
				time.Sleep(100 * time.Millisecond)
			}
			readers.Wait()
			if got := c.db.queries.Swap(0); got != want {
				t.Errorf("%d loads of value %d, want %d", got, value, want)
			}
		}
	})
}

func TestStaleTimesOfNestedCachesDoNotAddUp(t *testing.T) {
	longUnderRace(t)
	const ttl, long, short = 2 * time.Second, 12 * time.Second, 4 * time.Second
	for name, test := range testenv.Only(map[string]struct {
		windows [3]time.Duration // from the innermost cache to the outermost
		local   [3]bool
	}{
		"equal":       {windows: [...]time.Duration{long, long, long}},
		"inner":       {windows: [...]time.Duration{long, short, 0}, local: [...]bool{true, false, true}},
		"outer":       {windows: [...]time.Duration{short, 0, long}, local: [...]bool{false, true, false}},
		"local outer": {windows: [...]time.Duration{short, short, long}, local: [...]bool{false, false, true}},
	}, "inner", "outer") {
		t.Run(name, func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, c *cluster) {
				var inner []*memo.Cache[int, int]
				for level, window := range test.windows {
					inner = caches(c, textOf(level), func(i int) ints {
						cfg := ints{GroupConfig: node.GroupConfig{TTL: ttl, StaleIfError: window}, Local: test.local[level], Load: c.db.row}
						if inner != nil {
							cfg.Load = inner[i].Get
						}
						return cfg
					})
				}
				must(inner[0].Get(t.Context(), 1))(t)
				c.db.isDown.Store(true)
				var oldest time.Duration
				for loaded := time.Now(); time.Since(loaded) < ttl+long+short; time.Sleep(time.Second / 3) {
					if _, err := inner[0].Get(t.Context(), 1); err == nil {
						oldest = time.Since(loaded)
					}
				}
				if oldest < ttl+long-3*time.Second || oldest > ttl+long+time.Second {
					t.Errorf("the oldest value was %v old, want about %v", oldest, ttl+long)
				}
			})
		})
	}
}
