package nearcache

import (
	"hash/maphash"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A copy adds one request to its key's next write, and saves one request per hit. If this member
// reads a key more often than it is written, most of its copies are served before they are revoked.
// So a key's score rises when a copy is dropped unserved, and falls when a served copy is dropped.
//
// While a key is not borrowed, its fetches give the same information: a copy would have been served
// if the next fetch returns the same version. So a key is borrowed again as soon as its writes have
// become rare.

const (
	// scores is the number of scores per group. Keys share scores by hash, so if most keys are
	// written more often than they are read, a new key is assumed to behave the same way.
	scores = 512

	// A key is not borrowed once its score reaches the threshold wasteful. For a key that is read
	// twice as often as it is written, the probability of that is below 1%.
	wasteful = 8
	maxScore = 15

	// One in retryEvery fetches borrows a key despite its score. A rare key needs this: other keys
	// overwrite its slot in demand.fetched, so its versions cannot be compared.
	retryEvery = 16

	// A score is forgotten after scoreFor without a change.
	scoreFor = 10 * time.Second
)

// demand holds a group's scores. The low byte of each word is the score, and the upper bytes are
// the time of its last change, in seconds. Concurrent changes may overwrite each other.
type demand struct {
	ofKeys [scores]atomic.Uint32

	// fetched records, for each score, the last fetch whose value was not lent: the high 32 bits of
	// the key's hash, and the low 32 bits of the version.
	fetched [scores]atomic.Uint64

	// usual is the default for unknown scores. It is updated only when a score is first set, so
	// that a few keys with many writes do not prevent all others from being borrowed.
	usual atomic.Uint32
}

const demandBytes = (4 + 8) * scores

// IsWorthBorrowing reports whether a copy of a key would probably be served before it is revoked.
func (c *Coordinator) IsWorthBorrowing(key string) bool {
	all := c.demand.Load()
	if all == nil {
		return true
	}
	score, _ := all.scoreOf(maphash.String(c.seed, key), c.second())
	return score < wasteful || rand.N(retryEvery) == 0
}

// NoteDropped notes that a copy was dropped for a write, and whether it was ever served.
func (c *Coordinator) NoteDropped(key string, served bool) {
	if c.demand.Load() == nil && c.demand.CompareAndSwap(nil, new(demand)) {
		c.cfg.Cache.Reserve(demandBytes)
	}
	c.demand.Load().note(maphash.String(c.seed, key), c.second(), served)
}

// NoteUnlent records the version of a fetched value that was not lent, to update the key's score.
func (c *Coordinator) NoteUnlent(key string, version uint64) {
	all := c.demand.Load()
	if all == nil {
		return
	}
	hash := maphash.String(c.seed, key)
	this := hash>>32<<32 | uint64(uint32(version))
	if last := all.fetched[hash%scores].Swap(this); last>>32 == this>>32 {
		all.note(hash, c.second(), last == this)
	}
}

// note lowers the score for hash if a copy was served, and otherwise raises it.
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

// scoreOf returns the score for hash, or d.usual if that score is unknown.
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

func (c *Coordinator) second() uint32 { return uint32(c.node.now() / time.Second) }
