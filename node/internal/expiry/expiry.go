// Package expiry says how long a value lives, and in which Stage it is at a moment.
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

// TTLOrDefault returns ttl, or the group's TTL if that is 0.
func (p *Policy) TTLOrDefault(ttl time.Duration) time.Duration {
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

// Outcome decides what the store keeps of an answer. A value with a negative TTL is returned but
// not cached, except that an owned value marked ForPrevious is kept for revalidation only.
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

// Stage is a part of the life of a value.
type Stage uint8

// The stages, in their order.
const (
	Fresh   Stage = iota // it is served
	Due                  // it is served, and refreshed in the background if it is hot
	Stale                // its TTL is over; it is served, and refreshed in the background
	Expired              // it may only replace the error of a load, or be revalidated
)

// StageOf returns the stage of an entry that is no copy, and what is left of the TTL of its value.
// If the entry is fresh, it stays so for at least lasts.
//
// A value is due once no more than RefreshAhead of its life is left. One that was written never is:
// the origin may not have it.
func (p *Policy) StageOf(e *lru.Entry) (_ Stage, ttl, lasts time.Duration) {
	if e.TTL == 0 || e.Absent || e.Kind != lru.Owned {
		return Fresh, e.TTL, OrMaxLife(e.TTL)
	}
	ttl = e.TTL - p.staleTimesIn(e).longest()
	if e.Mark != 0 || ttl <= 0 {
		life := p.LifeOf(e)
		if life.IsStale() {
			return life.staleStage(), keystate.NearlyOver, 0
		}
		ttl = life.Fresh
	}
	if hlc.IsWrite(e.Version) {
		return Fresh, ttl, ttl
	}
	// No entry lives for longer than p.longest. That saves most hits a reading of the clock.
	ahead := max(p.Times().RefreshAhead, 0)
	lasts = ttl - time.Duration(ahead*float64(p.longest.Load()))
	if lasts <= 0 {
		lasts = ttl - time.Duration(ahead*float64(p.wholeLife(e.Version, ttl)))
	}
	if lasts <= 0 {
		return Due, ttl, 0
	}
	return Fresh, ttl, lasts
}

func (l Life) staleStage() Stage {
	if l.Fresh+l.whileRefreshed() <= 0 {
		return Expired
	}
	return Stale
}

// OrMaxLife returns a TTL up to MaxLife, and MaxLife for a TTL of 0.
func OrMaxLife(ttl time.Duration) time.Duration {
	if ttl == 0 {
		return MaxLife
	}
	return min(ttl, MaxLife)
}

// AheadFrom returns from how many queries per second on a value is refreshed ahead. That is hot.
// If the time for the refresh is shorter than a second, it is less in proportion, because queries
// are counted by the second.
func (p *Policy) AheadFrom(a *keystate.Answer, hot float64) float64 {
	end := p.Times().RefreshAhead * p.wholeLife(a.Version, a.TTL).Seconds()
	return min(hot, max(2, hot*end))
}

// wholeLife returns the TTL that a value had when it was loaded, which is when its version was
// issued. If a clock is ahead, the result can be as little as half of that.
func (p *Policy) wholeLife(version uint64, ttl time.Duration) time.Duration {
	return p.Clock.Since(version) + ttl
}
