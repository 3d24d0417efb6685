package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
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

// BenchmarkManyKeysExpireAtOnce reads 10,000 keys that were loaded at the same time, before they
// expire and while they do. It reports the largest number of concurrent loads, and the 99th
// percentile of the durations of Gets in both periods.
//
//	go test -run '^$' -bench ManyKeysExpire -benchtime 1x ./node/integration
func BenchmarkManyKeysExpireAtOnce(b *testing.B) {
	for b.Loop() {
		peak, steady, expiring := expireAtOnce(b)
		b.ReportMetric(float64(peak), "loads-at-once")
		b.ReportMetric(float64(steady), "steady-p99-ns")
		b.ReportMetric(float64(expiring), "expiring-p99-ns")
		b.ReportMetric(float64(expiring)/float64(steady), "p99-ratio")
	}
}

const expiryMaxLoads = 64

func expireAtOnce(b *testing.B) (peak int64, steady, expiring time.Duration) {
	const keys, ttl = 10_000, 2 * time.Second
	var running, most atomic.Int64
	g := single(b, node.GroupConfig{
		TTL: ttl, Jitter: ttl / 4, StaleFor: time.Minute, MaxLoads: expiryMaxLoads,
		Load: func(ctx context.Context, key string) (node.Value, error) {
			n := running.Add(1)
			defer running.Add(-1)
			for old := most.Load(); n > old && !most.CompareAndSwap(old, n); old = most.Load() {
			}
			return node.Value{Data: []byte(key)}, sleep(ctx, 10*time.Millisecond)
		},
	})
	all := testKeys(keys)
	if _, err := g.GetMany(b.Context(), all); err != nil {
		b.Fatal(err)
	}
	loaded := time.Now()
	steady = readFor(b, g, all, ttl/4)
	for time.Since(loaded) < ttl*3/4 {
		pauseFor(time.Millisecond)
	}
	expiring = readFor(b, g, all, ttl)
	return most.Load(), steady, expiring
}

// readFor gets random keys with a few callers for a while. It returns the 99th percentile of the
// durations.
func readFor(b *testing.B, g *node.Group, keys []string, d time.Duration) time.Duration {
	var mu sync.Mutex
	var times []time.Duration
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			var mine []time.Duration
			for began := time.Now(); time.Since(began) < d; {
				started := time.Now()
				if _, err := g.Get(b.Context(), keys[rand.IntN(len(keys))]); err != nil {
					b.Error(err)
				}
				mine = append(mine, time.Since(started))
				if len(mine)%32 == 0 {
					pauseFor(100 * time.Microsecond) // leaves the processor to the loads
				}
			}
			mu.Lock()
			defer mu.Unlock()
			times = append(times, mine...)
		})
	}
	callers.Wait()
	slices.Sort(times)
	return times[len(times)*99/100]
}

func TestGetHonorsMaxLoadsOnMassExpiry(t *testing.T) {
	const most = 8
	var running, peak atomic.Int64
	g := single(t, node.GroupConfig{
		TTL: 50 * time.Millisecond, StaleFor: time.Minute, MaxLoads: most,
		Load: func(ctx context.Context, key string) (node.Value, error) {
			peak.Store(max(peak.Load(), running.Add(1)))
			defer running.Add(-1)
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Millisecond)
		},
	})
	keys := testKeys(2000)
	if _, err := g.GetMany(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	pauseFor(60 * time.Millisecond)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for _, key := range keys {
				wantGet(t, g, key, key)
			}
		})
	}
	all.Wait()
	if n := peak.Load(); n > most {
		t.Errorf("%d loads at once, at most %d are allowed", n, most)
	}
	if s := g.Stats(); s.Gets[node.SourceStale] == 0 {
		t.Error("nothing was served stale: the test showed nothing")
	}
}

func TestGetRefreshesHotKeyAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{}
		o.answer = func(ctx context.Context, _ string) (node.Value, error) {
			v := strconv.FormatInt(o.calls.Load(), 10)
			return node.Value{Data: []byte(v)}, sleep(ctx, 100*time.Millisecond)
		}
		g := single(t, node.GroupConfig{TTL: 10 * time.Second, Load: o.load})
		mustGet(t, g, "Tom", "1")
		for range 50 * 60 { // a minute
			started := time.Now()
			if _, err := g.Get(t.Context(), "Tom"); err != nil || time.Since(started) > 0 {
				t.Fatalf("a Get of a hot key took %v: %v", time.Since(started), err)
			}
			time.Sleep(20 * time.Millisecond)
		}
		if n := o.calls.Load(); n < 6 || n > 8 {
			t.Errorf("%d loads in six lives", n)
		}
	})
}

func TestGetRefreshesAheadDespiteClockSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("v")}, sleep(ctx, 100*time.Millisecond)
		}}
		n := newNode(t, node.Config{})
		g := newGroup(t, n, "scores", node.GroupConfig{TTL: 10 * time.Second, Load: o.load})
		clockOf(n).Observe(uint64(time.Now().Add(time.Minute).UnixNano()))
		mustGet(t, g, "Tom", "v")
		for range 50 * 50 { // fifty seconds
			started := time.Now()
			if mustGet(t, g, "Tom", "v"); time.Since(started) > 0 {
				t.Fatalf("a Get of a hot key took %v", time.Since(started))
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
}

// The hot value has a longer TTL than its group.
func TestGetRefreshesAheadBeyondGroupTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("v"), TTL: 10 * time.Minute}, sleep(ctx, 3*time.Second)
		}}
		g := single(t, node.GroupConfig{TTL: 10 * time.Second, Load: o.load})
		mustGet(t, g, "Tom", "v")
		for range 50 * 60 * 11 { // eleven minutes
			started := time.Now()
			if mustGet(t, g, "Tom", "v"); time.Since(started) > 0 {
				t.Fatalf("a Get of a hot key took %v", time.Since(started))
			}
			time.Sleep(20 * time.Millisecond)
		}
		if n := o.calls.Load(); n != 2 {
			t.Errorf("%d loads, want the first and one ahead", n)
		}
	})
}

func TestGetFromPeerOrClientRefreshesAhead(t *testing.T) {
	for who, hop := range map[string]string{"peers": "1", "clients": ""} {
		synctest.Test(t, func(t *testing.T) {
			o := numbered()
			n := newNode(t, node.Config{})
			g := newGroup(t, n, "scores", node.GroupConfig{TTL: 10 * time.Second, Load: o.load})
			mustGet(t, g, "Tom", "1")
			for range 50 * 60 { // a minute
				r := httptest.NewRequest("GET", "/_gocache/scores/Tom", nil)
				r.RemoteAddr = "127.0.0.1:1"
				r.Header.Set("Gocache-Hop", hop)
				w := httptest.NewRecorder()
				n.Handler().ServeHTTP(w, r)
				if w.Code != http.StatusOK {
					t.Fatalf("%s got %d %s", who, w.Code, w.Body)
				}
				time.Sleep(20 * time.Millisecond)
			}
			if n := o.calls.Load(); n < 6 || n > 8 {
				t.Errorf("%s: %d loads in six lives", who, n)
			}
		})
	}
}

func TestGetDoesNotRefreshColdKeyAhead(t *testing.T) {
	for name, cfg := range map[string]node.GroupConfig{
		"cold": {TTL: 10 * time.Second},
		"off":  {TTL: 10 * time.Second, RefreshAhead: -1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := numbered()
				cfg.Load = o.load
				g := single(t, cfg)
				mustGet(t, g, "Tom", "1")
				time.Sleep(9900 * time.Millisecond)
				gets := 3
				if name == "off" {
					gets = 1000
				}
				for range gets {
					mustGet(t, g, "Tom", "1")
				}
				synctest.Wait()
				if n := o.calls.Load(); n != 1 {
					t.Errorf("%d loads within one life", n)
				}
			})
		})
	}
}

func TestGetIsNotDelayedByFailedRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{}
		o.answer = func(context.Context, string) (node.Value, error) {
			if o.calls.Load() == 2 {
				return node.Value{}, errors.New("down")
			}
			return node.Value{Data: []byte("v")}, nil
		}
		g := single(t, node.GroupConfig{TTL: time.Second, Load: o.load})
		for range 30 {
			started := time.Now()
			mustGet(t, g, "Tom", "v")
			if took := time.Since(started); took > 0 {
				t.Errorf("a Get took %v", took)
			}
			time.Sleep(40 * time.Millisecond)
		}
	})
}

func TestGetServesAStaleValueAtOnceAndRefreshesItOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{}
		failing := false
		o.answer = func(ctx context.Context, _ string) (node.Value, error) {
			v := strconv.FormatInt(o.calls.Load(), 10)
			if err := sleep(ctx, time.Second); err != nil || failing {
				return node.Value{}, errors.New("down")
			}
			return node.Value{Data: []byte(v)}, nil
		}
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Minute, Load: o.load})
		mustGet(t, g, "Tom", "1")
		time.Sleep(time.Minute)
		started := time.Now()
		for range 10 {
			mustGet(t, g, "Tom", "1")
		}
		if took := time.Since(started); took != 0 {
			t.Errorf("stale values took %v", took)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		mustGet(t, g, "Tom", "2")

		failing = true
		time.Sleep(time.Minute + time.Second)
		mustGet(t, g, "Tom", "2") // the origin fails, so the stale value is served
		time.Sleep(time.Minute)
		if v, err := g.Get(t.Context(), "Tom"); err == nil {
			t.Errorf("got %q past StaleFor, want the origin's error", v)
		}
		if s := g.Stats(); s.Gets[node.SourceStale] != 11 {
			t.Errorf("counted %d stale Gets, want 11", s.Gets[node.SourceStale])
		}
	})
}

func TestGetServesNothingStaleAfterOriginDeletesKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{}
		o.answer = func(context.Context, string) (node.Value, error) {
			if o.calls.Load() > 1 {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{Data: []byte("v")}, nil
		}
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: o.load})
		mustGet(t, g, "Tom", "v")
		time.Sleep(time.Minute)
		mustGet(t, g, "Tom", "v")
		synctest.Wait()
		if v, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %q, %v once the origin had lost the key", v, err)
		}
	})
}

func TestGetPausesRefreshesAfterOneFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{}
		o.answer = func(context.Context, string) (node.Value, error) {
			if o.calls.Load() > 1 {
				return node.Value{}, errors.New("down")
			}
			return node.Value{Data: []byte("v")}, nil
		}
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: o.load})
		mustGet(t, g, "Tom", "v")
		time.Sleep(time.Minute)
		for range 10_000 {
			mustGet(t, g, "Tom", "v")
			time.Sleep(time.Millisecond)
		}
		if n := o.calls.Load(); n > 12 {
			t.Errorf("%d loads in 10 s from an origin that fails, want one a second", n)
		}
	})
}

func TestGetSharesItsContextAndItsCallsWithItsRefreshes(t *testing.T) {
	for name, wait := range testenv.Only(map[string]time.Duration{"stale": 2 * time.Minute, "ahead": 55 * time.Second}, "stale") {
		simulate(t, func(t *testing.T, s simulation) {
			var calls atomic.Int64
			groups := nodetest.Group(t, s.start(3, tracing), "scores", node.GroupConfig{
				TTL: time.Minute, StaleFor: time.Hour, HotTTL: -1,
				LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
					calls.Add(1)
					values := make(map[string]node.Value)
					for _, key := range keys {
						values[key] = node.Value{Data: fmt.Append(nil, ctx.Value(traceKey{}))}
					}
					return values, sleep(ctx, time.Millisecond)
				},
			})
			keys := testKeys(36)
			time.Sleep(time.Minute)
			groups[0].GetMany(traced(t.Context(), "first"), keys)
			time.Sleep(wait)
			for range 20 { // so that the keys are hot
				groups[0].GetMany(traced(t.Context(), "many"), keys[6:])
				for _, key := range keys[:6] {
					groups[0].Get(traced(t.Context(), key), key)
				}
			}
			time.Sleep(time.Second)
			mustEcho(t, groups[1], keys[:6])
			mustGetAll(t, groups[1], keys[6:], "many")
			if calls.Load() != 3+3+6 {
				t.Errorf("%s: %d calls, want 3 when cold, 3 for the GetMany, and 6 for the Gets", name, calls.Load())
			}
		})
	}
}

func TestGetPausesRefreshesAfterOnePanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o origin
		o.answer = func(_ context.Context, key string) (node.Value, error) {
			if o.calls.Load() > 1 {
				panic("no connection")
			}
			return node.Value{Data: []byte(key)}, nil
		}
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: o.load})
		mustGet(t, g, "Tom", "Tom")
		time.Sleep(2 * time.Minute)
		for range 50 {
			mustGet(t, g, "Tom", "Tom")
			time.Sleep(30 * time.Millisecond)
		}
		if refreshes := o.calls.Load() - 1; refreshes != 2 {
			t.Errorf("%d refreshes in 1.5 s, want 2", refreshes)
		}
	})
}

func TestGetDoesNotRefreshAWrittenValueBeforeItsTTL(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o := s.start(2), &origin{answer: nothing}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, TTL: 10 * time.Second})
		keys := ownedBy(nodes[0], "scores", 2)
		mustSet(t, groups[0], keys[0], "1")
		mustUpdate(t, groups[0], keys[1], count(1))
		for _, key := range keys {
			mustBorrow(t, groups[1], key, "1")
		}
		for began := time.Now(); time.Since(began) < 9900*time.Millisecond; {
			time.Sleep(10 * time.Millisecond)
			for _, key := range keys {
				mustGet(t, groups[0], key, "1")
				mustBorrow(t, groups[1], key, "1")
			}
		}
		if n := o.calls.Load(); n > 0 {
			t.Errorf("%d loads", n)
		}
	})
}
