package integration_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func TestLoaderSetsStaleWindow(t *testing.T) {
	groups := node.Stale{WhileRefreshed: -1}
	for name, c := range map[string]struct {
		stale    *node.Stale
		stillOne time.Duration // the last moment after the TTL at which the value is served
	}{
		"as the group says":   {nil, time.Hour - 1},
		"the same, in words":  {&groups, time.Hour - 1},
		"never":               {&node.Stale{}, -1},
		"for a shorter time":  {&node.Stale{WhileRefreshed: time.Minute}, time.Minute - 1},
		"for a longer time":   {&node.Stale{WhileRefreshed: 2 * time.Hour}, 2*time.Hour - 1},
		"not before an error": {&node.Stale{IfError: time.Minute}, -1},
	} {
		for _, after := range []time.Duration{c.stillOne, c.stillOne + 1} {
			synctest.Test(t, func(t *testing.T) {
				loads := 0
				g := single(t, node.GroupConfig{StaleFor: time.Hour, Load: func(ctx context.Context, _ string) (node.Value, error) {
					if c.stale != nil {
						node.SetStale(ctx, *c.stale)
					}
					loads++
					return node.Value{Data: fmt.Append(nil, loads), TTL: time.Minute}, nil
				}})
				_, _ = g.Get(t.Context(), "k")
				time.Sleep(time.Minute + after)
				want := "1"
				if after > c.stillOne {
					want = "2"
				}
				if v, err := g.Get(t.Context(), "k"); err != nil || string(v.Data) != want {
					t.Errorf("stale %s: %v after the TTL: %s, %v; want %s", name, after, v.Data, err, want)
				}
			})
		}
	}
}

func TestAnExpiredValueReplacesAnErrorIfItsLoaderAllowsIt(t *testing.T) {
	failed := errors.New("no origin")
	for name, c := range map[string]struct {
		after    time.Duration // after the TTL
		hangs    bool          // the Loader returns when its context ends
		tooLarge bool          // the new value is
		refuses  bool          // the Loader has an answer: not even an old value may be served
		removed  bool
		want     string
	}{
		"soon":             {after: time.Second, want: "old"},
		"at the end":       {after: time.Hour - 1, want: "old"},
		"too late":         {after: time.Hour},
		"after a time-out": {after: time.Second, hangs: true, want: "old"},
		"too large now":    {after: time.Second, tooLarge: true},
		"refused":          {after: time.Second, refuses: true},
		"after a removal":  {after: time.Second, removed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var loads atomic.Int64 // a load goes on after a Get has returned a stand-in
			g := single(t, node.GroupConfig{MaxValueBytes: 4, Load: func(ctx context.Context, _ string) (node.Value, error) {
				if loads.Add(1) == 1 {
					node.SetStale(ctx, node.Stale{IfError: time.Hour})
					return node.Value{Data: []byte("old"), TTL: time.Minute}, nil
				}
				if c.refuses {
					node.SetStale(ctx, node.Stale{})
				}
				if c.hangs {
					<-ctx.Done()
				}
				if c.tooLarge {
					node.SetStale(ctx, node.Stale{IfError: time.Hour})
					return node.Value{Data: make([]byte, 5)}, nil
				}
				return node.Value{}, failed
			}})
			_, _ = g.Get(t.Context(), "k")
			time.Sleep(time.Minute + c.after)
			if c.removed {
				mustRemove(t, g, "k")
			}
			v, err := g.Get(t.Context(), "k")
			if string(v.Data) != c.want || (err != nil) != (c.want == "") || loads.Load() != 2 {
				t.Errorf("%s: %q, %v after %d loads; want %q after 2", name, v.Data, err, loads.Load(), c.want)
			}
		})
	}
}

// A Get may join a refresh that began while the value was still served.
func TestAnExpiredValueReplacesTheErrorOfARefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var loads atomic.Int64
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			if loads.Add(1) == 1 {
				node.SetStale(ctx, node.Stale{WhileRefreshed: 10 * time.Second, IfError: time.Hour})
				return node.Value{Data: []byte("old"), TTL: time.Minute}, nil
			}
			time.Sleep(8 * time.Second)
			return node.Value{}, errors.New("no origin")
		}})
		for _, after := range []time.Duration{0, 65 * time.Second, 6 * time.Second} {
			time.Sleep(after)
			if v, err := g.Get(t.Context(), "k"); err != nil || string(v.Data) != "old" {
				t.Errorf("%v later: %q, %v", after, v.Data, err)
			}
		}
		if n := loads.Load(); n != 2 {
			t.Errorf("%d loads, want 2", n)
		}
	})
}

func TestOnlyARefusalOnRefreshDropsAStaleValue(t *testing.T) {
	for name, c := range map[string]struct {
		onError *node.Stale
		dropped bool
	}{
		"an ordinary error":        {nil, false},
		"the times of the group":   {&node.Stale{WhileRefreshed: -1, IfError: -1}, false},
		"only no stale-if-error":   {&node.Stale{WhileRefreshed: -1}, false},
		"only a WhileRefreshed":    {&node.Stale{WhileRefreshed: time.Hour}, false},
		"only a time for an error": {&node.Stale{IfError: time.Hour}, false},
		"a refusal":                {&node.Stale{}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var loads atomic.Int64
				failed := errors.New("forbidden")
				load := func(ctx context.Context, _ string) (node.Value, error) {
					node.KeepForPrevious(ctx)
					if loads.Add(1) == 1 {
						return node.Value{Data: []byte("old")}, nil
					}
					if c.onError != nil {
						node.SetStale(ctx, *c.onError)
					}
					return node.Value{}, failed
				}
				g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: load})
				mustGet(t, g, "k", "old")
				time.Sleep(2 * time.Minute)
				mustGet(t, g, "k", "old") // starts the refresh
				synctest.Wait()
				if !c.dropped {
					mustGet(t, g, "k", "old")
					return
				}
				v, err := g.Get(t.Context(), "k")
				if !errors.Is(err, failed) {
					t.Errorf("got %q, %v; want the Loader's error", v.Data, err)
				}
			})
		})
	}
}
