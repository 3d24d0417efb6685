package integration_test

import (
	"context"
	"errors"
	"fmt"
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

func TestCallersShareLoadAndKeepOwnDeadlines(t *testing.T) {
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

func TestLoaderPanicOrGoexitFailsOnlyThatLoad(t *testing.T) {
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
			if _, err := g.Get(context.Background(), "Tom"); !errors.As(err, &failed) {
				t.Errorf("got %v, want an OriginError", err)
			}
			mustGet(t, g, "Tom", "630")
			if s := g.Stats(); s.OriginErrors != 1 || s.OriginLoads != 2 {
				t.Errorf("counted %d errors of %d loads, want 1 of 2", s.OriginErrors, s.OriginLoads)
			}
		})
	}
}

func TestLoadTimeoutBoundsLoaderIgnoringContext(t *testing.T) {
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
		_, err := g.Get(context.Background(), "Tom") // even a caller that cannot give up returns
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

func TestOversizedLoadedValueIsNotReturned(t *testing.T) {
	g := single(t, node.GroupConfig{MaxValueBytes: 2, Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: []byte("long")}, nil
	}})
	if v, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrTooLarge) || v.Data != nil {
		t.Errorf("got %q, %v", v, err)
	}
}

type angry struct{}

func (angry) String() string { panic("no") }

func TestPanickingPanicValueIsRecovered(t *testing.T) {
	g := single(t, node.GroupConfig{Load: func(context.Context, string) (node.Value, error) { panic(angry{}) }})
	var failed *node.OriginError
	if _, err := g.Get(t.Context(), "Tom"); !errors.As(err, &failed) {
		t.Errorf("got %v, want an OriginError", err)
	}
}

func TestLoadQueueTimeoutIsOverloadOnEveryNode(t *testing.T) {
	for i := range 3 { // each in a new cluster, because a load that hangs for long loses its slot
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
			_, err := groups[i].Get(t.Context(), keys[1])
			var origin *node.OriginError
			if !errors.Is(err, node.ErrOverloaded) || errors.As(err, &origin) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("node %d: %v, want ErrOverloaded alone", i, err)
			}
			if _, err := groups[i].GetMany(t.Context(), keys[3:]); !errors.Is(err, node.ErrOverloaded) || errors.As(err, &origin) {
				t.Errorf("node %d: many keys: %v, want ErrOverloaded alone", i, err)
			}
		})
	}
}

// The first caller gives up while its load runs.
func TestALoadStaysInTheTraceOfItsFirstCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var cfg node.Config
		tracing(0, &cfg)
		g := newGroup(t, newNode(t, cfg), "scores", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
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
				t.Errorf("%q, %v; want the trace of who began the load, which goes on", v, err)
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

func TestMemoryReservationsQueueUntilNearDeadline(t *testing.T) {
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

func TestNestedGetReusesLoadersMemory(t *testing.T) {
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

func TestAHintReachesTheLoaderButNotItsGets(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		inner := nodetest.Group(t, nodes, "inner", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: fmt.Append(nil, node.Hint(ctx)), TTL: -1}, nil
		}})[0]
		outer := nodetest.Group(t, nodes, "outer", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			text := fmt.Append(nil, node.Hint(ctx))
			for _, n := range nodes {
				for _, ctx := range []context.Context{ctx, node.WithHint(ctx, 2)} {
					v, err := inner.Get(ctx, ownedBy(n, "inner", 1)[0])
					if err != nil {
						return v, err
					}
					text = append(text, v.Data...)
				}
			}
			return node.Value{Data: text}, nil
		}})[0]
		for _, n := range nodes {
			keys := ownedBy(n, "outer", 2)
			if v, err := outer.Get(node.WithHint(t.Context(), 7), keys[0]); string(v.Data) != "70202" {
				t.Errorf("the loaders got the hints %q, and the Get %v; want 70202", v.Data, err)
			}
			mustGet(t, outer, keys[1], "00202")
		}
	})
}

const sessionLoadTime = 200 * time.Millisecond

// sessions is an origin that returns another value each time.
type sessions struct {
	private bool

	mu                    sync.Mutex // guards following
	issued, running, peak int
}

func (s *sessions) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	s.mu.Lock()
	s.running++
	s.peak = max(s.peak, s.running)
	s.mu.Unlock()
	time.Sleep(sessionLoadTime)
	ttl := time.Duration(-1)
	if s.private {
		node.SetPrivate(ctx)
		ttl = time.Hour // it must have no effect
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	values := make(map[string]node.Value)
	for _, key := range keys {
		s.issued++
		values[key] = node.Value{Data: []byte(strconv.Itoa(s.issued)), TTL: ttl}
	}
	return values, nil
}

func (s *sessions) load(ctx context.Context, key string) (node.Value, error) {
	values, err := s.loadMany(ctx, []string{key})
	return values[key], err
}

// getConcurrently has each group get the keys several times at once, with Get and with GetMany. It
// returns how many callers got each value.
func getConcurrently(t *testing.T, groups []*node.Group, keys []string, times int) map[string]int {
	t.Helper()
	var mu sync.Mutex // guards callers
	callers := make(map[string]int)
	note := func(v node.Value, err error) {
		if err != nil || v.Data == nil {
			t.Errorf("got %q, %v", v.Data, err)
		}
		mu.Lock()
		defer mu.Unlock()
		callers[v.String()]++
	}
	var wg sync.WaitGroup
	for range times {
		for _, g := range groups {
			wg.Go(func() { note(g.Get(t.Context(), keys[0])) })
			settle()
			wg.Go(func() {
				values, err := g.GetMany(t.Context(), keys)
				for _, key := range keys {
					note(values[key], err)
				}
			})
			settle()
		}
	}
	wg.Wait()
	return callers
}

func TestAPrivateValueReachesOneCaller(t *testing.T) {
	for name, edit := range map[string]func(int, *node.Config){
		"lending":     func(int, *node.Config) {},
		"static list": withStaticList,
	} {
		for _, batches := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, LoadMany %t", name, batches), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					nodes, o := s.start(3, edit), &sessions{private: true}
					cfg := node.GroupConfig{Load: o.load}
					if batches {
						cfg.LoadMany = o.loadMany
					}
					groups := nodetest.Group(t, nodes, "sessions", cfg)
					keys := ownedBy(nodes[0], "sessions", 2)
					began := time.Now()
					callers := getConcurrently(t, groups, keys, 4)
					for value, n := range callers {
						if n > 1 {
							t.Errorf("%d callers got the value %s", n, value)
						}
					}
					if o.issued != len(callers) {
						t.Errorf("the origin issued %d values for %d callers", o.issued, len(callers))
					}
					if took := time.Since(began); took > 7*sessionLoadTime+moment {
						t.Errorf("the Gets took %v, so their loads did not run in parallel", took)
					}
					if n := held(groups); n > 0 {
						t.Errorf("the members hold %d values", n)
					}
				})
			})
		}
	}
}

func TestPrivateLoadsStayWithinMaxLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &sessions{private: true}
		g := single(t, node.GroupConfig{Load: o.load, MaxLoads: 3})
		callers := getConcurrently(t, []*node.Group{g}, []string{"k"}, 5)
		if len(callers) != 10 || o.peak != 3 {
			t.Errorf("%d values, and %d loads at once; want 10 and 3", len(callers), o.peak)
		}
	})
}

func TestUncachedValueIsStillShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &sessions{}
		g := single(t, node.GroupConfig{Load: o.load})
		callers := getConcurrently(t, []*node.Group{g}, []string{"k"}, 5)
		if callers["1"] != 10 {
			t.Errorf("the callers of each value are %v, want 10 of the first", callers)
		}
	})
}

func TestAPrivateValueIsNotKeptForPrevious(t *testing.T) {
	g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
		previous, _ := node.Previous(ctx)
		node.KeepForPrevious(ctx)
		node.SetPrivate(ctx)
		return node.Value{Data: append(previous.Data, 'x')}, nil
	}})
	mustGet(t, g, "k", "x")
	mustGet(t, g, "k", "x")
}
