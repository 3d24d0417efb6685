package lend

import (
	"hash/maphash"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A copy costs its key's next write a request, and saves one for each hit. If this member reads a
// key more often than it is written, most of its copies are served before they are revoked. So a
// score goes up for each copy that was never served, and down for each other one.

const (
	// scores is how many scores a group has. Keys share them. If most keys are written more often
	// than they are read, a key that is new therefore counts as such too.
	scores = 512

	// A key is not borrowed from the score wasteful on. A key that is read twice as often as it is
	// written gets there less than one time in a hundred.
	wasteful = 8
	maxScore = 15

	// One in retryEvery fetches of such a key borrows it nevertheless.
	retryEvery = 16

	// A score is forgotten after scoreFor without a revocation.
	scoreFor = 10 * time.Second
)

// demand has the scores. Each has the second of its last change above its lowest byte. Concurrent
// changes may overwrite each other.
type demand struct {
	ofKeys [scores]atomic.Uint32

	// usual stands in for the scores that are not known. Only the first copy of each score counts
	// for it, so that a few keys with many writes do not keep all others from being borrowed.
	usual atomic.Uint32
}

// IsWorthBorrowing reports whether a copy of a key would probably be served before it is revoked.
func (g *Group) IsWorthBorrowing(key string) bool {
	all := g.demand.Load()
	if all == nil {
		return true
	}
	score, _ := all.scoreOf(&all.ofKeys[maphash.String(g.seed, key)%scores], g.second())
	return score < wasteful || rand.N(retryEvery) == 0
}

// NoteDropped notes that a copy was dropped for a write, and whether it was ever served.
func (g *Group) NoteDropped(key string, served bool) {
	if g.demand.Load() == nil && g.demand.CompareAndSwap(nil, new(demand)) {
		g.cfg.Store.Reserve(4 * scores)
	}
	all, now := g.demand.Load(), g.second()
	slot := &all.ofKeys[maphash.String(g.seed, key)%scores]
	score, known := all.scoreOf(slot, now)
	if served {
		score = max(score, 1) - 1
	} else {
		score = min(score+1, maxScore)
	}
	if slot.Store(now<<8 | isKnown | score); !known {
		all.usual.Store(now<<8 | isKnown | score)
	}
}

// scoreOf returns the score in a slot, or the usual one if that is not known.
func (d *demand) scoreOf(slot *atomic.Uint32, now uint32) (score uint32, known bool) {
	if score, known = scoreIn(slot, now); !known {
		score, _ = scoreIn(&d.usual, now)
	}
	return score, known
}

// isKnown tells a score of 0 from none.
const isKnown = 0x80

func scoreIn(slot *atomic.Uint32, now uint32) (score uint32, known bool) {
	s := slot.Load()
	if s&isKnown == 0 || (now-s>>8)<<8>>8 > uint32(scoreFor/time.Second) {
		return 0, false
	}
	return s & (isKnown - 1), true
}

func (g *Group) second() uint32 { return uint32(g.node.now() / time.Second) }
