package load

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// NeedsRefresh reports whether to start a background load of a key whose cached answer a is due for
// a refresh. A fresh value is refreshed only if the key is so hot that many callers would otherwise
// wait when it expires. Nothing is refreshed if the origin is busy or missing, or during the
// backoff after a failed load. The function rate returns the key's requests per second.
func (r *Runner) NeedsRefresh(hash uint64, key string, a *keystate.Answer, rate func() float64) bool {
	return r.Origin != nil && (a.From == keystate.FromStale || rate() >= r.Store.Expiry.AheadFrom(a, meter.HotQPS)) &&
		!r.Store.KeyState.Loads.Has(hash, key) && !r.Store.KeyState.Loads.Failure(hash, key).IsBackingOff() && r.Origin.HasSpareSlot()
}

// Refresh starts to load keys in the background, in shared origin calls. The parameter values is a
// Get's context, of which only the values are used. Keys from different Gets never share a call,
// because a call has one hint and one trace.
func (r *Runner) Refresh(values context.Context, keys ...string) {
	r.startRefresh(values, &r.Store.KeyState.Loads, keys, r.refresh)
}

// startRefresh starts nothing if no function could load the keys. Otherwise a volunteer might find
// such a flight, and leave the refresh to it.
func (r *Runner) startRefresh(values context.Context, loads *keystate.Loads, keys []string, run keystate.LoadMany) {
	switch most := max(r.MaxKeys(), 1); {
	case len(keys) == 0:
	case !r.NeedsVolunteers:
		loads.Start(keystate.WithVolunteer(values, 0), r.keysOf(keys), most, run)
	case keystate.VolunteerOf(values) != 0:
		loads.StartAsVolunteer(values, r.keysOf(keys), most, run)
	}
}

func (r *Runner) refresh(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
	done := make([]bool, len(keys))
	for i, k := range keys {
		r.checkCaching(ctx, k.Hash)
		if a, ok := r.Store.Lookup(k.Name); ok && (!a.MayNeedRefresh() || r.Store.KeyState.Loads.Failure(k.Hash, k.Name).IsBackingOff()) {
			done[i] = true
			finish(i, keystate.Outcome{Answer: a})
		}
	}
	add, flush := r.finishing(ctx, keys, finish)
	answer := func(i int, a keystate.Answer, err error) {
		add(i, r.outcome(a, err))
		if errors.Is(err, keystate.ErrRetryUnshared) {
			r.Refresh(ctx, keys[i].Name)
		}
	}
	if len(keys) > 1 {
		r.askOriginForRest(ctx, keys, done, answer)
	} else if !done[0] { // a single value can be revalidated
		a, err := r.askOrigin(ctx, keys[0].Hash, keys[0].Name)
		answer(0, a, err)
	}
	flush()
}
