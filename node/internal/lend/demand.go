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
type demand [scores]atomic.Uint32

// IsWorthBorrowing reports whether a copy of a key would probably be served before it is revoked.
func (g *Group) IsWorthBorrowing(key string) bool {
	all := g.demand.Load()
	return all == nil || g.scoreIn(&all[maphash.String(g.seed, key)%scores]) < wasteful || rand.N(retryEvery) == 0
}

// NoteDropped notes that a copy was dropped for a write, and whether it was ever served.
func (g *Group) NoteDropped(key string, served bool) {
	if g.demand.Load() == nil && g.demand.CompareAndSwap(nil, new(demand)) {
		g.cfg.Store.Reserve(4 * scores)
	}
	slot := &g.demand.Load()[maphash.String(g.seed, key)%scores]
	score := g.scoreIn(slot)
	if served {
		score = max(score, 1) - 1
	} else {
		score = min(score+1, maxScore)
	}
	slot.Store(g.second()<<8 | score)
}

func (g *Group) scoreIn(slot *atomic.Uint32) uint32 {
	s := slot.Load()
	if s&0xff == 0 || (g.second()-s>>8)<<8>>8 > uint32(scoreFor/time.Second) {
		return 0
	}
	return s & 0xff
}

func (g *Group) second() uint32 { return uint32(g.node.now() / time.Second) }
