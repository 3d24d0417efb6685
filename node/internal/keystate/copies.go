package keystate

import (
	"hash/maphash"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

// The directory has the borrowers of each key that this member owns. It may list too many, but
// never too few, so it keeps a key even after the store has evicted it. Package nearcache has the
// rules for copies.

// DirectoryEntryBytes is the memory for one word of a key's Slots, including the map's overhead.
const DirectoryEntryBytes = 32

// Slots is a bit set of borrowers. Each borrower is assigned one bit, called its slot.
type Slots []uint64

// with returns a copy of s in which s[word] also has the bits that are set in more.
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

// Directory has the borrowers of a Table's keys. Its methods may be called concurrently.
type Directory struct {
	table *Table

	// seed is random, because crafted keys with colliding hashes could prevent each other's
	// revocation.
	seed maphash.Seed

	bytes    atomic.Int64
	everyone atomic.Pointer[Slots] // every member that has ever borrowed a key
}

func (d *Directory) idOf(key string) uint64 { return maphash.String(d.seed, key) }

// directoryPart is a shard's part of the directory. The shard's lock guards it.
type directoryPart struct {
	current  page
	recalled []*page        // pages that Recall has retired, until their copies are revoked
	revoking map[uint64]int // by key ID, the writes that are revoking; such keys are not lent
}

type page struct {
	// borrowers has the nonzero words of each key's Slots. The map key is the key's id plus the
	// index of the word.
	borrowers map[uint64]uint64

	most int // the peak len(borrowers), which sets the memory use: a map does not shrink
}

// NoteBorrower records that the member with the given slot borrows key. It returns false if the key
// must not be lent, because a write is revoking its copies.
func (d *Directory) NoteBorrower(key string, slot int) bool {
	word, bit := slot/64, uint64(1)<<(slot%64)
	for all := d.everyone.Load(); word >= len(*all) || (*all)[word]&bit == 0; all = d.everyone.Load() {
		d.everyone.CompareAndSwap(all, new(all.with(word, bit)))
	}
	s := d.table.shard(d.table.Hash(key))
	id := d.idOf(key)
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
		d.grow(DirectoryEntryBytes)
	}
	return true
}

// Bytes returns the directory's memory use, which counts towards the store's budget.
func (d *Directory) Bytes() int64 { return d.bytes.Load() }

func (d *Directory) grow(bytes int64) {
	d.bytes.Add(bytes)
	d.table.cfg.Cache.Reserve(bytes)
}

// Borrowers returns the members that may have a copy of a key, or nil if there are none.
func (d *Directory) Borrowers(key string) Slots {
	if d.Bytes() == 0 {
		return nil
	}
	s := d.table.lockShard(d.table.Hash(key))
	defer s.mu.Unlock()
	return d.borrowersLocked(s, key)
}

func (d *Directory) borrowersLocked(s *shard, key string) (borrowers Slots) {
	if len(s.lent.current.borrowers)+len(s.lent.recalled) == 0 {
		return nil
	}
	id := d.idOf(key)
	for word := range *d.everyone.Load() {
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

// beginRevokingLocked sets w.Borrowers, and reports whether there are any. If so, NoteBorrower
// refuses to lend the key until endRevokingLocked is called.
func (d *Directory) beginRevokingLocked(s *shard, w *Write) bool {
	w.Borrowers = d.borrowersLocked(s, w.Key)
	if w.Borrowers == nil {
		return false
	}
	if s.lent.revoking == nil {
		s.lent.revoking = make(map[uint64]int)
	}
	s.lent.revoking[d.idOf(w.Key)]++
	w.isRevoking = true
	return true
}

// endRevokingLocked undoes beginRevokingLocked, and removes the key's borrowers if w has revoked
// their copies. They stay listed until now because a concurrent write must wait for them too.
func (d *Directory) endRevokingLocked(s *shard, w *Write) {
	if !w.isRevoking { // a Write may sleep and leave again, when the key has new borrowers
		return
	}
	w.isRevoking = false
	id := d.idOf(w.Key)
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
// must revoke those copies, and then call the function forget. Until then, writes still find them.
func (d *Directory) Recall() (borrowers Slots, forget func()) {
	if d.Bytes() == 0 {
		return nil, func() {}
	}
	taken := make(map[*shard]*page)
	d.table.eachShard(func(s *shard) {
		if l := &s.lent; l.current.most > 0 {
			taken[s] = new(l.current)
			l.recalled = append(l.recalled, taken[s])
			l.current = page{}
		}
	})
	return *d.everyone.Load(), func() {
		d.table.eachShard(func(s *shard) {
			if i := slices.Index(s.lent.recalled, taken[s]); i >= 0 {
				d.grow(-DirectoryEntryBytes * int64(taken[s].most))
				s.lent.recalled = slices.Delete(s.lent.recalled, i, i+1)
			}
		})
	}
}

// DropCopy removes this member's unexpired copy of a key after the owner has revoked it. It also
// detaches the key's running fetch, whose result is then not stored. The result held reports
// whether there was a copy, and read whether the copy was ever read.
//
// The fetch matters, because a revocation races with the reply that lends the key:
//
//  1. Borrower B starts a fetch. Owner O records B in its directory, and replies with the value.
//  2. The reply is delayed. A write reaches O, which sends B a revocation.
//  3. The revocation arrives first. B has no copy, and acknowledges. O forgets B, and the write
//     returns.
//  4. The reply arrives. B would store the old value, which no later write would revoke.
//
// Step 3 detaches the fetch. So no later Get joins it, and endLocked stores nothing in step 4.
func (t *Table) DropCopy(hash uint64, key string) (held, read bool) {
	s := t.shard(hash)
	// Check s.fetching first: otherwise a fetch could store its copy and end between the checks.
	if s.fetching.Load() == 0 && !t.hasCopy(key) {
		return false, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return t.dropCopyLocked(s, hash, key)
}

// ReplaceCopy is like DropCopy, but stores next in place of an older copy that has the same Tag and
// no TTL. The Tag names the loan, so both values are from one owner, whose versions only grow.
func (t *Table) ReplaceCopy(hash uint64, key string, next lru.Entry) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	s.underway[fetch].removeKey(hash, key)
	e, ok := t.cfg.Cache.Peek(key)
	if !ok || e.Kind != lru.Hot {
		return
	}
	succeeds := e.Tag == next.Tag && e.TTL == 0 && e.Version < next.Version
	if !succeeds || !t.storeLocked(s, hash, key, next) {
		t.cfg.Cache.RemoveCopy(key)
	}
}

// hasCopy reports whether the store has a copy of key. Unlike Cache.RemoveCopy, it takes no lock.
func (t *Table) hasCopy(key string) bool {
	e, ok := t.cfg.Cache.Peek(key)
	return ok && e.Kind == lru.Hot
}

func (t *Table) dropCopyLocked(s *shard, hash uint64, key string) (held, read bool) {
	s.underway[fetch].removeKey(hash, key)
	if !t.hasCopy(key) {
		return false, false
	}
	return t.cfg.Cache.RemoveCopy(key)
}

// OwnWrite is a write that this node sends to the key's owner.
type OwnWrite struct {
	// Sent is the write's hybrid logical time. Copies of the key requested earlier are not kept.
	Sent uint64

	// Flight is a fetch flight that Gets of the key can join to wait for the write's reply. It is
	// nil unless this member had a copy and may borrow again. The caller must end it with EndWrite.
	Flight *Flight

	Held bool // this member had a copy
	Read bool // the copy was ever read
}

// BeginWrite drops this member's copy of a key, like DropCopy, before it sends a write to the
// owner. If there was a copy and mayBorrow is true, it begins OwnWrite.Flight under the same lock,
// so that a concurrent write of the key with a higher version finds that flight and detaches it.
func (t *Table) BeginWrite(hash uint64, key string, now time.Time, mayBorrow bool) OwnWrite {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	at := t.StampAt(now)
	own := OwnWrite{Sent: at.version}
	own.Held, own.Read = t.dropCopyLocked(s, hash, key)
	if own.Held && mayBorrow {
		own.Flight = &Flight{hash: hash, key: key, mode: InBatch, waiters: 1} // a write may take long
		t.beginLocked(s, own.Flight, at)
	}
	return own
}

// EndWrite ends the flight of an OwnWrite, and reports whether the store has a copy from it. If out
// is nil, the flight's waiters fetch the key themselves.
func (t *Table) EndWrite(f *Flight, out *Outcome) (stored bool) {
	if out == nil {
		out = &Outcome{Answer: Answer{From: FromPeerLoad, Until: time.Unix(0, 0)}}
	}
	return t.finish(f, out)
}
