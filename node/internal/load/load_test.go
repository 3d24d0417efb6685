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

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/store"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// group is a Loader on a member without peers. Its origin returns the key and the number of the
// call.
type group struct {
	load.Loader
	cache  *lru.Cache
	calls  atomic.Int64
	failed atomic.Bool       // the origin fails
	atPeer map[string]string // what Find finds

	nestsInVain bool // the origin waits for a Get, and has no key
}

func newGroup(t *testing.T) *group {
	t.Helper()
	cache, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	g, clock, no := &group{cache: cache}, new(hlc.Clock), func() bool { return false }
	policy, flights := &expiry.Policy{Clock: clock}, new(flight.Table)
	policy.SetTimes(expiry.Times{TTL: time.Minute, StaleFor: time.Minute, RefreshAhead: 0.1, LoadTimeout: 10 * time.Second})
	flights.Init(flight.Config{
		Context: t.Context(), Go: func(f func()) bool { go f(); return true }, Clock: clock, Store: cache,
		Timeout: func() time.Duration { return policy.Times().LoadTimeout },
		Hash:    xxhash.Sum64String, StoresNothing: no, MayMissWrites: no, Stored: func(uint64, string) {}, Error: same,
	})
	g.Loader = load.Loader{
		Flights: flights, Expiry: policy, MaxLoads: 10, MaxLoadKeys: 10, Hash: xxhash.Sum64String, Find: g.find, Others: g,
		Store:  &store.Store{Cache: cache, Expiry: policy, Flights: flights, Tenure: new(tenure.Node), Handoff: new(handoff.Group)},
		Revoke: func(context.Context, string) bool { return true },
		Origin: origin.New(origin.Config{
			Load: g.loadOne, LoadMany: g.loadResults, MaxLoads: 10, MaxValueBytes: 100,
			Expiry: policy, Meter: new(meter.Group), Sizes: new(meter.Sizes), Hash: xxhash.Sum64String, Error: same,
		}),
	}
	return g
}

func (*group) DropOutdated(context.Context, uint64, string, uint64, uint64) {}

func same(err error) error { return err }

func (g *group) find(_ context.Context, _ uint64, key string, kind lru.Kind, _ []*peers.Peer) (flight.Outcome, bool) {
	value, ok := g.atPeer[key]
	return g.Expiry.Outcome(flight.Answer{Data: []byte(value)}, kind), ok
}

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
		flight.RunOf(ctx).NoteGet()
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
	a, err := g.One(t.Context(), time.Now(), g.Hash(key), key, plan(0))
	if err == nil && string(a.Data) != want || err != nil && err.Error() != want {
		t.Errorf("%s: %q, %v; want %s", key, a.Data, err, want)
	}
}

func TestOnlyTheKeysThatNoPeerHoldsShareACallOfTheOrigin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.atPeer = map[string]string{"b": "held"}
		var got []string
		for _, r := range g.Many(t.Context(), time.Now(), []string{"a", "b", "c"}, plan) {
			got = append(got, string(r.Data))
		}
		if !slices.Equal(got, []string{"a1", "held", "c1"}) || g.cache.Len() != 3 {
			t.Errorf("%q, and %d entries", got, g.cache.Len())
		}
	})
}

// slowOthers take a second to drop a key.
type slowOthers struct{}

func (slowOthers) DropOutdated(context.Context, uint64, string, uint64, uint64) {
	time.Sleep(time.Second)
}

func TestANestedGetWaitsForABatchWhoseLoaderHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.Others, g.nestsInVain = slowOthers{}, true
		go g.Many(t.Context(), time.Now(), []string{"a", "b"}, plan)
		time.Sleep(100 * time.Millisecond)
		a, err := g.One(flight.Nested(t.Context()), time.Now(), g.Hash("a"), "a", plan(0))
		if !a.Absent || err != nil || g.calls.Load() != 1 {
			t.Errorf("absent: %v, %v, after %d calls of the origin; want 1", a.Absent, err, g.calls.Load())
		}
	})
}

func TestAnExpiredValueReplacesTheErrorOfItsLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.want(t, "a", "a1")
		time.Sleep(10 * time.Minute)
		g.failed.Store(true)
		g.want(t, "a", "a1")
		g.want(t, "b", "EOF")
	})
}

func TestWithoutAnOriginAKeyIsAbsentOnlyIfThatIsSure(t *testing.T) {
	for _, unsure := range []error{nil, io.EOF} {
		g := newGroup(t)
		g.Origin, g.Unsure = nil, func(context.Context) error { return unsure }
		if a, err := g.One(t.Context(), time.Now(), 1, "a", plan(0)); a.Absent != (unsure == nil) || !errors.Is(err, unsure) {
			t.Errorf("unsure %v: absent %v, %v", unsure, a.Absent, err)
		}
	}
}
