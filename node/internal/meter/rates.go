package meter

import (
	"math/bits"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru"
)

// Rates estimates how often peers ask for the group's hottest keys. Its methods may be called
// concurrently.
//
// Each slot counts the queries for one key in the current second. A query for a colliding key
// decrements the count, and takes over the slot once the count is zero. So a scan of many keys
// neither displaces a hot key nor looks like one.
//
// The slots count towards MaxBytes. They are made when the first peer asks, because a node may have
// thousands of groups.
type Rates struct {
	Store *lru.Cache // of the group
	Since time.Time  // any fixed moment before the first query

	slots atomic.Pointer[[]atomic.Uint64] // the length is a power of two
}

const (
	// A group has a slot for each bytesPerSlot of MaxBytes, within these limits. If a rare key
	// shares a slot with a frequent one, its rate is not known.
	bytesPerSlot = 1 << 10
	minRateSlots = 64
	maxRateSlots = 4096

	// HotQPS is the rate at which a key is hot, in queries per second from all peers together. A
	// hot key is refreshed ahead of expiry.
	HotQPS = 10
)

// Observe counts a query, and returns the key's rate in queries per second.
func (r *Rates) Observe(hash uint64, at time.Time) float64 {
	slots := r.slots.Load()
	if slots == nil {
		slots = r.replaceSlots(nil, r.Store.MaxBytes())
	}
	slot, second := slotOf(*slots, hash), uint16(at.Sub(r.Since)/time.Second)
	for {
		old := slot.Load()
		s := unpackRate(old).after(second)
		s, rate := s.ask(uint16(hash >> 48))
		if slot.CompareAndSwap(old, s.pack()) {
			return float64(rate)
		}
	}
}

// Resize adapts the table to a new budget of the store. If its size changes, rates start at zero.
func (r *Rates) Resize(maxBytes int64) {
	if old := r.slots.Load(); old != nil && len(*old) != rateSlotsFor(maxBytes) {
		r.replaceSlots(old, maxBytes)
	}
}

func rateSlotsFor(maxBytes int64) int {
	wanted := min(max(maxBytes/bytesPerSlot, minRateSlots), maxRateSlots)
	return 1 << (bits.Len64(uint64(wanted)) - 1)
}

// replaceSlots replaces the table old, which may be nil, unless another goroutine already has.
func (r *Rates) replaceSlots(old *[]atomic.Uint64, maxBytes int64) *[]atomic.Uint64 {
	slots := make([]atomic.Uint64, rateSlotsFor(maxBytes))
	more := len(slots)
	if old != nil {
		more -= len(*old)
	}
	if r.slots.CompareAndSwap(old, &slots) {
		r.Store.Reserve(8 * int64(more))
	}
	return r.slots.Load()
}

func slotOf(slots []atomic.Uint64, hash uint64) *atomic.Uint64 {
	return &slots[hash&uint64(len(slots)-1)]
}

// Prefetch starts to load the memory that Observe needs for a key.
func (r *Rates) Prefetch(hash uint64) {
	if slots := r.slots.Load(); slots != nil {
		cpu.Prefetch(unsafe.Pointer(slotOf(*slots, hash)))
	}
}

type rateSlot struct {
	tag           uint16 // a part of the key's hash
	second        uint16 // the current second since Rates.Since; it wraps around
	before, count uint16 // queries in the previous and in the current second
}

// after returns the slot advanced to the given second. A query that is up to lateBy seconds older
// than the slot was delayed, and counts towards the slot's current second.
func (s rateSlot) after(second uint16) rateSlot {
	switch {
	case s.second-second <= lateBy:
		return s
	case second-s.second == 1:
		return rateSlot{tag: s.tag, second: second, before: s.count}
	}
	return rateSlot{tag: s.tag, second: second}
}

// lateBy is how many seconds late a query may be counted.
const lateBy = 60

// ask counts a query for the key with a tag, and returns the slot and the key's rate.
func (s rateSlot) ask(tag uint16) (rateSlot, uint16) {
	switch {
	case s.tag == tag:
		s.count += min(1, ^uint16(0)-s.count)
	case s.before == 0 && s.count == 0:
		s.tag, s.count = tag, 1
	default:
		s.before -= min(1, s.before)
		s.count -= min(1, s.count)
		return s, 0
	}
	return s, max(s.before, s.count)
}

func unpackRate(v uint64) rateSlot {
	return rateSlot{tag: uint16(v >> 48), second: uint16(v >> 32), before: uint16(v >> 16), count: uint16(v)}
}

func (s rateSlot) pack() uint64 {
	return uint64(s.tag)<<48 | uint64(s.second)<<32 | uint64(s.before)<<16 | uint64(s.count)
}
