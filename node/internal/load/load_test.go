package load_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// group is a Loader on the member "a". Its origin returns the key and the
// number of the call.
type group struct {
	load.Runner
	set       peers.Set
	authority authority.Node
	calls     atomic.Int64
	failed    atomic.Bool // the origin fails

	nestsInVain bool // the origin waits for a Get, and has no key
}

func newGroup(t *testing.T) *group {
	t.Helper()
	cache, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	ctx, g, clock := t.Context(), new(group), new(hlc.Clock)
	g.found(t, clock)
	claim := g.authority.NewClaim("g")
	s := &visibility.Store{
		Raw: cache, Name: "g", Space: hashring.NewNamespace("g"), HasOrigin: true, Clock: clock, Expiry: &expiry.Policy{Clock: clock},
		Authority: &g.authority, Members: claim.Members, KeyState: new(keystate.Table),
	}
	s.Near = new(nearcache.Node).NewCoordinator(nearcache.CoordinatorConfig{Name: "g", KeyState: s.KeyState, Cache: cache})
	s.Expiry.SetTimes(expiry.Times{TTL: time.Minute, StaleFor: time.Minute, RefreshAhead: 0.1, LoadTimeout: 10 * time.Second})
	s.KeyState.Init(keystate.Config{
		Context: ctx, Tasks: new(task.Scope), Authority: &g.authority, Clock: clock, Cache: cache,
		Timeout: s.Expiry.Times().LoadTimeout,
		Hash:    s.Space.Hash, Stored: func(uint64, string) {}, Error: same,
	})
	g.Runner = load.Runner{
		Store: s, MaxLoads: 10, Others: g, Snapshot: noSnapshot{}, Claim: claim,
		Origin: origin.New(origin.Config{
			Load: g.loadOne, LoadMany: g.loadResults, MaxLoads: 10, MaxValueBytes: 100,
			Expiry: s.Expiry, KeyState: s.KeyState, Meter: new(meter.Counters), Sizes: new(meter.Sizes), Space: s.Space, Error: same,
		}),
	}
	g.SetMaxKeys(10)
	claim.Open(1, true, "")
	return g
}

// found makes the member a cluster of its own.
func (g *group) found(t *testing.T, clock *hlc.Clock) {
	tasks := new(task.Scope)
	g.set.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Tasks: tasks, Clock: clock, OnChange: func(_, _ *peers.View) {},
	})
	t.Cleanup(g.set.Close)
	g.authority.Init(authority.Config{
		Context: t.Context(), Tasks: tasks, Clock: clock, Peers: &g.set, Term: time.Second,
		Drop: func(_, _ *view.View) {}, Reset: func(uint64) {},
	})
	g.authority.Start(1, view.Profile{Name: "a", Weight: 1}, view.Moment{})
	g.authority.AwaitCluster(t.Context())
}

func (*group) DropOutdated(context.Context, uint64, string, uint64, uint64) {}

type noSnapshot struct{}

func (noSnapshot) IsRestoring() bool             { return false }
func (noSnapshot) Await(context.Context, string) {}
func (noSnapshot) Withholds(string) bool         { return false }

func same(err error) error { return err }

func (g *group) loadOne(ctx context.Context, key string) (origin.Value, error) {
	values, err := g.loadMany(ctx, []string{key})
	return values[key], err
}

func (g *group) loadResults(ctx context.Context, keys []string) []origin.Result {
	values, err := g.loadMany(ctx, keys)
	return origin.Split[map[string]error](keys, values, err)
}

func (g *group) loadMany(ctx context.Context, keys []string) (map[string]origin.Value, error) {
	call, values := g.calls.Add(1), make(map[string]origin.Value)
	if time.Sleep(time.Millisecond); g.failed.Load() {
		return nil, io.EOF
	}
	if g.nestsInVain {
		keystate.RunOf(ctx).NoteGet()
		return values, nil
	}
	origin.CallOf(ctx).SetStale(expiry.NewMark(-1, time.Hour))
	for _, key := range keys {
		values[key] = origin.Value{Data: fmt.Append(nil, key, call)}
	}
	return values, nil
}

// want loads a key, and checks its value or the text of its error.
func (g *group) want(t *testing.T, key, want string) {
	t.Helper()
	a, err := g.LoadKey(t.Context(), time.Now(), g.Store.Space.Hash(key), key, false)
	if err == nil && string(a.Data) != want || err != nil && err.Error() != want {
		t.Errorf("%s: %q, %v; want %s", key, a.Data, err, want)
	}
}

func TestLoadIsCachedOnlyWhileTheMemberActs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.want(t, "a", "a1")
		g.want(t, "a", "a1")
		g.Claim.Resign(t.Context())
		g.want(t, "b", "b2")
		g.want(t, "b", "b3")
	})
}

func TestLoadWithoutOriginFailsUnlessTheMemberActs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.Origin, g.Store.HasOrigin, g.Unsure = nil, false, context.Context.Err
		g.Claim.Resign(t.Context())
		g.want(t, "a", load.ErrNotActing.Error())
	})
}

// slowOthers take a second to drop a key.
type slowOthers struct{}

func (slowOthers) DropOutdated(context.Context, uint64, string, uint64, uint64) {
	time.Sleep(time.Second)
}

func TestNestedGetAwaitsFinishingBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.Others, g.nestsInVain = slowOthers{}, true
		go g.LoadKeys(t.Context(), time.Now(), []string{"a", "b"})
		time.Sleep(100 * time.Millisecond)
		a, err := g.LoadKey(keystate.Nested(t.Context()), time.Now(), g.Store.Space.Hash("a"), "a", false)
		if !a.Absent || err != nil || g.calls.Load() != 1 {
			t.Errorf("absent: %v, %v, after %d calls of the origin; want 1", a.Absent, err, g.calls.Load())
		}
	})
}

func TestStaleValueReplacesTheErrorOfItsLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.want(t, "a", "a1")
		time.Sleep(10 * time.Minute)
		g.failed.Store(true)
		g.want(t, "a", "a1")
		g.want(t, "b", "EOF")
	})
}

func TestLoadWithoutOriginReportsOnlyCertainMiss(t *testing.T) {
	for _, unsure := range []error{nil, io.EOF} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t)
			g.Origin, g.Store.HasOrigin, g.Unsure = nil, false, func(context.Context) error { return unsure }
			if a, err := g.LoadKey(t.Context(), time.Now(), 1, "a", false); a.Absent != (unsure == nil) || !errors.Is(err, unsure) {
				t.Errorf("unsure %v: absent %v, %v", unsure, a.Absent, err)
			}
		})
	}
}
