package lru

import (
	"iter"
	"math/bits"
	"sync/atomic"
	"unsafe"
)

const (
	bucketSlots = 7 // a bucket with its control word fills a cache line

	// Load factors. A table with a load above maxLoad grows, and one below minLoad shrinks at once.
	// Periodic maintenance shrinks a table below periodicMinLoad. After a resize the load is
	// resizedLoad. minLoad is low because a table that shrinks between removals would take back the
	// space that the next insert counts on. With loads that are 0.06 higher, an entry would take
	// one byte less, but a Set of a new key a twentieth longer.
	maxLoad         = 0.82
	resizedLoad     = 0.72
	minLoad         = 0.35
	periodicMinLoad = 0.62
)

// A table is a hash table of slots. The tag of a slot determines its home bucket. If that is full,
// the slot is in one of the next buckets. Readers need no lock. Writers hold shard.mu.
type table struct{ buckets []bucket }

// A bucket holds some slots and a control word. The control word tells which slots may have a given
// tag, so a lookup rarely reads more than one slot.
//
//	bits  0 to 55  for each slot, the lowest byte of its tag; an empty slot keeps its last byte
//	bits 56 to 63  how many buckets after this one a lookup must probe;
//	               unknownProbes means all buckets, and is never lowered
type bucket struct {
	control atomic.Uint64
	slots   [bucketSlots]atomic.Uint64
}

const (
	bucketBytes   = 8 * (1 + bucketSlots)
	probeShift    = 8 * bucketSlots
	unknownProbes = 1<<(64-probeShift) - 1
	lowestBits    = 0x0001010101010101 // the lowest bit of the byte of each slot
	highestBits   = lowestBits << 7
)

// emptyTable is the table of all banks without slots. Nothing is ever put into it.
var emptyTable = newTable(1)

// movedTable is the table of banks that regroup has replaced. Its control word sends Cache.read to
// the full search, which then finds the new bank.
var movedTable = func() table {
	t := newTable(1)
	t.buckets[0].setProbes(1)
	return t
}()

func newTable(slots int) table { return table{make([]bucket, bucketsFor(slots))} }

// is reports whether t and other are the same table, and not only equal.
func (t table) is(other table) bool {
	return unsafe.SliceData(t.buckets) == unsafe.SliceData(other.buckets)
}

func bucketsFor(slots int) int { return (slots + bucketSlots - 1) / bucketSlots }

func tableBytes(buckets int) int64 { return int64(buckets) * bucketBytes }

func (t table) slots() int { return len(t.buckets) * bucketSlots }

// maxSlots returns with how many slots the table must be replaced before one more is added.
func (t table) maxSlots() int {
	if t.is(emptyTable) {
		return 0
	}
	return int(maxLoad * float64(t.slots()))
}

func (t table) cost() int64 {
	if t.is(emptyTable) || t.is(movedTable) {
		return 0
	}
	return tableBytes(len(t.buckets))
}

func (t table) home(tag uint64) int { return int(homeOf(tag, uint64(len(t.buckets)))) }

// homeOf returns the home bucket of a tag among n buckets.
func homeOf(tag, n uint64) uint64 { return tag * n >> (64 - tagShift) }

func (t table) after(b int) int {
	if b++; b < len(t.buckets) {
		return b
	}
	return 0
}

// candidates is a set of slots of a bucket: the highest bit of a slot's byte is set if the slot may
// have the tag that was looked for.
type candidates uint64

// candidatesFor finds the bytes of a control word that are equal to the lowest byte of the tag.
// Equal bytes become 0 in differ, and the subtraction sets their highest bit. Few other bytes get
// that bit as well.
func candidatesFor(control, tag uint64) candidates {
	differ := control ^ tag&0xff*lowestBits
	return candidates((differ - lowestBits) &^ differ & highestBits)
}

func (c candidates) first() int { return bits.TrailingZeros64(uint64(c)) / 8 }

func (c candidates) rest() candidates { return c & (c - 1) }

// probes returns how many buckets after the bucket with this control word may hold slots whose home
// it is.
func (t table) probes(control uint64) int {
	if distance := int(control >> probeShift); distance < unknownProbes {
		return distance
	}
	return len(t.buckets) - 1
}

// setProbes sets how many buckets after b a lookup must probe.
func (b *bucket) setProbes(probes int) {
	b.control.Store(b.control.Load()&(1<<probeShift-1) | uint64(probes)<<probeShift)
}

// put stores a slot in an empty place.
func (b *bucket) put(i int, s slot) {
	b.slots[i].Store(uint64(s))
	shift := 8 * i
	b.control.Store(b.control.Load()&^(0xff<<shift) | s.tag()&0xff<<shift)
}

// insert adds a slot. There must be an empty place for it.
func (t table) insert(s slot) {
	home := t.home(s.tag())
	b, distance := home, 0
	for !t.buckets[b].add(s) {
		b = t.after(b)
		distance++
	}
	if control := t.buckets[home].control.Load(); distance > t.probes(control) {
		t.buckets[home].setProbes(min(distance, unknownProbes))
	}
}

// add adds a slot if the bucket is not full.
func (b *bucket) add(s slot) bool {
	for i := range b.slots {
		if b.slots[i].Load() == 0 {
			b.put(i, s)
			return true
		}
	}
	return false
}

// remove empties a word of t that holds a slot with this tag.
func (t table) remove(tag uint64, word *atomic.Uint64) {
	word.Store(0)
	home, b := t.home(tag), t.bucketOf(word)
	if b == home {
		return
	}
	distance := b - home
	if distance < 0 {
		distance += len(t.buckets)
	}
	if distance == int(t.buckets[home].control.Load()>>probeShift) && distance < unknownProbes {
		t.buckets[home].setProbes(t.countProbes(home, b, distance))
	}
}

// bucketOf returns the bucket that a word of t belongs to.
func (t table) bucketOf(word *atomic.Uint64) int {
	offset := uintptr(unsafe.Pointer(word)) - uintptr(unsafe.Pointer(unsafe.SliceData(t.buckets)))
	return int(offset / bucketBytes)
}

// countProbes returns the distance from the bucket home to the farthest slot whose home it is. No
// such slot is farther than the bucket b, at the given distance.
func (t table) countProbes(home, b, distance int) int {
	for ; distance > 0 && !t.hasSlotOf(home, b); distance-- {
		if b--; b < 0 {
			b = len(t.buckets) - 1
		}
	}
	return distance
}

// hasSlotOf reports whether bucket b holds a slot whose home bucket is home.
func (t table) hasSlotOf(home, b int) bool {
	for i := range t.buckets[b].slots {
		if s := slot(t.buckets[b].slots[i].Load()); s != 0 && t.home(s.tag()) == home {
			return true
		}
	}
	return false
}

// candidateWords yields the words of all slots that may have the tag.
func (t table) candidateWords(tag uint64) iter.Seq[*atomic.Uint64] {
	return func(yield func(*atomic.Uint64) bool) {
		b := t.home(tag)
		for left := t.probes(t.buckets[b].control.Load()); left >= 0; left-- {
			for matches := candidatesFor(t.buckets[b].control.Load(), tag); matches != 0; matches = matches.rest() {
				if !yield(&t.buckets[b].slots[matches.first()]) {
					return
				}
			}
			b = t.after(b)
		}
	}
}

// locate returns the word of the slot with this address, or nil.
func (t table) locate(address slot) *atomic.Uint64 {
	b := t.home(address.tag())
	for left := t.probes(t.buckets[b].control.Load()); left >= 0; left-- {
		if word := t.buckets[b].locate(address); word != nil {
			return word
		}
		b = t.after(b)
	}
	return nil
}

func (b *bucket) locate(address slot) *atomic.Uint64 {
	for matches := candidatesFor(b.control.Load(), address.tag()); matches != 0; matches = matches.rest() {
		if word := &b.slots[matches.first()]; slot(word.Load()).address() == address {
			return word
		}
	}
	return nil
}

// moveTo copies all slots to an empty table.
func (t table) moveTo(other table) {
	for s := range t.words() {
		other.insert(slot(s.Load()))
	}
}

// clear removes all slots, so that readers that still use t find nothing in it. The control words
// must stay: Cache.read would take the keys for missing.
func (t table) clear() {
	for word := range t.words() {
		word.Store(0)
	}
}

// words yields the words of all slots that are not empty.
func (t table) words() iter.Seq[*atomic.Uint64] {
	return func(yield func(*atomic.Uint64) bool) {
		for b := range t.buckets {
			for i := range t.buckets[b].slots {
				if word := &t.buckets[b].slots[i]; word.Load() != 0 && !yield(word) {
					return
				}
			}
		}
	}
}
