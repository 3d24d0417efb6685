package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// softTimeout is that of the groups in this file.
const softTimeout = 300 * time.Millisecond

// outage is an origin whose values are "old" until it gets into trouble, and "new" afterwards.
type outage struct {
	loads   atomic.Int64 // of keys, since the first trouble
	trouble atomic.Pointer[trouble]
}

// trouble is what an origin does before it answers.
type trouble = func(ctx context.Context) error

func originIsUp(context.Context) error      { return nil }
func originFails(context.Context) error     { return errors.New("the origin is down") }
func originHangs(ctx context.Context) error { return sleep(ctx, time.Hour) }

func originTakes(d time.Duration) trouble {
	return func(ctx context.Context) error { return sleep(ctx, d) }
}

func (o *outage) set(f trouble) { o.trouble.Store(&f) }

func (o *outage) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	v, values := node.Value{Data: []byte("old"), TTL: time.Second}, make(map[string]node.Value)
	if f := o.trouble.Load(); f != nil {
		o.loads.Add(int64(len(keys)))
		if err := (*f)(ctx); err != nil {
			return nil, err
		}
		v = node.Value{Data: []byte("new"), TTL: time.Hour}
	}
	for _, key := range keys {
		values[key] = v
	}
	return values, nil
}

// config returns the settings of a group that has a LoadMany, or else a Load.
func (o *outage) config(many bool) node.GroupConfig {
	cfg := node.GroupConfig{StaleIfError: time.Hour, SoftTimeout: softTimeout, LoadTimeout: 2 * time.Second, LoadMany: o.loadMany}
	if !many {
		cfg.LoadMany, cfg.Load = nil, func(ctx context.Context, key string) (node.Value, error) {
			values, err := o.loadMany(ctx, []string{key})
			return values[key], err
		}
	}
	return cfg
}

// begin loads keys, lets them expire, and gets the origin into trouble.
func (o *outage) begin(t *testing.T, g *node.Group, keys []string, f trouble) {
	t.Helper()
	wantAllWithin(t.Context(), t, g, keys, "old", time.Second)
	time.Sleep(1100 * time.Millisecond)
	o.set(f)
}

// wantWithin checks the value of a key, and that its Get takes from least to a little more.
func wantWithin(t *testing.T, g *node.Group, key, want string, least time.Duration) {
	t.Helper()
	began := time.Now()
	if wantGet(t, g, key, want); time.Since(began) < least || time.Since(began) > least+60*time.Millisecond {
		t.Errorf("%s took %v, want %v", key, time.Since(began), least)
	}
}

func wantAllWithin(ctx context.Context, t *testing.T, g *node.Group, keys []string, want string, most time.Duration) {
	t.Helper()
	began := time.Now()
	values, err := g.GetMany(ctx, keys)
	if err != nil || time.Since(began) > most || slices.ContainsFunc(keys, func(key string) bool { return values[key].String() != want }) {
		t.Errorf("%d of %d values after %v, want all %q: %.200v", len(values), len(keys), time.Since(began), want, err)
	}
}

func TestStaleValueIsServedEverywhereDuringLoad(t *testing.T) {
	for _, mode := range []func(int, *node.Config){func(int, *node.Config) {}, withStaticList} {
		simulate(t, func(t *testing.T, s simulation) {
			var o outage
			nodes := s.start(3, mode)
			groups, keys := nodetest.Group(t, nodes, "scores", o.config(false)), ownedBy(nodes[0], "scores", 3)
			o.begin(t, groups[0], keys, originTakes(time.Second))
			for i, key := range keys {
				before := o.loads.Load()
				wantWithin(t, groups[i], key, "old", softTimeout)
				for _, g := range groups {
					stale := g.Stats().Gets[node.SourceStale]
					for range 30 { // that makes the key hot
						wantWithin(t, g, key, "old", 0)
					}
					if n := g.Stats().Gets[node.SourceStale] - stale; n != 30 {
						t.Errorf("%d of 30 Gets count as stale", n)
					}
				}
				time.Sleep(time.Second)
				if wantWithin(t, groups[i], key, "new", 0); o.loads.Load() != before+1 {
					t.Errorf("%d loads, want 1", o.loads.Load()-before)
				}
			}
		})
	}
}

func TestStaleValueIsServedWithAnyMemberTimeouts(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes := s.start(2)
		groups, keys := nodetest.Group(t, nodes, "scores", o.config(false)), ownedBy(nodes[0], "scores", 8)
		o.begin(t, groups[0], keys, originHangs)
		s.delayRequestsTo(nodes[0], 20*time.Millisecond)
		for i, c := range []struct{ soft, ofOwner, ofAsker, want time.Duration }{
			{0, 2 * time.Second, 2 * time.Second, time.Second},
			{time.Hour, 2 * time.Second, 2 * time.Second, 1500 * time.Millisecond},
			{0, time.Minute, 2 * time.Second, 1500 * time.Millisecond},
			{0, time.Second, time.Minute, 500 * time.Millisecond},
		} {
			if err := errors.Join(
				groups[0].SetTimes(node.Times{SoftTimeout: c.soft, LoadTimeout: c.ofOwner}), groups[1].SetTimes(node.Times{LoadTimeout: c.ofAsker}),
			); err != nil {
				t.Fatal(err)
			}
			wantWithin(t, groups[1], keys[i], "old", c.want)
			wantAllWithin(t.Context(), t, groups[1], keys[4+i:5+i], "old", 2*c.want+time.Second/10)
		}
	})
}

func TestStaleValueIsServedBeforeShortDeadline(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes := s.start(2)
		groups, keys := nodetest.Group(t, nodes, "scores", o.config(false)), ownedBy(nodes[0], "scores", 3)
		o.begin(t, groups[0], keys[:2], originTakes(time.Second))
		for i, g := range groups {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if v, err := g.Get(ctx, keys[i]); err != nil || v.String() != "old" || ctx.Err() != nil {
				t.Errorf("member %d: %q, %v", i, v, err)
			}
			cancel()
		}
		// Without a stale value, the deadline ends only its own caller's wait.
		var joined sync.WaitGroup
		defer joined.Wait()
		joined.Go(func() { time.Sleep(time.Millisecond); wantGet(t, groups[1], keys[2], "new") })
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := groups[1].Get(ctx, keys[2]); err != context.DeadlineExceeded { // and no OriginError
			t.Error(err)
		}
	})
}

// Clients with a timeout of their own just disconnect.
func TestCallersCancelingEarlyGetStaleOnceLoadIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o outage
		cfg, keys := o.config(false), testKeys(3)
		cfg.MaxLoads = 1
		g := single(t, cfg)
		o.begin(t, g, keys, originHangs)
		for i := range 12 {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(softTimeout/4, cancel)
			if _, err := g.Get(ctx, keys[i%3]); i == 0 && !errors.Is(err, context.Canceled) || i >= 6 && err != nil {
				t.Errorf("Get %d: %v", i, err)
			}
		}
	})
}

func TestStaleValueIsNotServedIfFreshnessIsRequired(t *testing.T) {
	for name, prepare := range map[string]func(cfg *node.GroupConfig){
		"within OriginLag": func(cfg *node.GroupConfig) { cfg.OriginLag = time.Second },
		"must revalidate": func(cfg *node.GroupConfig) {
			load := cfg.Load
			cfg.Load = func(ctx context.Context, key string) (v node.Value, err error) {
				if v, err = load(ctx, key); err == nil {
					node.SetStale(ctx, node.Stale{})
				}
				return v, err
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var o outage
			cfg := o.config(false)
			prepare(&cfg)
			g := single(t, cfg)
			mustRemove(t, g, "k")
			o.begin(t, g, []string{"k"}, originHangs)
			if v, err := g.Get(t.Context(), "k"); err == nil {
				t.Errorf("%s: %q", name, v)
			}
		})
	}
}

func TestStaleKeyReloadsOncePerSecondInOutage(t *testing.T) {
	for name, c := range map[string]struct {
		trouble
		many bool
	}{
		"fails": {originFails, false}, "fails many": {originFails, true}, "panics": {func(context.Context) error { panic("down") }, false},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			var o outage
			groups, keys := nodetest.Group(t, s.start(2), "scores", o.config(c.many)), testKeys(6)
			o.begin(t, groups[0], keys, c.trouble)
			for i := range 50 {
				var callers sync.WaitGroup
				callers.Go(func() { wantAllWithin(t.Context(), t, groups[i%2], keys, "old", 50*time.Millisecond) })
				callers.Go(func() { wantWithin(t, groups[i%2], keys[i%6], "old", 0) })
				callers.Wait()
				time.Sleep(50 * time.Millisecond)
			}
			if n := o.loads.Load(); n != 3*6 || groups[0].Stats().OriginErrors+groups[1].Stats().OriginErrors == 0 {
				t.Errorf("%s: %d loads of 6 keys in 2.5 s, or no error was counted", name, n)
			}
			o.set(originIsUp)
			time.Sleep(time.Second)
			wantAllWithin(t.Context(), t, groups[0], keys, "new", 50*time.Millisecond)
		})
	}
}

func TestOnlyTheFirstGetWaitsForAnOriginThatHangs(t *testing.T) {
	deaf := func(context.Context) error { time.Sleep(10 * time.Second); return errors.New("late") }
	for _, f := range []trouble{originHangs, deaf} {
		synctest.Test(t, func(t *testing.T) {
			var o outage
			g := single(t, o.config(false))
			o.begin(t, g, []string{"k"}, f)
			wantWithin(t, g, "k", "old", softTimeout)
			for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(70 * time.Millisecond) {
				wantWithin(t, g, "k", "old", 0)
			}
			if o.loads.Load() != 3 {
				t.Errorf("%d loads, want one for each LoadTimeout and pause", o.loads.Load())
			}
			time.Sleep(10 * time.Second)
		})
	}
}

func TestALargeGetManyWaitsForOneSoftTimeout(t *testing.T) {
	for _, many := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			var o outage
			cfg, nodes := o.config(many), s.start(2)
			cfg.MaxLoads, cfg.MaxLoadKeys = 2, 5
			groups, keys := nodetest.Group(t, nodes, "scores", cfg), testKeys(200)
			o.begin(t, groups[0], keys, originHangs)
			wantAllWithin(t.Context(), t, groups[0], keys[:100], "old", softTimeout+50*time.Millisecond)

			// Keys without a value come first, and take all the time.
			cold := slices.Concat(ownedBy(nodes[0], "scores", 400)[390:], ownedBy(nodes[1], "scores", 400)[390:])
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if values, err := groups[0].GetMany(ctx, append(cold, keys[100:]...)); len(values) != 100 || err == nil {
				t.Errorf("LoadMany %v: %d of 100 stale values beside cold keys, %.100v", many, len(values), err)
			}
		})
	}
}

func TestAClientGetsStaleValuesAfterOneSoftTimeout(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes := s.start(2)
		groups, keys := nodetest.Group(t, nodes, "scores", o.config(false)), ownedBy(nodes[0], "scores", 600)
		o.begin(t, groups[0], keys, originHangs)
		mustGet(t, groups[1], keys[0], "old") // else it would ask for a few keys first, to learn their size
		for i, n := range nodes {
			c, began := s.client(node.ClientConfig{Server: n.Self().HTTPAddr}), time.Now()
			values, err := c.GetMany(t.Context(), "scores", keys[300*i:300*i+300])
			if len(values) != 300 || time.Since(began) > softTimeout+100*time.Millisecond {
				t.Errorf("member %d: %d values after %v, %.100v", i, len(values), time.Since(began), err)
			}
		}
	})
}

func TestSlowLoadsOfStaleKeysDoNotTakeEachOthersSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o outage
		cfg, keys := o.config(false), testKeys(3)
		cfg.MaxLoads, cfg.LoadTimeout = 1, time.Minute
		g := single(t, cfg)
		o.begin(t, g, keys, originTakes(time.Second))
		for _, key := range keys {
			wantWithin(t, g, key, "old", softTimeout)
		}
		time.Sleep(3 * time.Second)
		wantAllWithin(t.Context(), t, g, keys, "new", 0)
	})
}

func TestStaleValueIsServedIfLoadIsShed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o outage
		cfg, keys := o.config(false), testKeys(40)
		cfg.MaxLoads = 1
		g := single(t, cfg)
		o.begin(t, g, keys, originHangs)
		var callers sync.WaitGroup
		began := time.Now()
		for _, key := range keys {
			callers.Go(func() { wantGet(t, g, key, "old") })
		}
		callers.Wait()
		if err := g.Close(); err != nil || time.Since(began) > softTimeout {
			t.Errorf("the Gets and Close took %v: %v", time.Since(began), err)
		}
	})
}

func TestANestedGetGetsAStaleValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes, keys := s.start(2), testKeys(6)
		inner := nodetest.Group(t, nodes, "scores", o.config(true))
		outer := nodetest.Group(t, nodes, "pages", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			return inner[0].Get(ctx, key)
		}})
		o.begin(t, inner[0], keys, originHangs)
		var batch sync.WaitGroup
		defer batch.Wait()
		batch.Go(func() { wantAllWithin(t.Context(), t, inner[1], keys, "old", time.Second) })
		time.Sleep(10 * time.Millisecond)
		wantAllWithin(t.Context(), t, outer[0], keys, "old", softTimeout+50*time.Millisecond)
	})
}

func TestStaleReplicaCoversUnresponsiveOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes, stoppers := s.startStoppable(3)
		cfg, key := o.config(false), ownedInOrder(nodes, "scores")
		cfg.Replicas, cfg.LoadTimeout = 2, 10*time.Second
		groups := nodetest.Group(t, nodes, "scores", cfg)
		o.begin(t, groups[0], []string{key}, originHangs)
		stoppers[0].stop()
		for _, g := range groups[1:] {
			wantAllWithin(t.Context(), t, g, []string{key}, "old", 2*time.Second)
			time.Sleep(softTimeout)
			wantWithin(t, g, key, "old", 0)
		}
	})
}

func TestStaleValueIsDroppedByWriteDuringWait(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		nodes, ctx := s.start(2), t.Context()
		groups, keys := nodetest.Group(t, nodes, "scores", o.config(false)), ownedBy(nodes[0], "scores", 4)
		o.begin(t, groups[0], keys, originHangs)
		for i, write := range []func(key string) error{
			func(key string) error { return groups[1].Set(ctx, key, node.Value{Data: []byte("set")}) },
			func(key string) error { return groups[1].Remove(ctx, key) },
			func(key string) error { return groups[1].RemovePrefix(ctx, key) },
			func(string) error { return groups[1].Purge(ctx) },
		} {
			var callers sync.WaitGroup
			for _, g := range groups {
				callers.Go(func() {
					if v, err := g.Get(ctx, keys[i]); i == 0 && v.String() != "set" || i > 0 && err == nil {
						t.Errorf("write %d: %q, %v", i, v, err)
					}
				})
			}
			time.Sleep(softTimeout / 3)
			if err := write(keys[i]); err != nil {
				t.Error(err)
			}
			callers.Wait()
		}
	})
}

func TestStaleValueIsNotServedAfterOriginAnswers(t *testing.T) {
	for name, answer := range map[string]trouble{
		"not found": func(context.Context) error { return node.ErrNotFound },
		"refused":   func(ctx context.Context) error { node.SetStale(ctx, node.Stale{}); return errors.New("forbidden") },
	} {
		synctest.Test(t, func(t *testing.T) {
			var o outage
			g := single(t, o.config(false))
			o.begin(t, g, []string{"k"}, answer)
			for i := range 3 {
				if v, err := g.Get(t.Context(), "k"); err == nil {
					t.Errorf("%s: Get %d returned %q", name, i, v)
				}
				o.set(func(ctx context.Context) error { time.Sleep(time.Second); return answer(ctx) })
			}
		})
	}
}

// Each key has one writer, which raises its number at the origin and then writes it.
func TestStaleIfErrorNeverServesRemovedValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o outage
		var rows, written [40]atomic.Int64
		valueOf := func(k int) node.Value {
			return node.Value{Data: fmt.Appendf(nil, "%d %s", rows[k].Load(), strings.Repeat(".", 2000)), TTL: 100 * time.Millisecond}
		}
		nodes, cfg, keys := s.start(3), o.config(false), testKeys(len(rows))
		cfg.MaxBytes, cfg.Replicas, cfg.MaxLoads = 48<<10, 2, 4
		cfg.Load = func(ctx context.Context, key string) (node.Value, error) {
			return valueOf(slices.Index(keys, key)), (*o.trouble.Load())(ctx)
		}
		o.set(originIsUp)
		groups := nodetest.Group(t, nodes, "scores", cfg)
		s.delayRequestsTo(nodes[0], 10*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var callers sync.WaitGroup
		for c := range 12 {
			callers.Go(func() {
				for i := c * 7; sleep(ctx, 20*time.Millisecond) == nil; i++ {
					k, n := i%(len(keys)-1), int64(0)
					least := written[k].Load()
					call, cancel := context.WithTimeout(ctx, time.Duration(1+c)*50*time.Millisecond)
					v, err := groups[c%3].Get(call, keys[k])
					if values, _ := groups[i%3].GetMany(call, keys[k:k+2]); values[keys[k]].Data != nil && i%2 == 0 {
						v, err = values[keys[k]], nil
					}
					if _, _ = fmt.Sscan(v.String(), &n); err == nil && n < least {
						t.Errorf("%s is %d after the write of %d", keys[k], n, least)
					}
					cancel()
				}
			})
		}
		for i := 0; sleep(ctx, 100*time.Millisecond) == nil; i++ {
			o.set([]trouble{originIsUp, originFails, originHangs, originTakes(time.Second / 2)}[i/10%4])
			g, k := groups[i%3], i*11%len(keys)
			n := rows[k].Add(1)
			var err error
			switch i % 5 {
			case 0:
				err = g.Set(ctx, keys[k], valueOf(k))
			case 1:
				err = g.RemovePrefix(ctx, keys[k])
			default:
				err = g.Remove(ctx, keys[k])
			}
			if err == nil {
				written[k].Store(n)
			}
		}
		callers.Wait()
		if stats := groups[1].Stats(); stats.Gets[node.SourceStale] == 0 || stats.Evictions == 0 {
			t.Errorf("%d stale values, and %d evictions", stats.Gets[node.SourceStale], stats.Evictions)
		}
	})
}

// The owner refuses or fails the Gets, or answers without knowing whether its value is current.
func TestSoftTimeoutDoesNotBeginAnewAtTheNextOwner(t *testing.T) {
	for name, end := range map[string]func(*node.Node) error{
		"leaves": func(n *node.Node) error { return n.Leave(context.Background()) },
		"closes": (*node.Node).Close,
	} {
		for _, batch := range []bool{false, true} {
			simulate(t, func(t *testing.T, s simulation) {
				var o outage
				nodes, cfg := s.start(3), o.config(false)
				cfg.Replicas, cfg.SoftTimeout, cfg.LoadTimeout = 2, 3*time.Second, 20*time.Second
				groups, keys := nodetest.Group(t, nodes, "scores", cfg), []string{ownedInOrder(nodes, "scores")}
				o.begin(t, groups[0], keys, originHangs)
				var callers sync.WaitGroup
				defer callers.Wait()
				for range 5 {
					callers.Go(func() {
						began := time.Now()
						if batch {
							wantAllWithin(t.Context(), t, groups[2], keys, "old", time.Minute)
						} else {
							wantGet(t, groups[2], keys[0], "old")
						}
						if took := time.Since(began); took > cfg.SoftTimeout+softTimeout {
							t.Errorf("the owner %s, GetMany %v: it took %v", name, batch, took)
						}
					})
					time.Sleep(400 * time.Millisecond)
				}
				if err := end(nodes[0]); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

func TestStaleIfErrorSkipsRefusedOrReplacedValue(t *testing.T) {
	for name, answer := range map[string]trouble{
		"refused":   func(ctx context.Context) error { node.SetStale(ctx, node.Stale{}); return errors.New("forbidden") },
		"too large": func(context.Context) error { return node.ErrTooLarge },
	} {
		for _, many := range []bool{false, true} {
			simulate(t, func(t *testing.T, s simulation) {
				var o outage
				nodes, cfg := s.start(3), o.config(many)
				cfg.Replicas = 2
				groups, keys := nodetest.Group(t, nodes, "scores", cfg), ownedBy(nodes[0], "scores", 3)
				o.begin(t, groups[0], keys, answer)
				for i, g := range groups {
					if values, _ := g.GetMany(t.Context(), keys); len(values) > 0 {
						t.Errorf("%s, LoadMany %v: member %d returned %v", name, many, i, values)
					}
					if o.set(originFails); i == 1 { // a replica owns the keys now
						nodes[0].Close()
					}
					time.Sleep(3 * time.Second)
				}
			})
		}
	}
}
