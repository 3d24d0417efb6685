package memo

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// A Get may read its key several times, so the group counts none of these reads. The Get counts
// once: as a miss if any read has needed a load, and else by the source of the last one.

// outcome is what the statistics need to know of a lookup.
type outcome struct {
	hadEntry bool          // the node had decoded a value of the key before the Get
	hadUntil time.Duration // when that expires; 0: never

	rejected meter.Cause // why the lookup has last rejected a value

	cause  meter.Cause // of its first load; Unknown if it has needed none
	loaded keystate.Source
}

func isLoad(from keystate.Source) bool {
	return from == keystate.FromOrigin || from == keystate.FromPeerLoad
}

// noteRead notes the cause if a read is the lookup's first load.
func (l *lookup[K, V]) noteRead(now time.Duration) {
	if o := &l.outcome; isLoad(l.from) && o.cause == meter.Unknown {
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
	case o.hadEntry && (o.hadUntil == 0 || now < o.hadUntil):
		return meter.Eviction
	case o.hadEntry:
		return meter.Expiry
	case !e.is(reloaded):
		return meter.FirstUse
	case e.life == 0:
		return meter.Eviction
	}
	return meter.Expiry
}

// count counts a lookup that was no hit of the watches. began is when its Get did.
func (c *Cache[K, V]) count(l *lookup[K, V], began time.Duration) {
	m := c.store.Meter
	switch o := &l.outcome; {
	case l.name == "": // the key is invalid
	case o.cause != meter.Unknown:
		m.Causes[o.cause].Add(1)
		m.Miss(o.loaded, l.name, c.store.Now()-began)
	case l.err == nil && (l.from == keystate.FromLocal || l.from == keystate.FromCopy):
		c.store.CountHit(l.from, l.name)
	default:
		m.Miss(l.from, l.name, c.store.Now()-began)
	}
}
