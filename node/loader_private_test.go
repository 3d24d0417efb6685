package node_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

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
			synctest.Wait()
			wg.Go(func() {
				values, err := g.GetMany(t.Context(), keys)
				for _, key := range keys {
					note(values[key], err)
				}
			})
			synctest.Wait()
		}
	}
	wg.Wait()
	return callers
}

func TestAPrivateValueReachesOneCaller(t *testing.T) {
	for name, edit := range map[string]func(int, *node.Config){
		"lending":      func(int, *node.Config) {},
		"broadcasting": broadcasting,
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
					endWarming()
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
					if took := time.Since(began); took > 7*sessionLoadTime {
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

func TestAValueThatIsOnlyNotKeptIsShared(t *testing.T) {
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
