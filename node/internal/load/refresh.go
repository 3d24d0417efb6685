package load

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// NeedsRefresh reports whether to start a background load of a key whose cached answer a is due for
// a refresh. A fresh value is refreshed only if the key is so hot that many callers would otherwise
// wait when it expires. Nothing is refreshed if the origin is busy or missing, or during the
// backoff after a failed load. The function rate returns the key's requests per second.
func (g *Group) NeedsRefresh(hash uint64, key string, a *keystate.Answer, rate func() float64) bool {
	return g.Origin != nil && (a.From == keystate.FromStale || rate() >= g.Expiry.AheadFrom(a, meter.HotQPS)) &&
		!g.KeyState.Loads.Has(hash, key) && !g.KeyState.Loads.Failure(hash, key).IsBackingOff() && g.Origin.HasSpareSlot()
}

// Refresh starts to load keys in the background, in shared origin calls. The parameter values is a
// Get's context, of which only the values are used. Keys from different Gets never share a call,
// because the Loader may depend on those values.
func (g *Group) Refresh(values context.Context, keys ...string) {
	g.KeyState.Loads.Start(values, g.keysOf(keys), max(g.MaxKeys(), 1), g.refresh)
}

func (g *Group) refresh(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
	done := make([]bool, len(keys))
	for i, k := range keys {
		g.checkCaching(ctx, k.Hash)
		if a, ok := g.Lookup(k.Name); ok && (!a.MayNeedRefresh() || g.KeyState.Loads.Failure(k.Hash, k.Name).IsBackingOff()) {
			done[i] = true
			finish(i, keystate.Outcome{Answer: a})
		}
	}
	add, flush := g.finishing(ctx, keys, finish)
	answer := func(i int, a keystate.Answer, err error) {
		add(i, g.outcome(a, err, lru.Owned))
		if errors.Is(err, keystate.ErrRetryUnshared) {
			g.Refresh(ctx, keys[i].Name)
		}
	}
	if len(keys) > 1 {
		g.askOriginForRest(ctx, keys, done, answer)
	} else if !done[0] { // a single value can be revalidated
		a, err := g.askOrigin(ctx, keys[0].Hash, keys[0].Name)
		answer(0, a, err)
	}
	flush()
}
