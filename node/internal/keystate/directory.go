package keystate

import (
	"hash/maphash"
	"math/bits"
	"slices"
	"sync/atomic"
)

// The directory has the borrowers of each key that this member owns. It may name too many, but
// never too few. So it keeps a key that the store has evicted. Package nearcache has the rules for
// copies.

// DirectoryEntryBytes is what a word of a key takes in the directory, with the unused room of a
// map.
const DirectoryEntryBytes = 32

// Slots is a set of borrowers. Each has a slot of its own, which is a bit in words of 64.
type Slots []uint64

// with returns a copy of the set with more bits in a word.
func (s Slots) with(word int, more uint64) Slots {
	next := make(Slots, max(len(s), word+1))
	copy(next, s)
	next[word] |= more
	return next
}

// All yields the slots in the set.
func (s Slots) All(yield func(slot int) bool) {
	for word, set := range s {
		for ; set != 0; set &= set - 1 {
			if !yield(64*word + bits.TrailingZeros64(set)) {
				return
			}
		}
	}
}

// directory is what the shards' parts of the directory share.
type directory struct {
	// seed is random, because chosen keys with the same hash could keep each other from being
	// revoked.
	seed maphash.Seed

	bytes    atomic.Int64
	everyone atomic.Pointer[Slots] // all that ever have borrowed
}

func (d *directory) idOf(key string) uint64 { return maphash.String(d.seed, key) }

// directoryPart is a shard's part of the directory. The shard's lock guards it.
type directoryPart struct {
	current  page
	recalled []*page        // their copies are being revoked
	revoking map[uint64]int // counts the writes of keys that must not be lent now, by their ids
}

type page struct {
	// borrowers has the words of each key's Slots that are not 0, at the key's id plus the number
	// of the word.
	borrowers map[uint64]uint64

	most int // the most words that it has had: a map does not shrink
}

// NoteBorrower notes a borrower of a key. It returns false if the key must not be lent, because its
// copies are being revoked.
func (t *Table) NoteBorrower(key string, slot int) bool {
	d, word, bit := &t.directory, slot/64, uint64(1)<<(slot%64)
	for all := d.everyone.Load(); word >= len(*all) || (*all)[word]&bit == 0; all = d.everyone.Load() {
		d.everyone.CompareAndSwap(all, new(all.with(word, bit)))
	}
	s, id := t.shard(t.Hash(key)), d.idOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lent.revoking[id] > 0 {
		return false
	}
	p := &s.lent.current
	if p.borrowers == nil {
		p.borrowers = make(map[uint64]uint64)
	}
	p.borrowers[id+uint64(word)] |= bit
	if len(p.borrowers) > p.most {
		p.most++
		t.growDirectory(DirectoryEntryBytes)
	}
	return true
}

// DirectoryBytes returns the memory that the directory takes. It counts towards the store's budget.
func (t *Table) DirectoryBytes() int64 { return t.directory.bytes.Load() }

func (t *Table) growDirectory(bytes int64) {
	t.directory.bytes.Add(bytes)
	t.cfg.Cache.Reserve(bytes)
}

// Borrowers returns the members that may have a copy of a key, or nil if there are none.
func (t *Table) Borrowers(key string) Slots {
	if t.DirectoryBytes() == 0 {
		return nil
	}
	s := t.lockShard(t.Hash(key))
	defer s.mu.Unlock()
	return t.borrowersLocked(s, key)
}

func (t *Table) borrowersLocked(s *shard, key string) (borrowers Slots) {
	if len(s.lent.current.borrowers)+len(s.lent.recalled) == 0 {
		return nil
	}
	id := t.directory.idOf(key)
	for word := range *t.directory.everyone.Load() {
		set := s.lent.current.borrowers[id+uint64(word)]
		for _, p := range s.lent.recalled {
			set |= p.borrowers[id+uint64(word)]
		}
		if set != 0 {
			borrowers = borrowers.with(word, set)
		}
	}
	return borrowers
}

// beginRevokingLocked reports whether the key of a write is lent. Then it is not lent again until
// the write has ended.
func (t *Table) beginRevokingLocked(s *shard, w *Write) bool {
	w.Borrowers = t.borrowersLocked(s, w.Key)
	if w.Borrowers == nil {
		return false
	}
	if s.lent.revoking == nil {
		s.lent.revoking = make(map[uint64]int)
	}
	s.lent.revoking[t.directory.idOf(w.Key)]++
	return true
}

// endRevokingLocked forgets the borrowers of a key. Until now, a concurrent write had to find them.
func (t *Table) endRevokingLocked(s *shard, w *Write) {
	if w.Borrowers == nil {
		return
	}
	id := t.directory.idOf(w.Key)
	if w.revoked {
		for word := range w.Borrowers {
			delete(s.lent.current.borrowers, id+uint64(word))
		}
	}
	s.lent.revoking[id]--
	if s.lent.revoking[id] == 0 {
		delete(s.lent.revoking, id)
	}
}

// Recall begins to empty the directory, and returns all members that may have copies. The caller
// must revoke these, and then call forget. Until then, writes still find their borrowers.
func (t *Table) Recall() (borrowers Slots, forget func()) {
	if t.DirectoryBytes() == 0 {
		return nil, func() {}
	}
	taken := make(map[*shard]*page)
	t.eachShard(func(s *shard) {
		if l := &s.lent; l.current.most > 0 {
			taken[s] = new(l.current)
			l.recalled, l.current = append(l.recalled, taken[s]), page{}
		}
	})
	return *t.directory.everyone.Load(), func() {
		t.eachShard(func(s *shard) {
			if i := slices.Index(s.lent.recalled, taken[s]); i >= 0 {
				t.growDirectory(-DirectoryEntryBytes * int64(taken[s].most))
				s.lent.recalled = slices.Delete(s.lent.recalled, i, i+1)
			}
		})
	}
}
