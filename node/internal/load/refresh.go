package load

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// NeedsRefresh reports whether a key whose cached answer is due should be loaded in the background.
// A value that is not stale yet is refreshed only if the key is so hot that many callers would
// otherwise wait when it expires. Nothing is refreshed if the origin is busy or missing, or during
// the backoff after a failed load. rate returns the key's requests per second.
func (l *Loader) NeedsRefresh(hash uint64, key string, a *keystate.Answer, rate func() float64) bool {
	return l.Origin != nil && (a.From == keystate.FromStale || rate() >= l.Expiry.AheadFrom(a, meter.HotQPS)) &&
		!l.KeyState.Loads.Has(hash, key) && !l.KeyState.Loads.Failure(hash, key).IsBackingOff() && l.Origin.HasSpareSlot()
}

// Refresh starts to load keys in the background, with the values of the context of a Get. They
// share calls of the origin. The keys of different Gets do not, because the Loader may depend on
// the context's values.
func (l *Loader) Refresh(values context.Context, keys ...string) {
	l.KeyState.Loads.Start(values, l.keysOf(keys), max(l.MaxKeys(), 1), l.refresh)
}

// refresh is what the flights of Refresh run.
func (l *Loader) refresh(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
	done := make([]bool, len(keys))
	for i, k := range keys {
		l.checkCaching(ctx, k.Hash)
		if a, ok := l.Lookup(k.Name); ok && (!a.MayNeedRefresh() || l.KeyState.Loads.Failure(k.Hash, k.Name).IsBackingOff()) {
			done[i] = true
			finish(i, keystate.Outcome{Answer: a})
		}
	}
	add, flush := l.finishing(ctx, keys, finish)
	answer := func(i int, a keystate.Answer, err error) {
		add(i, l.outcome(a, err, lru.Owned))
		if errors.Is(err, keystate.ErrAlone) {
			l.Refresh(ctx, keys[i].Name)
		}
	}
	if len(keys) > 1 {
		l.askOriginForRest(ctx, keys, done, answer)
	} else if !done[0] { // a single value can be revalidated
		a, err := l.askOrigin(ctx, keys[0].Hash, keys[0].Name)
		answer(0, a, err)
	}
	flush()
}
