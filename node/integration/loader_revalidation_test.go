package integration_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// validated is an origin that is asked whether a value has changed.
type validated struct {
	value  string
	loads  int           // of whole values
	checks int           // of previous ones
	takes  time.Duration // a check
}

func (o *validated) load(ctx context.Context, _ string) (node.Value, error) {
	if v, ok := node.Previous(ctx); ok {
		o.checks++
		unchanged := v.String() == o.value
		if err := sleep(ctx, o.takes); err != nil {
			return node.Value{}, err
		}
		if unchanged {
			return node.Value{TTL: time.Hour}, node.ErrUnchanged
		}
	}
	o.loads++
	return node.Value{Data: []byte(o.value), TTL: time.Second}, nil
}

func (o *validated) want(t *testing.T, loads, checks int) {
	t.Helper()
	if o.loads != loads || o.checks != checks {
		t.Errorf("%d loads and %d checks, want %d and %d", o.loads, o.checks, loads, checks)
	}
}

func TestRevalidationRenewsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630"}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630") // stale: it is checked in the background
		synctest.Wait()
		o.want(t, 1, 1)
		time.Sleep(time.Hour - time.Second)
		mustGet(t, g, "Tom", "630")
		o.want(t, 1, 1)
		o.value = "631"
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		synctest.Wait()
		mustGet(t, g, "Tom", "631")
		o.want(t, 2, 2)
		time.Sleep(time.Hour)
		mustGet(t, g, "Tom", "631") // the old one is no longer held
		o.want(t, 3, 2)
	})
}

func TestPreviousReturnsOnlyLoadedValues(t *testing.T) {
	for name, write := range map[string]func(*node.Group) error{
		"Set": func(g *node.Group) error {
			return g.Set(context.Background(), "Tom", node.Value{Data: []byte("1"), TTL: time.Second})
		},
		"Remove": func(g *node.Group) error { return g.Remove(context.Background(), "Tom") },
		"Purge":  func(g *node.Group) error { return g.Purge(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &validated{value: "630"}
				g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
				mustGet(t, g, "Tom", "630")
				if err := write(g); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				_, _ = g.Get(t.Context(), "Tom")
				synctest.Wait()
				mustGet(t, g, "Tom", "630")
				o.want(t, 2, 0)
			})
		})
	}
}

func TestPreviousSkipsValuesLoadedDuringOriginLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630"}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute, OriginLag: 500 * time.Millisecond})
		mustRemove(t, g, "Tom")
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		o.want(t, 2, 0)
	})
}

func TestWriteDuringRevalidationForcesLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630", takes: time.Second}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		synctest.Wait()
		o.value = "631"
		mustRemove(t, g, "Tom")
		time.Sleep(time.Second)
		synctest.Wait()
		o.want(t, 2, 1)
		mustGet(t, g, "Tom", "631")
	})
}

func TestALoaderCannotKeepAValueThatItDidNotGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{}, node.ErrUnchanged
		}})
		var failed *node.OriginError
		if _, err := g.Get(t.Context(), "Tom"); !errors.As(err, &failed) || !errors.Is(err, node.ErrUnchanged) {
			t.Errorf("got %v, want the origin's error", err)
		}
	})
}

func TestAnExpiredValueIsKeptForItsLoader(t *testing.T) {
	for name, c := range testenv.Only(map[string]struct {
		ttl   time.Duration
		lag   time.Duration
		after time.Duration // between the Gets
		kept  bool
	}{
		"after its life":           {ttl: time.Second, after: time.Hour, kept: true},
		"after a day":              {ttl: time.Second, after: 25 * time.Hour},
		"though it is not served":  {ttl: -1, kept: true},
		"unless the origin lagged": {ttl: -1, lag: time.Second},
	}, "after its life", "though it is not served", "unless the origin lagged") {
		synctest.Test(t, func(t *testing.T) {
			loads, checks := 0, 0
			g := single(t, node.GroupConfig{OriginLag: c.lag, Load: func(ctx context.Context, _ string) (node.Value, error) {
				node.KeepForPrevious(ctx)
				if v, ok := node.Previous(ctx); ok && v.String() == "630" {
					checks++
					return node.Value{TTL: c.ttl}, node.ErrUnchanged
				}
				loads++
				return node.Value{Data: []byte("630"), TTL: c.ttl}, nil
			}})
			mustRemove(t, g, "Tom")
			for range 3 {
				mustGet(t, g, "Tom", "630")
				time.Sleep(c.after)
			}
			if c.kept && (loads != 1 || checks != 2) || !c.kept && (loads != 3 || checks != 0) {
				t.Errorf("%s: %d loads and %d checks", name, loads, checks)
			}
		})
	}
}

func TestValueKeptForRevalidationMasksNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := false
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			if node.KeepForPrevious(ctx); down {
				return node.Value{}, errors.New("no origin")
			}
			return node.Value{Data: []byte("630"), TTL: time.Second}, nil
		}})
		mustGet(t, g, "Tom", "630")
		down = true
		time.Sleep(time.Second)
		if v, err := g.Get(t.Context(), "Tom"); err == nil {
			t.Errorf("%q was served after its life", v)
		}
	})
}

// changingRow is an origin whose keys have the value "old" until changed is set.
type changingRow struct {
	changed atomic.Bool
	value   node.Value
	err     error
}

func (r *changingRow) load(context.Context, string) (node.Value, error) {
	if r.changed.Load() {
		return r.value, r.err
	}
	return node.Value{Data: []byte("old")}, nil
}

func (r *changingRow) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	v, err := r.load(ctx, "")
	found := make(map[string]node.Value)
	for _, key := range keys {
		if err == nil {
			found[key] = v
		}
	}
	return found, nil
}

func wantNoneHeld(t *testing.T, groups []*node.Group, keys []string) {
	t.Helper()
	for i, g := range groups {
		for _, key := range keys {
			if held, ok := hook.Of(g).Held(key); ok && held.Bytes == len("old") {
				t.Errorf("member %d still has the old value of %q", i, key)
			}
		}
	}
}

func TestUncacheableLoadDropsOldValueEverywhere(t *testing.T) {
	for name, row := range testenv.Only(map[string]func() *changingRow{
		"absent":    func() *changingRow { return &changingRow{err: node.ErrNotFound} },
		"not kept":  func() *changingRow { return &changingRow{value: node.Value{Data: []byte("newer"), TTL: -1}} },
		"too large": func() *changingRow { return &changingRow{value: node.Value{Data: make([]byte, 2000)}} },
	}, "absent") {
		for _, how := range testenv.First(2, []string{"refresh", "evicted batch", "refresh batch", "evicted"}) {
			t.Run(name+", "+how, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					nodes, r := s.start(4), row()
					cfg := node.GroupConfig{Load: r.load, Replicas: 3, TTL: time.Minute, StaleFor: time.Hour, MaxValueBytes: 1000}
					if strings.HasSuffix(how, "batch") {
						cfg.LoadMany = r.loadMany
					}
					groups := nodetest.Group(t, nodes, "scores", cfg)
					keys := ownedBy(nodes[0], "scores", 5)
					for _, g := range groups {
						g.GetMany(t.Context(), keys)
					}
					settle()
					if r.changed.Store(true); strings.HasPrefix(how, "evicted") {
						evict(groups[0], keys...)
						groups[0].GetMany(t.Context(), keys)
					} else {
						time.Sleep(2 * time.Minute)
						groups[0].GetMany(t.Context(), keys)
						settle()
					}
					wantNoneHeld(t, groups, keys)
				})
			})
		}
	}
}

func TestAReplicaDropsItsValueIfTheNextOneIsTooLargeForIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, r := s.start(2), &changingRow{value: node.Value{Data: make([]byte, 2000)}}
		cfg := node.GroupConfig{Load: r.load, Replicas: 2, TTL: time.Minute, StaleFor: time.Hour}
		groups := nodetest.Group(t, nodes[:1], "scores", cfg)
		cfg.MaxValueBytes = 1000
		groups = append(groups, nodetest.Group(t, nodes[1:], "scores", cfg)...)
		keys := ownedBy(nodes[0], "scores", 1)
		mustGet(t, groups[0], keys[0], "old")
		time.Sleep(2 * time.Minute)
		r.changed.Store(true)
		mustGet(t, groups[0], keys[0], "old")
		settle()
		wantNoneHeld(t, groups, keys)
	})
}

func TestMissingKeysCostStoppedReplicaNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		r := &changingRow{err: node.ErrNotFound}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: r.load, Replicas: 2, MaxBytes: 1 << 20})
		keys := ownedBy(nodes[0], "scores", 3000)
		kept, deleted := keys[0], keys[1]
		groups[0].GetMany(t.Context(), keys[:2])
		settle()
		evict(groups[0], deleted)
		r.changed.Store(true)
		stoppers[1].stop()
		began := time.Now()
		for _, key := range keys[2:] {
			if _, err := groups[0].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the Gets took %v", took)
		}
		mustMiss(t, groups[0], deleted)
		stoppers[1].resume()
		time.Sleep(aWhile)
		wantNoneHeld(t, groups, []string{deleted})
		mustGet(t, groups[1], kept, "old")
	})
}
