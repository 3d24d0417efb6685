package node

import "github.com/p2pcache/p2pcache/node/internal/meter"

// MissCause is the reason why a Get needed a load, as far as it is known. It is recorded only for
// caches of package [github.com/p2pcache/p2pcache/node/memo].
type MissCause string

// The causes of a miss. If the caller's member no longer has the previous value, it estimates
// whether the value was evicted or expired from the age of the key's tag and from whether the cache
// is full.
const (
	MissFirstUse     MissCause = "first-use"    // no earlier load of the key is known
	MissExpiry       MissCause = "expiry"       // the value, or a part of it, expired
	MissEviction     MissCause = "eviction"     // the value was evicted, or lost with its owner
	MissInvalidation MissCause = "invalidation" // one of the value's tags was invalidated
	MissLostTag      MissCause = "lost-tag"     // one of its tags was evicted, or lost with its owner
	MissChangedType  MissCause = "changed-type" // the cached value has another type, as in a deploy
	MissUncached     MissCause = "uncached"     // the result is not cached, such as a missing key
	MissError        MissCause = "error"        // the load failed
	MissBypass       MissCause = "bypass"       // the Get bypassed the cache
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
	if !g.options.CountsOwnGets || g.options.Hidden.Causes {
		return nil
	}
	misses := make(map[MissCause]uint64, len(missCauses))
	for cause, name := range missCauses {
		misses[name] = g.meter.Causes[cause].Load()
	}
	return misses
}
