package load

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// Own runs the loads that a member does for itself, bypassing the owners. They share the slots, the
// timeouts and the statistics of the group's other loads. But no peer can join them, and their
// results do not go to the store. The methods may be called concurrently.
type Own struct {
	Group   *Runner
	Flights keystate.Table
	Source  OwnSource
}

// OwnSource loads and stores the values of an Own.
type OwnSource interface {
	// Find returns a key's value if its load ended later than the Instant after.
	Find(key string, after keystate.Instant) (keystate.Answer, bool)

	// Load is an origin.OwnLoader.
	Load(ctx context.Context, keys []string, each func(i int, value any, err error))
}

// OwnCall describes a call of Own.Get.
type OwnCall struct {
	Since       time.Time            // when the call began
	Seen        keystate.Instant     // the caller has seen the loads that ended before this
	StaleValues keystate.StaleValues // may be nil
}

// Get joins or starts the loads of keys, and returns a result for each.
func (o *Own) Get(ctx context.Context, call OwnCall, keys []string) []keystate.Result {
	defer origin.CallOf(ctx).Suspend().Resume(ctx)
	c := o.Group.caller(call.Since)
	c.Loads = &o.Flights.Loads
	c.StaleValues = call.StaleValues
	c.MayRun = call.StaleValues == nil
	run := o.findOrLoad(call.Seen)
	if len(keys) > 1 {
		return o.Group.runAll(ctx, c, o.Group.keysOf(keys), run)
	}
	a, err := runAlone(ctx, c, o.Group.keysOf(keys), run)
	return []keystate.Result{{Answer: a, Err: err}}
}

// Refresh starts to load keys in the background, like Runner.Refresh, unless the origin is busy.
func (o *Own) Refresh(values context.Context, keys []string) {
	if o.Group.Origin.HasSpareSlot() {
		run := o.findOrLoad(o.Group.Store.KeyState.Now())
		o.Group.startRefresh(values, &o.Flights.Loads, keys, run)
	}
}

// findOrLoad returns the function that loads a batch of keys. It first checks o.Source, because
// another load of a key may have ended since the caller's lookup at the Instant seen.
func (o *Own) findOrLoad(seen keystate.Instant) keystate.LoadMany {
	return func(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
		rest, names := make([]int, 0, len(keys)), make([]string, 0, len(keys))
		for i, k := range keys {
			if a, ok := o.Source.Find(k.Name, seen); ok {
				finish(i, keystate.Outcome{Answer: a})
				continue
			}
			rest = append(rest, i)
			names = append(names, k.Name)
		}
		if len(rest) == 0 {
			return
		}
		for n, r := range o.Group.Origin.LoadOwn(ctx, names, o.Source.Load) {
			finish(rest[n], keystate.Outcome{Answer: r.Answer, Err: r.Err})
		}
	}
}
