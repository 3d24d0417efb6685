// Package expiry computes the lifetime of a value, and its Stage at a given moment.
//
// The store has a single TTL for each entry, which covers the value's TTL and its stale windows.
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

// Times is node.Times, with the defaults filled in. The settings may change while a group is in
// use, so callers must not cache them. Call Policy.Times once per decision, for a consistent set.
type Times struct {
	TTL, Jitter, NegativeTTL, StaleFor, HotTTL, LoadTimeout time.Duration
	RefreshAhead                                            float64
	StaleIfError, SoftTimeout                               time.Duration
}

// KeepsCopies reports whether the near cache is enabled, for keys that other members own.
func (t *Times) KeepsCopies() bool { return t.HotTTL >= 0 }

// Policy applies a group's TTL settings to its entries. Set the fields and call SetTimes before the
// first use. The methods may be called concurrently.
type Policy struct {
	Clock    *hlc.Clock
	NoOrigin bool // no load can fail, so StaleIfError is ignored

	times   atomic.Pointer[Times]
	longest atomic.Int64 // the longest TTL of an owned entry so far, in ns

	// The field first holds the stale windows of the first SetTimes. An owned entry's Tag is the
	// XOR of it and the windows in the entry's TTL, so the Tag takes no memory unless they change.
	first staleTimes
}

// Times returns the current settings. The caller must not modify them.
func (p *Policy) Times() *Times { return p.times.Load() }

// SetTimes replaces the settings. Stored entries keep their TTL and their stale windows.
func (p *Policy) SetTimes(t Times) {
	if p.Times() == nil {
		p.first = p.staleTimesOf(&t)
	}
	p.times.Store(&t)
}

// TTLOrDefault returns ttl, or the group's TTL if ttl is 0.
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

// noteLife raises p.longest to the given TTL of an owned entry, if that TTL is longer.
func (p *Policy) noteLife(life time.Duration) {
	for {
		longest := p.longest.Load()
		if int64(life) <= longest || p.longest.CompareAndSwap(longest, int64(life)) {
			return
		}
	}
}

// Outcome decides what the store keeps of an answer. A value with a negative TTL is returned but
// not cached, except that a value marked ForPrevious is kept for revalidation only.
func (p *Policy) Outcome(a keystate.Answer) keystate.Outcome {
	life := a.TTL
	if a.TTL < 0 {
		a.TTL, a.NoStore = keystate.NearlyOver, true
	}
	switch {
	case a.Absent && life > 0:
		return keystate.Outcome{Answer: a, Keep: &lru.Entry{Absent: true, TTL: life, Kind: lru.Owned}}
	case life < 0 && !a.Absent && Mark(a.Mark)&ForPrevious != 0:
		return keystate.Outcome{Answer: a, Keep: &lru.Entry{Value: a.Data, TTL: previousFor, Kind: lru.Owned, Mark: uint64(NeverStale | ForPrevious)}, Drop: true}
	case a.Absent || life < 0:
		return keystate.Outcome{Answer: a, Drop: true}
	}
	keep := &lru.Entry{Value: a.Data, TTL: min(a.TTL, MaxLife), Kind: lru.Owned, Mark: keystate.MarkOf(a.Flags, a.Touched)}
	if a.TTL > 0 { // extend the entry's TTL by the stale windows
		p.apply(p.NewLife(a.TTL, Mark(a.Mark)), cmp.Or(a.Mark, keep.Mark), keep)
	}
	return keystate.Outcome{Answer: a, Keep: keep}
}

// Stage is a phase in the lifetime of a cached value.
type Stage uint8

// The stages, in their order.
const (
	Fresh   Stage = iota // served as it is
	Due                  // served, and refreshed in the background if the key is hot
	Stale                // past its TTL, but served, and refreshed in the background
	Expired              // kept only for stale-if-error and for revalidation
)

// StageOf returns the stage of an entry, which must not be a copy, and its value's remaining TTL.
// For a Fresh entry, the third result is the minimum time for which it stays Fresh.
//
// A loaded value is Due once at most the fraction RefreshAhead of its TTL is left. A written value
// is never Due, because the origin may not have it.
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
	// Try the upper bound p.longest first: unlike wholeLife, it needs no clock read.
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

// OrMaxLife returns ttl capped at MaxLife, or MaxLife if ttl is 0, which means no expiry.
func OrMaxLife(ttl time.Duration) time.Duration {
	if ttl == 0 {
		return MaxLife
	}
	return min(ttl, MaxLife)
}

// AheadFrom returns the request rate, per second, at or above which a value is refreshed ahead of
// its expiry. Normally that is the parameter hot. Requests are counted per second, so a refresh
// window shorter than a second lowers the rate in proportion, but not below 2.
func (p *Policy) AheadFrom(a *keystate.Answer, hot float64) float64 {
	end := p.Times().RefreshAhead * p.wholeLife(a.Version, a.TTL).Seconds()
	return min(hot, max(2, hot*end))
}

// wholeLife returns the TTL that a value had when it was loaded, which is when its version was
// issued. If a clock is ahead, the result can be as little as half of that.
func (p *Policy) wholeLife(version uint64, ttl time.Duration) time.Duration {
	return p.Clock.Since(version) + ttl
}
