package node

import (
	"context"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// Stale says for how long a value may be served after its TTL. Both times are cut to whole seconds.
type Stale struct {
	// WhileRefreshed is for how long it is served while it is refreshed in the background. If
	// negative, that is the group's StaleFor.
	WhileRefreshed time.Duration

	// IfError is for how long it is served if it cannot be loaded again.
	IfError time.Duration
}

// SetStale replaces the group's StaleFor for the value that a Loader is about to return. So
// SetStale(ctx, Stale{}) keeps the value from being served after its TTL. If the Loader returns an
// error instead, the call is about the previous value, which is then not served instead of the
// error unless IfError is positive. ctx is that of the Loader. For a LoadMany, the call is about
// all values.
func SetStale(ctx context.Context, s Stale) {
	if slot, ok := ctx.Value(loadSlotKey{}).(*loadSlot); ok {
		slot.stale.And(uint64(forPrevious))
		slot.stale.Or(uint64(markOf(s)))
	}
}

// staleMark is a Stale as the store keeps it, in the lru.Entry.Mark of a loaded value. Each half is
// a number of seconds plus 1. 0 is for an entry without a Stale of its own. The highest bit is
// forPrevious.
type staleMark uint64

// forPrevious marks an entry that the store keeps for Previous: see KeepForPrevious.
const forPrevious staleMark = 1 << 63

// staleOf returns the mark of an entry. What was written has none: see flight.FlagsOf.
func staleOf(e *lru.Entry) staleMark {
	if hlc.IsWrite(e.Version) {
		return 0
	}
	return staleMark(e.Mark)
}

func markOf(s Stale) staleMark {
	return staleMark(secondsPlusOne(s.WhileRefreshed)<<32 | secondsPlusOne(max(s.IfError, 0)))
}

// secondsPlusOne returns 0 if d is negative.
func secondsPlusOne(d time.Duration) uint64 {
	if d < 0 {
		return 0
	}
	return uint64(min(d/time.Second, math.MaxInt32-1)) + 1 // 31 bits
}

// whileRefreshed returns for how long an entry with this mark is served stale.
func (g *Group) whileRefreshed(m staleMark) time.Duration {
	seconds := (m &^ forPrevious) >> 32
	if seconds == 0 {
		return g.cfg.StaleFor
	}
	return time.Duration(seconds-1) * time.Second
}

// ifError returns for how long an entry with this mark may replace the error of a load.
func (m staleMark) ifError() time.Duration { return max(0, time.Duration(uint32(m))-1) * time.Second }

// afterTTL returns for how long the store keeps an owned entry with this mark after its value has
// expired. The TTL of the entry includes that.
func (g *Group) afterTTL(m staleMark) time.Duration {
	after := max(g.whileRefreshed(m), m.ifError())
	if m&forPrevious != 0 {
		after = max(after, previousFor)
	}
	return after
}

// setLife fills in what is left of the life of an owned entry that expires. An answer that is
// Expired may only replace an error.
func (g *Group) setLife(e *lru.Entry, a *flight.Answer) {
	m := staleMark(a.Mark)
	a.TTL = e.TTL - g.afterTTL(m)
	if a.TTL <= 0 {
		a.Expired = a.TTL+g.whileRefreshed(m) <= 0
		a.TTL, a.From = flight.NearlyOver, flight.FromStale
	}
}

// insteadOfError returns the expired value of a key, if its Loader has allowed to serve it now that
// the load has failed.
func (g *Group) insteadOfError(key string) (a flight.Answer, ok bool) {
	e, held := g.store.Get(key)
	m := staleOf(&e)
	if !held || e.Kind != lru.Owned || e.TTL-g.afterTTL(m)+m.ifError() <= 0 || g.isHidden(key, e.Version) {
		return a, false
	}
	g.answerFrom(&e, &a)
	a.Expired = false
	return a, true
}

// ttlForPeer returns the TTL with which another member may get an answer. That member may store the
// value as an owner, and then serves it for the group's StaleFor after the TTL. If that would be
// too long for this value, the TTL is shorter, and if nothing is left, ok is false.
func (g *Group) ttlForPeer(a *flight.Answer) (ttl time.Duration, ok bool) {
	if a.TTL == 0 || a.Mark == 0 {
		return a.TTL, true
	}
	ttl = a.TTL - max(0, g.cfg.StaleFor-g.whileRefreshed(staleMark(a.Mark)))
	return max(ttl, flight.NearlyOver), ttl > 0
}

// ttlForNewOwner returns the TTL with which another member may take over an entry, and false if the
// value has expired.
func (g *Group) ttlForNewOwner(e *lru.Entry) (time.Duration, bool) {
	var a flight.Answer
	if g.answerFrom(e, &a); a.From == flight.FromStale {
		return 0, false
	}
	return g.ttlForPeer(&a)
}
