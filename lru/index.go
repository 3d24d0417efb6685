package lru

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/cpu"
)

const (
	// The index has one bank for each bankBytes of the budget. Banks are small, so that growing the
	// table of one takes only microseconds, and that few keys of a bank have the same tag. Looking
	// up a new key reads the record of each key with its tag, which takes as long as the rest.
	bankBytes = 128 << 10

	// maxBanks limits the memory of the banks themselves to 4 MiB.
	maxBanks = 1 << 18
)

// An index finds the records of keys. Readers need no lock. Writers hold the mutex of the key's
// shard, so a slot that a writer has found stays the same, except for its uses.
//
// Keys are hashed with a secret seed, so an attacker cannot choose keys that collide. The lowest
// bits of a hash select the shard. These and the next bits select the bank. The highest bits are
// the tag.
type index struct {
	seed maphash.Seed

	// all is noBanks until the first store. After that, only regroup replaces it.
	all atomic.Pointer[bankSet]

	chunks chunks
	bytes  atomic.Int64 // of all tables

	bankCount atomic.Int64 // a power of two; bank i belongs to shard i % len(Cache.shards)
	allocated sync.Once

	// regrouping is read-locked by those who go through all banks, and lock one shard at a time. It
	// is taken before shard.mu.
	regrouping sync.RWMutex
}

// A bankSet is the banks of an index. It is never changed, and fills a cache line of its own.
type bankSet struct {
	first *bank
	mask  uint64 // the number of banks minus 1
	_     [48]byte
}

func newBankSet(n int) *bankSet {
	banks := make([]bank, n)
	for i := range banks {
		banks[i].setTable(emptyTable)
	}
	return &bankSet{first: &banks[0], mask: uint64(n - 1)}
}

func (s *bankSet) banks() []bank { return unsafe.Slice(s.first, s.mask+1) }

// noBanks has the only bank of all caches that have stored nothing yet. That is never changed.
var noBanks = newBankSet(1)

// A bank holds the slots of keys whose hashes end in the same bits.
//
// It has the address and the size of its table itself. With a pointer to them, each lookup in a
// large cache would wait for memory once more.
type bank struct {
	// resizes counts how often the table was replaced. The present one is at resizes%2 in first and
	// in buckets. The other place is empty, so that the previous table can be freed.
	resizes atomic.Uint32
	entries uint32 // guarded by shard.mu
	first   [2]atomic.Pointer[bucket]
	buckets [2]atomic.Uint32 // their number
}

const bankCost = int64(unsafe.Sizeof(bank{}))

// table returns the table of a bank.
func (bk *bank) table() table { return table{unsafe.Slice(bk.parts())} }

// parts returns the first bucket of the table and their number. If the table was replaced while
// these were read, they may not belong together, so it reads them again.
func (bk *bank) parts() (first *bucket, buckets uint32) {
	for {
		resizes := bk.resizes.Load()
		first, buckets = bk.first[resizes&1].Load(), bk.buckets[resizes&1].Load()
		if bk.resizes.Load() == resizes {
			return first, buckets
		}
	}
}

// setTable replaces the table. The caller holds shard.mu.
func (bk *bank) setTable(t table) {
	last := bk.resizes.Load()
	next := last + 1
	bk.first[next&1].Store(&t.buckets[0])
	bk.buckets[next&1].Store(uint32(len(t.buckets)))
	bk.resizes.Store(next)
	bk.first[last&1].Store(nil)
	bk.buckets[last&1].Store(0)
}

// home returns the home bucket of a tag.
func (bk *bank) home(tag uint64) *bucket {
	first, buckets := bk.parts()
	return (*bucket)(unsafe.Add(unsafe.Pointer(first), homeOf(tag, uint64(buckets))*bucketBytes))
}

// banksFor returns the number of banks for a budget. It is a power of two.
func banksFor(maxBytes int64) int {
	n := min(max(maxBytes/bankBytes, 1), maxBanks)
	return 1 << (bits.Len64(uint64(n)) - 1)
}

func (x *index) init(banks int) {
	x.bankCount.Store(int64(banks))
	x.seed = maphash.MakeSeed()
	x.all.Store(noBanks)
	x.chunks.init()
	x.chunks.maxUsed = maxChunks - spareIDs
}

// allocate makes the banks, unless there are any. A program may have thousands of caches that stay
// empty.
func (x *index) allocate() {
	x.allocated.Do(func() { x.all.Store(newBankSet(int(x.bankCount.Load()))) })
}

// banks returns all banks. There are none before the first store.
func (x *index) banks() []bank {
	if all := x.all.Load(); all != noBanks {
		return all.banks()
	}
	return nil
}

// clear removes all slots of a bank and frees their memory.
func (x *index) clear(bk *bank) {
	bk.entries = 0
	x.replace(bk, emptyTable)
}

// replace replaces the table of a bank. It clears the old table before any slot of the new one
// changes, so a reader that still uses the old table finds a valid slot or none.
func (x *index) replace(bk *bank, t table) {
	old := bk.table()
	bk.setTable(t)
	x.bytes.Add(t.cost() - old.cost())
	old.clear()
}

func (x *index) hash(key string) uint64 { return maphash.String(x.seed, key) }

func (x *index) hashBytes(key []byte) uint64 { return maphash.Bytes(x.seed, key) }

func (x *index) bank(hash uint64) *bank {
	all := x.all.Load()
	return (*bank)(unsafe.Add(unsafe.Pointer(all.first), hash&all.mask*uint64(bankCost)))
}

// prefetch loads the home bucket of a key into the processor's cache, and the next bucket, which
// has the slot if the home bucket was full.
func (x *index) prefetch(hash uint64) {
	cpu.PrefetchLines(unsafe.Pointer(x.bank(hash).home(hash>>tagShift)), 2)
}

// prefetchKeys is how many keys are prefetched at a time. The first-level cache has room for them.
const prefetchKeys = 32

// prefetchAll hashes keys, and loads their buckets and records into the processor's cache. Each
// loop needs what the one before has loaded.
func (x *index) prefetchAll(keys []string, hashes *[prefetchKeys]uint64) {
	var homes [prefetchKeys]*bucket
	for i, key := range keys {
		hashes[i] = x.hash(key)
		cpu.Prefetch(unsafe.Pointer(x.bank(hashes[i])))
	}
	for i, hash := range hashes[:len(keys)] {
		homes[i] = x.bank(hash).home(hash >> tagShift)
		cpu.Prefetch(unsafe.Pointer(homes[i]))
	}
	for i, b := range homes[:len(keys)] {
		if matches := candidatesFor(b.control.Load(), hashes[i]>>tagShift); matches != 0 {
			x.prefetchRecord(slot(b.slots[matches.first()].Load()))
		}
	}
}

// prefetchRecord loads the first two cache lines of a record. The slot may be outdated.
func (x *index) prefetchRecord(s slot) {
	if ch := x.chunks.get(s.id()); ch != nil {
		ch.prefetch(s.off(), 2)
	}
}

// A match is a record and its slot, as they were at one moment.
type match struct {
	word *atomic.Uint64
	slot slot
	recordRef
}

// find returns the record of a key.
func (x *index) find(hash uint64, key string) (m match, ok bool) {
	m.word, m.slot, m.recordRef = x.search(hash, key)
	return m, m.word != nil
}

// search returns the fields of a match. They are separate results because these are passed in
// registers; passing a match through memory would double the time. If there is none, word is nil.
func (x *index) search(hash uint64, key string) (word *atomic.Uint64, s slot, r recordRef) {
	t, tag := x.bank(hash).table(), hash>>tagShift
	b := t.home(tag)
	control := t.buckets[b].control.Load()
	for left := t.probes(control); ; left-- {
		for matches := candidatesFor(control, tag); matches != 0; matches = matches.rest() {
			word = &t.buckets[b].slots[matches.first()]
			if s, r = x.read(word, tag); s != 0 && string(r.keyBytes()) == key {
				return word, s, r
			}
		}
		if left == 0 {
			break
		}
		b = t.after(b)
		control = t.buckets[b].control.Load()
	}
	if !x.bank(hash).table().is(t) { // a resize moved the slots during the search
		return x.search(hash, key)
	}
	return nil, 0, recordRef{}
}

// findHash returns the record of a key of which only the hash is known.
func (x *index) findHash(hash uint64) (r recordRef, ok bool) {
	t, tag := x.bank(hash).table(), hash>>tagShift
	for word := range t.candidateWords(tag) {
		if s, r := x.read(word, tag); s != 0 && x.hashBytes(r.keyBytes()) == hash {
			return r, true
		}
	}
	if !x.bank(hash).table().is(t) {
		return x.findHash(hash)
	}
	return recordRef{}, false
}

// read returns the slot in a word and its record. If the slot is empty or has another tag, it
// returns 0.
func (x *index) read(word *atomic.Uint64, tag uint64) (s slot, r recordRef) {
	for {
		s = slot(word.Load())
		if s.tag() != tag || s == 0 {
			return 0, recordRef{}
		}
		if ch := x.chunks.get(s.id()); ch != nil && x.pointedTo(ch, word, s) {
			return s, recordRef{ch, ch.headerAt(s.off())}
		}
	}
}

// record returns the record of a slot. The caller makes sure that the slot does not change.
func (x *index) record(s slot) recordRef {
	ch := x.chunks.get(s.id())
	return recordRef{ch, ch.headerAt(s.off())}
}

// pointedTo reports whether a slot pointed to ch at some moment after the slot was read from its
// word. ch was found by the chunk ID in the slot.
//
// The ID of a chunk may pass to another chunk at any time. If the word still has the same address,
// and the ID still belongs to ch after that, then the slot pointed to ch in between.
func (x *index) pointedTo(ch *chunk, word *atomic.Uint64, s slot) bool {
	return slot(word.Load()).address() == s.address() && x.chunks.get(s.id()) == ch
}

// insert adds the slot of a record whose key is not in the index.
func (x *index) insert(hash uint64, s slot) {
	bk := x.bank(hash)
	if n := bk.slotsNeeded(); n > 0 {
		x.resize(bk, n)
	}
	bk.table().insert(s)
	bk.entries++
}

// insertBytes returns by how many bytes the next insert will make the index grow.
func (x *index) insertBytes(hash uint64) int64 {
	bk := x.bank(hash)
	n := bk.slotsNeeded()
	if n == 0 {
		return 0
	}
	return tableBytes(bucketsFor(n)) - bk.table().cost()
}

// slotsNeeded returns for how many slots a new table must have space before one more slot is added.
// It returns 0 if the present table is large enough.
func (bk *bank) slotsNeeded() int {
	if int(bk.entries) < bk.table().maxSlots() {
		return 0
	}
	return int(float64(bk.entries+1)/resizedLoad) + 1
}

// remove removes the slot in a word.
func (x *index) remove(hash uint64, word *atomic.Uint64) {
	bk := x.bank(hash)
	bk.table().remove(hash>>tagShift, word)
	bk.entries--
	x.shrink(bk, minLoad)
}

// shrink makes the table of a bank smaller if its load is below the given one.
func (x *index) shrink(bk *bank, load float64) {
	t := bk.table()
	if float64(bk.entries) >= load*float64(t.slots()) {
		return
	}
	if slots := int(float64(bk.entries)/resizedLoad) + 1; bucketsFor(slots) < len(t.buckets) {
		x.resize(bk, slots)
	}
}

func (x *index) resize(bk *bank, slots int) {
	t := newTable(slots)
	bk.table().moveTo(t)
	x.replace(bk, t)
}

// locate returns the word with the slot of a record, or nil if the record is no longer in the
// index.
func (x *index) locate(hash uint64, ch *chunk, off uint32) *atomic.Uint64 {
	return x.bank(hash).table().locate(newSlot(hash, ch.id, off))
}
