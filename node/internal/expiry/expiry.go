// Package expiry says how long a value lives, and what it is at a moment:
//
//	fresh    it is served
//	due      it is served, and refreshed in the background if it is hot; never if it was written
//	stale    its TTL is over; it is served, and refreshed in the background
//	expired  it may only replace the error of a load, or be revalidated
//
// The store knows one TTL for each entry. That includes the time after the value's own TTL.
package expiry

import (
	"cmp"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// MaxLife bounds TTLs to 73 years, so that sums of them do not overflow.
const MaxLife = math.MaxInt64 / 4

// DefaultHotTTL is node.DefaultHotTTL.
const DefaultHotTTL = 5 * time.Second

// Times is node.Times, with the defaults filled in. They may change while a group is in use. So a
// part of the group asks for them each time, and once for each decision that needs several.
type Times struct {
	TTL, Jitter, NegativeTTL, StaleFor, HotTTL, LoadTimeout time.Duration
	RefreshAhead                                            float64
	StaleIfError, SoftTimeout                               time.Duration
}

// KeepsCopies reports whether a member keeps entries of the keys that others own.
func (t *Times) KeepsCopies() bool { return t.HotTTL >= 0 }

// UnleasedTTL returns the longest TTL of an entry that a member keeps of another member's key
// without a lease. It is 0 if the member keeps none.
func (t *Times) UnleasedTTL() time.Duration { return max(0, cmp.Or(t.HotTTL, DefaultHotTTL)) }

// Policy has the times of a cache group. Set the fields and call SetTimes before the first use. The
// methods may be called concurrently.
type Policy struct {
	Clock    *hlc.Clock
	NoOrigin bool // no load can fail, so StaleIfError does not count

	times   atomic.Pointer[Times]
	longest atomic.Int64 // the longest TTL of an owned entry so far, in ns

	// The TTL of an owned entry includes the stale times with which it was stored. The entry's Tag
	// has the bits in which these differ from first. So it takes no memory unless they change.
	first staleTimes
}

// Times returns the present times. The caller must not change them.
func (p *Policy) Times() *Times { return p.times.Load() }

// SetTimes replaces the times. Entries that are stored keep their life and their stale times.
func (p *Policy) SetTimes(t Times) {
	if p.Times() == nil {
		p.first = p.staleTimesOf(&t)
	}
	p.times.Store(&t)
}

// Life returns the TTL of a value that was loaded or Set with ttl. If ttl is 0, that is the
// group's.
func (p *Policy) Life(ttl time.Duration) time.Duration {
	return cmp.Or(ttl, p.Times().TTL)
}

// Jittered shortens a TTL at random, by up to Jitter and by at most half.
func (p *Policy) Jittered(ttl time.Duration) time.Duration {
	most := min(p.Times().Jitter, ttl/2)
	if most <= 0 {
		return ttl
	}
	return ttl - rand.N(most)
}

// noteLife raises p.longest to the TTL of an entry that this node owns.
func (p *Policy) noteLife(life time.Duration) {
	for {
		longest := p.longest.Load()
		if int64(life) <= longest || p.longest.CompareAndSwap(longest, int64(life)) {
			return
		}
	}
}

// Outcome decides what the store keeps of an answer. A value with a negative TTL is returned
// but not kept.
func (p *Policy) Outcome(a keystate.Answer, kind lru.Kind) keystate.Outcome {
	life := a.TTL
	if a.TTL < 0 {
		a.TTL, a.NoStore = keystate.NearlyOver, true
	}
	switch {
	case kind == lru.Hot && !p.Times().KeepsCopies():
		return keystate.Outcome{Answer: a}
	case a.Absent && life > 0:
		return keystate.Outcome{Answer: a, Keep: &lru.Entry{Absent: true, TTL: life, Kind: kind}}
	case life < 0 && !a.Absent && kind == lru.Owned && Mark(a.Mark)&ForPrevious != 0:
		return keystate.Outcome{Answer: a, Keep: &lru.Entry{Value: a.Data, TTL: previousFor, Kind: kind, Mark: uint64(NeverStale | ForPrevious)}, Drop: true}
	case a.Absent || life < 0:
		return keystate.Outcome{Answer: a, Drop: true}
	}
	keep := &lru.Entry{Value: a.Data, TTL: min(a.TTL, MaxLife), Kind: kind, Mark: keystate.MarkOf(a.Flags, a.Touched)}
	if kind == lru.Owned && a.TTL > 0 { // the entry outlives its value by its stale times
		p.apply(p.NewLife(a.TTL, Mark(a.Mark)), cmp.Or(a.Mark, keep.Mark), keep)
	}
	return keystate.Outcome{Answer: a, Keep: keep}
}

// NeedsNoRefresh reports whether an owned entry is certainly neither stale nor due for a refresh.
func (p *Policy) NeedsNoRefresh(e *lru.Entry) bool {
	return e.TTL == 0 || e.Mark == 0 && p.isFarFromEnd(p.FreshFor(e))
}

// FreshFor returns the TTL of the value in an owned entry without a mark. It is 0 if the value does
// not expire, or is stale.
func (p *Policy) FreshFor(e *lru.Entry) time.Duration {
	return max(0, e.TTL-(p.first^staleTimes(e.Tag)).longest())
}

// IsDue reports whether an answer from the store is due for a refresh in the background: it is
// stale, or no more than RefreshAhead of its life is left. In the second case, it is refreshed only
// if it is hot. A value that was written is due only if it is stale: the origin may not have it.
func (p *Policy) IsDue(a *keystate.Answer) bool {
	return a.TTL > 0 && !a.Absent && p.staleOrNearEnd(a)
}

func (p *Policy) staleOrNearEnd(a *keystate.Answer) bool {
	if a.From != keystate.FromLocal {
		return a.From == keystate.FromStale
	}
	return !hlc.IsWrite(a.Version) && !p.isFarFromEnd(a.TTL) &&
		float64(a.TTL) <= p.Times().RefreshAhead*float64(p.wholeLife(a))
}

// isFarFromEnd reports whether a value with this TTL is neither stale nor due, however long its
// whole life is: no entry lives for longer than p.longest. That saves most hits a reading of the
// clock.
func (p *Policy) isFarFromEnd(ttl time.Duration) bool {
	return ttl > 0 && float64(ttl) > p.Times().RefreshAhead*float64(p.longest.Load())
}

// AheadFrom returns from how many queries per second on a value is refreshed ahead. That is hot.
// If the time for the refresh is shorter than a second, it is less in proportion, because queries
// are counted by the second.
func (p *Policy) AheadFrom(a *keystate.Answer, hot float64) float64 {
	end := p.Times().RefreshAhead * p.wholeLife(a).Seconds()
	return min(hot, max(2, hot*end))
}

// wholeLife returns the TTL that a value had when it was loaded, which is when its version was
// issued. If a clock is ahead, the result can be as little as half of that.
func (p *Policy) wholeLife(a *keystate.Answer) time.Duration {
	return p.Clock.Since(a.Version) + a.TTL
}

// SetLife fills in what is left of the life of an owned entry that expires. An answer that is
// Expired may only replace an error.
func (p *Policy) SetLife(e *lru.Entry, a *keystate.Answer) {
	l := p.LifeOf(e)
	if a.TTL = l.Fresh; l.IsStale() {
		a.Expired = l.Fresh+l.whileRefreshed() <= 0
		a.TTL, a.From = keystate.NearlyOver, keystate.FromStale
	}
}
