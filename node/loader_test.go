package node_test

import (
	"context"
	"errors"
	"math"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestALoaderMayGetOtherKeysOfItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *node.Group
		var running, most atomic.Int64
		g = single(t, node.GroupConfig{MaxLoads: 2, Load: func(ctx context.Context, key string) (node.Value, error) {
			if shorter := key[1:]; shorter != "" {
				var parts sync.WaitGroup
				for _, part := range []string{shorter, key[:1]} {
					parts.Go(func() { wantGetIn(ctx, t, g, part) })
				}
				parts.Wait()
				if found, err := g.GetMany(ctx, []string{shorter, key[:1]}); err != nil || len(found) != 2 {
					t.Errorf("found %d of 2: %v", len(found), err)
				}
			}
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Millisecond)
		}})
		var all sync.WaitGroup
		for i := range 9 {
			all.Go(func() { wantGetIn(t.Context(), t, g, strconv.Itoa(i)+"abcd") })
		}
		all.Wait()
		if most.Load() > 2 {
			t.Errorf("%d loads ran at once, want 2 at most", most.Load())
		}
	})
}

// Each node can run only one load, and both wait for a load on the other node.
func TestLoadersMayGetKeysFromEachOthersNodes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		var groups []*node.Group
		var both sync.WaitGroup
		both.Add(len(nodes))
		for i := range nodes {
			load := func(ctx context.Context, key string) (node.Value, error) {
				if inner, ok := strings.CutPrefix(key, "outer "); ok {
					both.Done()
					both.Wait()
					wantGetIn(ctx, t, groups[i], inner)
				}
				return node.Value{Data: []byte(key)}, nil
			}
			groups = append(groups, nodetest.Group(t, nodes[i:i+1], "scores", node.GroupConfig{MaxLoads: 1, Load: load})...)
		}
		var all sync.WaitGroup
		for i, g := range groups {
			inner := ownedBy(nodes[1-i], "scores", 100)
			for _, key := range inner {
				if outer := "outer " + key; nodes[i].Owners("scores", outer, 1)[0].Name == nodes[i].Self().Name {
					all.Go(func() { wantGetIn(t.Context(), t, g, outer) })
					break
				}
			}
		}
		all.Wait()
	})
}

func wantGetIn(ctx context.Context, t testing.TB, g *node.Group, key string) {
	t.Helper()
	if v, err := g.Get(ctx, key); err != nil || v.String() != key {
		t.Errorf("Get(%q) = %q, %v", key, v, err)
	}
}

func TestCallersOfOneKeyShareOneLoadAndLeaveAtTheirOwnDeadlines(t *testing.T) {
	const callers = 1000
	boom := errors.New("boom")
	for name, answer := range map[string]func(context.Context, string) (node.Value, error){
		"a load that takes 2 s": func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{}, sleep(ctx, 2*time.Second)
		},
		"a load that fails after 2 s": func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{}, errors.Join(sleep(ctx, 2*time.Second), boom)
		},
		"a load that panics after 2 s": func(ctx context.Context, _ string) (node.Value, error) {
			time.Sleep(2 * time.Second)
			panic(boom)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &origin{answer: answer}
				g := single(t, node.GroupConfig{Load: o.load})
				var all sync.WaitGroup
				for i := range callers {
					deadline := time.Duration(i+1)*4*time.Millisecond + time.Microsecond
					all.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), deadline)
						defer cancel()
						started := time.Now()
						_, err := g.Get(ctx, "Tom")
						if took := time.Since(started); took > min(deadline, 2*time.Second) {
							t.Errorf("a caller with %v was held for %v", deadline, took)
						}
						if early := deadline < 2*time.Second; early != errors.Is(err, context.DeadlineExceeded) {
							t.Errorf("a caller with %v got %v", deadline, err)
						}
					})
				}
				all.Wait()
				if n := o.calls.Load(); n != 1 {
					t.Errorf("%d loads, want 1", n)
				}
			})
		})
	}
}

func TestALoaderThatPanicsOrGoexitsIsAnErrorAndTheKeyLivesOn(t *testing.T) {
	for name, fail := range map[string]func(){
		"panic":     func() { panic("boom") },
		"Goexit":    runtime.Goexit,
		"nil panic": func() { panic(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			o := &origin{}
			o.answer = func(context.Context, string) (node.Value, error) {
				if o.calls.Load() == 1 {
					fail()
				}
				return node.Value{Data: []byte("630")}, nil
			}
			g := single(t, node.GroupConfig{Load: o.load})
			var failed *node.OriginError
			if _, err := g.Get(t.Context(), "Tom"); !errors.As(err, &failed) {
				t.Errorf("got %v, want an OriginError", err)
			}
			mustGet(t, g, "Tom", "630")
			if s := g.Stats(); s.OriginErrors != 1 || s.OriginLoads != 2 {
				t.Errorf("counted %d errors of %d loads, want 1 of 2", s.OriginErrors, s.OriginLoads)
			}
		})
	}
}

func TestALoaderThatIgnoresItsContextHoldsNobodyBeyondLoadTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		o := &origin{}
		o.answer = func(context.Context, string) (node.Value, error) {
			if o.calls.Load() == 1 {
				<-stuck
			}
			return node.Value{Data: []byte("630")}, nil
		}
		g := single(t, node.GroupConfig{Load: o.load, LoadTimeout: time.Second})
		started := time.Now()
		_, err := g.Get(t.Context(), "Tom")
		var failed *node.OriginError
		if !errors.As(err, &failed) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want an OriginError for the deadline", err)
		}
		if took := time.Since(started); took < time.Second || took > time.Second+10*time.Millisecond {
			t.Errorf("took %v, want 1s", took)
		}
		mustGet(t, g, "Tom", "630")
		close(stuck)
	})
}

func TestTooManyLoadsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, most atomic.Int64
		g := single(t, node.GroupConfig{MaxLoads: 2, Load: func(ctx context.Context, key string) (node.Value, error) {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			return node.Value{}, sleep(ctx, time.Millisecond)
		}})
		var all sync.WaitGroup
		var refused atomic.Int64
		for i := range 30 {
			all.Go(func() {
				if _, err := g.Get(t.Context(), strconv.Itoa(i)); errors.Is(err, node.ErrOverloaded) {
					refused.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if most.Load() != 2 || refused.Load() != 8 {
			t.Errorf("%d loads at once and %d of 30 refused, want 2 and 8: 20 may wait", most.Load(), refused.Load())
		}
	})
}

func TestAValueThatIsRefusedIsNotReturned(t *testing.T) {
	g := single(t, node.GroupConfig{MaxValueBytes: 2, Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: []byte("long")}, nil
	}})
	if v, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrTooLarge) || v.Data != nil {
		t.Errorf("got %q, %v", v, err)
	}
}

type angry struct{}

func (angry) String() string { panic("no") }

func TestAPanicValueThatPanicsIsAPanicLikeOthers(t *testing.T) {
	g := single(t, node.GroupConfig{Load: func(context.Context, string) (node.Value, error) { panic(angry{}) }})
	var failed *node.OriginError
	if _, err := g.Get(t.Context(), "Tom"); !errors.As(err, &failed) {
		t.Errorf("got %v, want an OriginError", err)
	}
}

func TestALoadWhoseTurnDoesNotComeIsOverloadOnEveryNode(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		began, release := make(chan struct{}, 1), make(chan struct{})
		defer close(release)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{
			MaxLoads: 1, LoadTimeout: time.Second, HotTTL: -1,
			Load: func(context.Context, string) (node.Value, error) {
				began <- struct{}{}
				<-release
				return node.Value{}, nil
			},
		})
		keys := ownedBy(nodes[2], "scores", 8)
		go groups[2].Get(t.Context(), keys[0])
		<-began
		for i, g := range groups {
			_, err := g.Get(t.Context(), keys[1+i])
			var origin *node.OriginError
			if !errors.Is(err, node.ErrOverloaded) || errors.As(err, &origin) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("node %d: %v, want ErrOverloaded alone", i, err)
			}
			if _, err := g.GetMany(t.Context(), keys[3:]); !errors.Is(err, node.ErrOverloaded) || errors.As(err, &origin) {
				t.Errorf("node %d: many keys: %v, want ErrOverloaded alone", i, err)
			}
		}
	})
}

// The first caller gives up while its load runs.
func TestALoaderFindsTheValuesOfTheGetThatBeganIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			<-release
			name, _ := ctx.Value(traceKey{}).(string)
			return node.Value{Data: []byte(name)}, ctx.Err()
		}})
		first, leave := context.WithCancel(traced(t.Context(), "first"))
		go func() {
			if _, err := g.Get(first, "k"); !errors.Is(err, context.Canceled) {
				t.Errorf("the first one's error: %v, want that it left", err)
			}
		}()
		synctest.Wait()
		go func() {
			if v, err := g.Get(traced(t.Context(), "second"), "k"); err != nil || v.String() != "first" {
				t.Errorf("%q, %v; want the values of who began the load, which goes on", v, err)
			}
		}()
		synctest.Wait()
		leave()
		synctest.Wait()
		close(release)
		synctest.Wait()
	})
}

func TestALoadIsPartOfTheTraceOfAGetOnAnotherNode(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(3, tracing)
			o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
				name, _ := ctx.Value(traceKey{}).(string)
				return node.Value{Data: []byte(name)}, nil
			}}
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, Replicas: replicas})
			keys := testKeys(60)
			for _, key := range keys[:30] {
				if v, err := groups[0].Get(traced(t.Context(), "trace-"+key), key); err != nil || v.String() != "trace-"+key {
					t.Errorf("the load of %q was part of %q, %v", key, v, err)
				}
			}
			found, err := groups[0].GetMany(traced(t.Context(), "many"), keys[30:])
			if err != nil {
				t.Error(err)
			}
			for _, key := range keys[30:] {
				if found[key].String() != "many" {
					t.Errorf("the load of %q, among many, was part of %q", key, found[key])
				}
			}
			for key, want := range map[string]string{"untraced": "", "last": "last"} {
				if v, err := groups[0].Get(traced(t.Context(), want), key); err != nil || v.String() != want {
					t.Errorf("the load of %q was part of %q, %v", key, v, err)
				}
			}
		})
	}
}

type traceKey struct{}

func traced(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, traceKey{}, name)
}

// tracing configures a node for traces. The trace of a context is its value for traceKey.
func tracing(_ int, cfg *node.Config) {
	cfg.RequestContext = func(r *http.Request) context.Context { return traced(r.Context(), r.Header.Get("Traceparent")) }
	cfg.TraceParent = func(ctx context.Context) string {
		name, _ := ctx.Value(traceKey{}).(string)
		return name
	}
}

// moreThanAnyBudget is a length that only the oldest load can reserve.
const moreThanAnyBudget = math.MaxInt32

func TestLoadsThatReserveMemoryTakeTurnsUntilTheirTimeIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{LoadTimeout: 10 * time.Second, Load: func(ctx context.Context, key string) (node.Value, error) {
			if err := node.Reserve(ctx, moreThanAnyBudget); err != nil {
				return node.Value{}, err
			}
			return node.Value{Data: []byte(key)}, sleep(ctx, 2*time.Second)
		}})
		var all sync.WaitGroup
		var served, refused atomic.Int64
		for i := range 6 {
			all.Go(func() {
				if _, err := g.Get(t.Context(), strconv.Itoa(i)); err == nil {
					served.Add(1)
				} else if errors.Is(err, node.ErrOverloaded) {
					refused.Add(1)
				}
			})
		}
		if all.Wait(); served.Load() != 4 || refused.Load() != 2 {
			t.Errorf("%d were served and %d refused, want 4 and 2", served.Load(), refused.Load())
		}
	})
}

func TestALoaderThatGetsAKeyLeavesItsMemoryToThatLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *node.Group
		g = single(t, node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			if err := node.Reserve(ctx, moreThanAnyBudget); err != nil || key == "inner" {
				return node.Value{}, err
			}
			return g.Get(ctx, "inner")
		}})
		if _, err := g.Get(t.Context(), "outer"); err != nil {
			t.Error(err)
		}
	})
}
