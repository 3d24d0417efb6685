package memo

import (
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// A Get may read its key several times, so the group counts none of these reads. The Get counts
// once: as a failure if it returns an error, as a miss if any read has needed a load, and else by
// the source of the last one.

// outcome is what the statistics need to know of a lookup.
type outcome[V any] struct {
	last *entry[V] // what the node had decoded of the key before the Get, or nil

	rejected meter.Cause // why the lookup has last rejected a value

	cause  meter.Cause // of its first load; Unknown if it has needed none
	loaded keystate.Source
}

func isLoad(from keystate.Source) bool {
	return from == keystate.FromOrigin || from == keystate.FromPeerLoad
}

// noteRead notes the cause if a read is the lookup's first load.
func (l *lookup[K, V]) noteRead(now time.Duration) {
	if o := &l.outcome; isLoad(l.from) && o.cause == meter.Unknown && !errors.Is(l.err, keystate.ErrNoLoader) {
		o.cause, o.loaded = l.causeOfLoad(now), l.from
	}
}

func (l *lookup[K, V]) causeOfLoad(now time.Duration) meter.Cause {
	switch e, o := l.entry, &l.outcome; {
	case l.err != nil:
		return meter.Failure
	case o.rejected != meter.Unknown:
		return o.rejected
	case e.isForeign:
		return meter.ChangedType
	case e.is(unkept):
		return meter.Uncached
	case o.last != nil && o.last.expires != 0 && now >= o.last.expires:
		return meter.Expiry
	case o.last != nil:
		return causeOfChange(o.last.stamps, e.stamps)
	case e.cause == meter.Unknown || e.cause >= meter.NumCauses: // it is of another release
		return meter.FirstUse
	default:
		return e.cause
	}
}

// causeOfChange says why the group has lost a value that had not expired. The stamps of the next
// value are mostly in the same order.
func causeOfChange(before, after []stamp) meter.Cause {
	for i := range min(len(before), len(after)) {
		isChanged := before[i].Key == after[i].Key && before[i].Value != after[i].Value
		if isChanged && followsInvalidation(after[i].Value) {
			return meter.Invalidation
		}
	}
	return meter.Eviction
}

// guessCause says why a key is loaded, for callers that have not seen its last value. That was
// loaded after the key's tag was made, and has had about the same life. Jitter takes at most half
// of it.
func (c *Cache[K, V]) guessCause(keyTag reading, life time.Duration) meter.Cause {
	mayHaveExpired := life > 0 && c.store.Clock.Since(keyTag.version) >= life/2
	switch {
	case keyTag.isNew:
		return meter.FirstUse
	case c.cfg.Local:
		return c.guessLocalCause(mayHaveExpired)
	case !mayHaveExpired && followsInvalidation(keyTag.stamp):
		return meter.Invalidation
	case !mayHaveExpired || c.store.Raw.IsShort():
		return meter.Eviction
	}
	return meter.Expiry
}

// guessLocalCause is for a key that has no entry here, and whose tag others may have made.
func (c *Cache[K, V]) guessLocalCause(mayHaveExpired bool) meter.Cause {
	switch byExpiry, byEviction := c.decoded.hasLost(); {
	case byExpiry && mayHaveExpired:
		return meter.Expiry
	case byEviction:
		return meter.Eviction
	}
	return meter.FirstUse
}

// count counts a lookup that has failed, or was no hit of the watches. Call it after result, which
// may fail the lookup. began is when its Get began.
func (c *Cache[K, V]) count(l *lookup[K, V], began time.Duration) {
	m, o := c.store.Meter, &l.outcome
	if o.cause != meter.Unknown {
		m.Causes[o.cause].Add(1)
	}
	switch {
	case l.err != nil && !errors.Is(l.err, node.ErrNotFound):
		c.inner.CountFailure(l.name, l.err)
	case o.cause != meter.Unknown:
		m.CountMiss(o.loaded, c.nameToCount(l.name), c.store.Now()-began)
	case l.err == nil && (l.from == keystate.FromLocal || l.from == keystate.FromCopy):
		c.store.Meter.CountHit(l.from, l.name)
	default:
		m.CountMiss(l.from, l.name, c.store.Now()-began)
	}
}

// nameToCount returns "" for a name that is too long, because the hot keys would keep a copy of it.
func (c *Cache[K, V]) nameToCount(name string) string {
	if c.checkLength(name) != nil {
		return ""
	}
	return name
}
