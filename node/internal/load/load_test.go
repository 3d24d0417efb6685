package load_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// group is a Loader on the member "a". Its origin returns the key and the
// number of the call.
type group struct {
	load.Runner
	set    peers.Set
	host   membership.Network
	calls  atomic.Int64
	failed atomic.Bool // the origin fails

	nestsInVain bool // the origin waits for a Get, and has no key
}

func newGroup(t *testing.T) *group {
	t.Helper()
	cache, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	ctx, g, clock := t.Context(), &group{host: simnet.New(simnet.Config{}).Host(peerstest.Loopback)}, new(hlc.Clock)
	nothing := func() {}
	s := &visibility.Store{
		Raw: cache, Name: "g", Space: peerstest.Space, Replicas: 1, HasOrigin: true, Clock: clock, Expiry: &expiry.Policy{Clock: clock},
		MemberState: new(memberstate.Node), Tenure: new(tenure.Node), KeyState: new(keystate.Table),
	}
	s.Near = new(nearcache.Node).NewCoordinator(nearcache.CoordinatorConfig{Name: "g", KeyState: s.KeyState, Cache: cache})
	s.Expiry.SetTimes(expiry.Times{TTL: time.Minute, StaleFor: time.Minute, RefreshAhead: 0.1, LoadTimeout: 10 * time.Second})
	s.KeyState.Init(keystate.Config{
		Context: ctx, Tasks: new(task.Scope), MemberState: new(memberstate.Node), Clock: clock, Cache: cache,
		Timeout: s.Expiry.Times().LoadTimeout,
		Hash:    s.Space.Hash, Stored: func(uint64, string) {}, Error: same,
	})
	s.Tenure.Init(tenure.Config{
		Context: ctx, Tasks: new(task.Scope), Clock: clock, Timing: tenure.Timing{Pause: time.Second, Term: time.Second},
	})
	g.set.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: ctx, Tasks: new(task.Scope), Clock: clock, Connect: peerstest.Connect(g.host),
		Patience: time.Second,
		OnChange: func(v *peers.View) {
			s.Tenure.SetView(tenure.View{Serial: v.Serial, Self: tenure.Member{ID: 'a', Name: "a"}})
		},
		OnUp: nothing,
	})
	t.Cleanup(g.set.Close)
	s.Members = g.set.NewGroupRing(ctx, "g", 1, nothing)
	g.Runner = load.Runner{
		Store: s, MaxLoads: 10, Others: g, Snapshot: new(snapshot.Keeper), Handoff: new(handoff.Manager),
		Claim: s.Tenure.NewClaim(tenure.ClaimConfig{Name: "g"}),
		Origin: origin.New(origin.Config{
			Load: g.loadOne, LoadMany: g.loadResults, MaxLoads: 10, MaxValueBytes: 100,
			Expiry: s.Expiry, KeyState: s.KeyState, Meter: new(meter.Counters), Sizes: new(meter.Sizes), Space: s.Space, Error: same,
		}),
	}
	g.SetMaxKeys(10)
	g.Claim.Open()
	return g
}

func (*group) DropOutdated(context.Context, uint64, string, uint64, uint64) {}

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

func plan(uint64) load.Plan { return load.Plan{Kind: lru.Owned} }

// want loads a key, and checks its value or the text of its error.
func (g *group) want(t *testing.T, key, want string) {
	t.Helper()
	a, err := g.LoadKey(t.Context(), time.Now(), g.Store.Space.Hash(key), key, plan(0))
	if err == nil && string(a.Data) != want || err != nil && err.Error() != want {
		t.Errorf("%s: %q, %v; want %s", key, a.Data, err, want)
	}
}

func TestBatchHasOnlyTheKeysThatNoPeerHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		self, peer := peerstest.Listen(t, g.host, 'a'), peerstest.Listen(t, g.host, 'b')
		peer.Answers(transport.Response{Value: []byte("held"), Version: g.Store.Clock.Now()}, 0)
		g.set.SetStatic("a", []membership.Member{self.Member, peer.Member})
		plan := func(hash uint64) (p load.Plan) {
			if p.Kind = lru.Owned; hash == g.Store.Space.Hash("b") {
				p.Holders = g.Store.Members.View().Others
			}
			return p
		}
		var got []string
		for _, r := range g.LoadKeys(t.Context(), time.Now(), []string{"a", "b", "c"}, plan) {
			got = append(got, string(r.Data))
		}
		if !slices.Equal(got, []string{"a1", "held", "c1"}) || g.Store.Raw.Len() != 3 {
			t.Errorf("%q, and %d entries", got, g.Store.Raw.Len())
		}
	})
}

// The plan names an owner that has since turned out to lack the group. The next one has the key.
func TestSearchReplacesAHolderThatLacksTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		self := peerstest.Listen(t, g.host, 'a')
		lacking, next := peerstest.Listen(t, g.host, 'b'), peerstest.Listen(t, g.host, 'c')
		lacking.Answers(transport.Response{Code: transport.UnknownGroup}, 0)
		next.Answers(transport.Response{Value: []byte("held"), Version: g.Store.Clock.Now()}, 0)
		g.set.SetStatic("a", []membership.Member{self.Member, lacking.Member, next.Member})
		ring := g.Store.Members
		ring.Open()
		b := ring.View().Find("b")
		ring.Check(t.Context(), b)

		key := "k"
		for ring.View().Owner(g.Store.Space.Hash(key)).Name != "c" {
			key += "k"
		}
		outdated := load.Plan{Kind: lru.Hot, Holders: []*peers.Peer{b}}
		a, err := g.LoadKey(t.Context(), time.Now(), g.Store.Space.Hash(key), key, outdated)
		if string(a.Data) != "held" || err != nil {
			t.Errorf("got %q, %v; want the next owner's value", a.Data, err)
		}
	})
}

func TestLoadInPlaceOfTheOwnerGetsAShortTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		_, err := g.LoadKey(t.Context(), time.Now(), g.Store.Space.Hash("a"), "a", load.Plan{Kind: lru.Hot})
		if e, _ := g.Store.Raw.Peek("a"); err != nil || e.TTL != 5*time.Second {
			t.Errorf("it is kept for %v; error %v", e.TTL, err)
		}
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
		go g.LoadKeys(t.Context(), time.Now(), []string{"a", "b"}, plan)
		time.Sleep(100 * time.Millisecond)
		a, err := g.LoadKey(keystate.Nested(t.Context()), time.Now(), g.Store.Space.Hash("a"), "a", plan(0))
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
			if a, err := g.LoadKey(t.Context(), time.Now(), 1, "a", plan(0)); a.Absent != (unsure == nil) || !errors.Is(err, unsure) {
				t.Errorf("unsure %v: absent %v, %v", unsure, a.Absent, err)
			}
		})
	}
}
