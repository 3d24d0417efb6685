package integration_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// silentFor is the LoadTimeout of these tests.
const silentFor = 4 * time.Second

func longLoads(load node.Loader) node.GroupConfig {
	return node.GroupConfig{Load: load, LoadTimeout: silentFor, MaxLoadTime: time.Hour}
}

// progressing returns a Loader that makes progress each second for some time, and returns the key.
func progressing(d time.Duration) node.Loader {
	return func(ctx context.Context, key string) (node.Value, error) {
		for range d / time.Second {
			if err := sleep(ctx, time.Second); err != nil {
				return node.Value{}, err
			}
			node.Progress(ctx)
		}
		return node.Value{Data: []byte(key)}, nil
	}
}

// wantTimeout checks that a Get fails after some time, because its load has timed out.
func wantTimeout(t *testing.T, g *node.Group, key string, after time.Duration) {
	t.Helper()
	began := time.Now()
	_, err := g.Get(t.Context(), key)
	_, ofOrigin := errors.AsType[*node.OriginError](err)
	if took := time.Since(began); !ofOrigin || !errors.Is(err, context.DeadlineExceeded) || took.Round(time.Second) != after {
		t.Errorf("got %v after %v, want a timeout of the origin after %v", err, took, after)
	}
}

func TestProgressExtendsLoadOnEveryMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o := s.start(2), &origin{answer: progressing(5 * silentFor)}
		groups, keys := nodetest.Group(t, nodes, "scores", longLoads(o.load)), ownedBy(nodes[1], "scores", 3)
		var all sync.WaitGroup
		all.Go(func() { wantMany(t, groups[0], keys[1:]) })
		all.Go(func() { wantGet(t, groups[0], keys[0], keys[0]) })
		pauseFor(2 * silentFor)
		mustGet(t, groups[1], keys[0], keys[0])
		if all.Wait(); o.calls.Load() != 3 {
			t.Errorf("%d loads of 3 keys", o.calls.Load())
		}
	})
}

func TestLoadEndsAfterIdleTimeout(t *testing.T) {
	for name, fallSilent := range map[string]func(*testing.T, context.Context){
		"a derived context": func(t *testing.T, ctx context.Context) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			if <-ctx.Done(); !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("the context has ended with %v", ctx.Err())
			}
		},
		"an ignored context": func(t *testing.T, _ context.Context) { <-t.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(2)
				groups := nodetest.Group(t, nodes, "scores", longLoads(func(ctx context.Context, key string) (node.Value, error) {
					_, _ = progressing(2*silentFor)(ctx, key)
					fallSilent(t, ctx)
					return node.Value{}, ctx.Err()
				}))
				for _, g := range groups { // the second Get must begin a load of its own
					wantTimeout(t, g, ownedBy(nodes[1], "scores", 1)[0], 3*silentFor)
				}
			})
		})
	}
}

func TestProgressHelpsOnlyUntilMaxLoadTime(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{0: silentFor, time.Second: silentFor, time.Minute: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			node.Progress(t.Context())
			wantTimeout(t, single(t, node.GroupConfig{Load: progressing(time.Hour), LoadTimeout: silentFor, MaxLoadTime: limit}), "k", want)
		})
	}
}

func TestStaleValueIsServedDuringLongLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := longLoads(progressing(time.Minute))
		cfg.TTL, cfg.StaleIfError = time.Second, time.Hour
		g := single(t, cfg)
		mustGet(t, g, "k", "k")
		pauseFor(2 * time.Second)
		began := time.Now()
		if mustGet(t, g, "k", "k"); time.Since(began) != silentFor/2 {
			t.Errorf("the Get took %v", time.Since(began))
		}
	})
}

func TestNestedGetDoesNotCountAsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := single(t, longLoads(progressing(time.Minute)))
		wantTimeout(t, single(t, longLoads(func(ctx context.Context, key string) (node.Value, error) {
			if _, err := inner.Get(ctx, key); err != nil {
				return node.Value{}, err
			}
			return node.Value{}, sleep(ctx, time.Hour)
		})), "k", time.Minute+silentFor)
	})
}

func TestLongLoadsWaitForSlotsAndMemoryOnlyByLoadTimeout(t *testing.T) {
	for want, maxLoads := range map[time.Duration]int{silentFor / 10 * 9: 1, silentFor / 4 * 3: 2} {
		synctest.Test(t, func(t *testing.T) {
			cfg := longLoads(func(ctx context.Context, key string) (node.Value, error) {
				if err := node.Reserve(ctx, moreThanAnyBudget); err != nil {
					return node.Value{}, err
				}
				seconds, _ := strconv.Atoi(key)
				if seconds == 0 {
					return node.Value{Data: []byte(key)}, sleep(ctx, silentFor-time.Millisecond)
				}
				return progressing(time.Duration(seconds)*time.Second)(ctx, key)
			})
			cfg.MaxLoads = maxLoads
			g := single(t, cfg)
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() { wantGet(t, g, "5", "5") })
			synctest.Wait()
			began := time.Now()
			if _, err := g.Get(t.Context(), "1"); !errors.Is(err, node.ErrOverloaded) || time.Since(began) != want {
				t.Errorf("got %v after %v, want ErrOverloaded after %v", err, time.Since(began), want)
			}
			mustGet(t, g, "0", "0") // its wait is no silence
		})
	}
}

func TestNextOwnerTakesOverLongLoadFromStoppedOne(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, owner := s.fixedPeers(3)
		groups := nodetest.Group(t, nodes, "scores", longLoads(progressing(5*silentFor)))
		key, began := ownedBy(nodes[2], "scores", 1)[0], time.Now()
		time.AfterFunc(2*silentFor, owner.stop)
		if mustGet(t, groups[0], key, key); time.Since(began) > 8*silentFor {
			t.Errorf("the Get took %v", time.Since(began))
		}
	})
}

func TestAClosedGroupGivesItsLoadsNoMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, longLoads(progressing(time.Hour)))
		var get sync.WaitGroup
		defer get.Wait()
		get.Go(func() { _, _ = g.Get(t.Context(), "k") })
		pauseFor(time.Minute)
		began := time.Now()
		if err := g.Close(); err != nil || time.Since(began) > silentFor {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	})
}
