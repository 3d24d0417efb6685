package load

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// NeedsRefresh reports whether a key should be loaded in the background, whose answer from the
// store is due. A value that is not stale yet should only if the key is asked for so often that
// many callers would otherwise wait when the value expires. No key should if the origin is busy, or
// if there is none, or in the pause after a failed load. rate returns the queries per second for
// the key.
func (l *Loader) NeedsRefresh(hash uint64, key string, a *keystate.Answer, rate func() float64) bool {
	return l.Origin != nil && (a.From == keystate.FromStale || rate() >= l.Expiry.AheadFrom(a, meter.HotQPS)) &&
		!l.KeyState.Loads.Has(hash, key) && !l.KeyState.Loads.Failure(hash, key).Pauses() && l.Origin.HasSpareSlot()
}

// Refresh starts to load keys in the background, with the values of the context of a Get. They
// share calls of the origin. The keys of different Gets do not, because the values may matter.
func (l *Loader) Refresh(values context.Context, keys ...string) {
	l.KeyState.Loads.Start(values, l.keysOf(keys), max(l.MaxKeys(), 1), l.refresh)
}

// refresh is what the flights of Refresh run.
func (l *Loader) refresh(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
	done := make([]bool, len(keys))
	for i, k := range keys {
		if a, ok := l.Lookup(k.Name); ok && (!a.MayNeedRefresh() || l.KeyState.Loads.Failure(k.Hash, k.Name).Pauses()) {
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
