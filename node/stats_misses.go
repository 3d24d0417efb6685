package node

import "github.com/p2pcache/p2pcache/node/internal/meter"

// MissCause says why a Get of a cache of package memo has needed a load, as far as that is known.
type MissCause string

// The causes of a miss. If the caller's member no longer has the previous value, it tells an
// eviction from an expiry by the age of the key's tag, and by whether the cache is full.
const (
	MissFirstUse     MissCause = "first-use"    // nothing is known of an earlier load of the key
	MissExpiry       MissCause = "expiry"       // the TTL of the value, or of a part of it, has ended
	MissEviction     MissCause = "eviction"     // the value was evicted, or lost with its owner
	MissInvalidation MissCause = "invalidation" // one of the value's tags was removed
	MissLostTag      MissCause = "lost-tag"     // one of its tags was evicted, or lost with its owner
	MissChangedType  MissCause = "changed-type" // the cached value is of another type, as in a deploy
	MissUncached     MissCause = "uncached"     // the result is not cached, such as a missing key
	MissError        MissCause = "error"        // the load has failed
	MissBypass       MissCause = "bypass"       // the Get has skipped the cache
)

var missCauses = map[meter.Cause]MissCause{
	meter.FirstUse:     MissFirstUse,
	meter.Expiry:       MissExpiry,
	meter.Eviction:     MissEviction,
	meter.Invalidation: MissInvalidation,
	meter.LostTag:      MissLostTag,
	meter.ChangedType:  MissChangedType,
	meter.Uncached:     MissUncached,
	meter.Failure:      MissError,
	meter.Bypass:       MissBypass,
}

// misses returns GroupStats.Misses.
func (g *Group) misses() map[MissCause]uint64 {
	if !g.options.CountsOwnGets {
		return nil
	}
	misses := make(map[MissCause]uint64, len(missCauses))
	for cause, name := range missCauses {
		misses[name] = g.meter.Causes[cause].Load()
	}
	return misses
}
