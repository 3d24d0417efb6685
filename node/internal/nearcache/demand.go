package nearcache

import (
	"hash/maphash"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A copy costs its key's next write a request, and saves one for each hit. If this member reads a
// key more often than it is written, most of its copies are served before they are revoked. So a
// score goes up for each copy that was never served, and down for each other one.
//
// While a key is not borrowed, its fetches give the same information: a copy would have been served
// if the next fetch returns the same version. So a key is borrowed again as soon as its writes have
// become rare.

const (
	// scores is how many scores a group has. Keys share them. If most keys are written more often
	// than they are read, a new key is therefore assumed to be like them.
	scores = 512

	// A key is not borrowed once its score reaches wasteful. A key that is read twice as often as
	// it is written gets there less than one time in a hundred.
	wasteful = 8
	maxScore = 15

	// One in retryEvery fetches of such a key borrows it nevertheless. Two fetches of a rare key
	// cannot be compared, because others with its score come in between.
	retryEvery = 16

	// A score is forgotten after scoreFor without a change.
	scoreFor = 10 * time.Second
)

// demand has the scores. The lowest byte of each is the score, and the others are the second of its
// last change. Concurrent changes may overwrite each other.
type demand struct {
	ofKeys [scores]atomic.Uint32

	// fetched has the last fetch for each score that was not lent: the high half of the key's hash,
	// and the low half of the version.
	fetched [scores]atomic.Uint64

	// usual is the default for unknown scores. Only the first copy of each score counts for it, so
	// that a few keys with many writes do not keep all others from being borrowed.
	usual atomic.Uint32
}

const demandBytes = (4 + 8) * scores

// IsWorthBorrowing reports whether a copy of a key would probably be served before it is revoked.
func (g *Group) IsWorthBorrowing(key string) bool {
	all := g.demand.Load()
	if all == nil {
		return true
	}
	score, _ := all.scoreOf(maphash.String(g.seed, key), g.second())
	return score < wasteful || rand.N(retryEvery) == 0
}

// NoteDropped notes that a copy was dropped for a write, and whether it was ever served.
func (g *Group) NoteDropped(key string, served bool) {
	if g.demand.Load() == nil && g.demand.CompareAndSwap(nil, new(demand)) {
		g.cfg.Cache.Reserve(demandBytes)
	}
	g.demand.Load().note(maphash.String(g.seed, key), g.second(), served)
}

// NoteUnlent notes the version of a value that was fetched, and not lent.
func (g *Group) NoteUnlent(key string, version uint64) {
	all := g.demand.Load()
	if all == nil {
		return
	}
	hash := maphash.String(g.seed, key)
	this := hash>>32<<32 | uint64(uint32(version))
	if last := all.fetched[hash%scores].Swap(this); last>>32 == this>>32 {
		all.note(hash, g.second(), last == this)
	}
}

// note counts a copy for the score of the keys with hash.
func (d *demand) note(hash uint64, now uint32, served bool) {
	score, known := d.scoreOf(hash, now)
	if served {
		score = max(score, 1) - 1
	} else {
		score = min(score+1, maxScore)
	}
	d.ofKeys[hash%scores].Store(now<<8 | isKnown | score)
	if !known {
		d.usual.Store(now<<8 | isKnown | score)
	}
}

// scoreOf returns the score of the keys with hash, or the usual one if that is not known.
func (d *demand) scoreOf(hash uint64, now uint32) (score uint32, known bool) {
	if score, known = scoreIn(&d.ofKeys[hash%scores], now); !known {
		score, _ = scoreIn(&d.usual, now)
	}
	return score, known
}

// isKnown distinguishes a score of 0 from no score.
const isKnown = 0x80

func scoreIn(slot *atomic.Uint32, now uint32) (score uint32, known bool) {
	s := slot.Load()
	if s&isKnown == 0 || (now-s>>8)<<8>>8 > uint32(scoreFor/time.Second) {
		return 0, false
	}
	return s & (isKnown - 1), true
}

func (g *Group) second() uint32 { return uint32(g.node.now() / time.Second) }
