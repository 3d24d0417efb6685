package memo

import "hash/maphash"

// Decoded entries are evicted as in S3-FIFO (Yang et al., SOSP 2023), with CLOCK hands in place of
// its queues, so that a hit only sets a bit. A new entry is on probation. It is proven if it is
// used before the hand reaches it, or if its key was evicted a short time ago. Proven entries are
// evicted only to leave some room for the others, so a scan does not displace them.

const (
	// probationShare is the inverse of the share of the budget that proven entries leave.
	probationShare = 10

	// expiryProbes is how many slots are searched for expired entries before others are evicted.
	// They have more than one entry on average, so expired ones go faster than new ones come.
	expiryProbes = 8

	// maxTrials is how many entries are on trial at a time.
	maxTrials = 1024
)

// eviction is guarded by decoded.mu. Each hand is the index of the slot that it has seen last.
type eviction struct {
	evictions   uint64
	provenBytes int64
	ghosts      []uint32 // the hashes of evicted keys, each at an index that follows from it

	probationHand, provenHand, expiryHand int
}

// putOnTrial has the entry of a key dropped unless it is used soon. That is for a small value that
// was just loaded: many keys are read only once, and the entry costs more than another decoding.
func (d *decoded[K, V]) putOnTrial(key K) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trials = append(d.trials, key)
	if len(d.trials) <= maxTrials {
		return
	}
	oldest := d.trials[0]
	d.trials = d.trials[1:]
	if e := d.peek(oldest); e != nil && !e.isOwn && !e.used.Load() {
		d.replaceLocked(oldest, nil)
	}
}

// evictLocked evicts entries other than the newest one until all fit.
func (d *decoded[K, V]) evictLocked(maxBytes int64, newest *entry[V]) {
	if d.bytes > maxBytes {
		d.dropExpiredLocked(newest)
	}
	for d.bytes > maxBytes {
		isProven := d.provenBytes > maxBytes-maxBytes/probationShare
		if !d.turnHandLocked(isProven, newest) {
			d.turnHandLocked(!isProven, newest)
		}
	}
}

func (d *decoded[K, V]) dropExpiredLocked(newest *entry[V]) {
	now := d.now()
	for range expiryProbes {
		s := d.advanceLocked(&d.expiryHand)
		if e := s.entry.Load(); e != newest && e.hasEnded(now) && e.isOwn {
			d.replaceLocked(s.key, nil)
		}
	}
}

func (d *decoded[K, V]) advanceLocked(hand *int) *slot[K, V] {
	slots := d.allSlots()
	*hand = (*hand + 1) & (len(slots) - 1)
	return &slots[*hand]
}

// turnHandLocked evicts a proven entry, or else evicts or proves one that is on probation. It
// returns false if there is none besides the newest entry.
func (d *decoded[K, V]) turnHandLocked(isProven bool, newest *entry[V]) bool {
	hand, slots := &d.probationHand, len(d.allSlots())
	if isProven {
		hand = &d.provenHand
	}
	for step := range 2 * slots {
		s := d.advanceLocked(hand)
		e := s.entry.Load()
		if e == nil || e == newest || s.isProven != isProven {
			continue
		}
		wasUsed := e.used.Swap(false)
		switch {
		case wasUsed && !isProven:
			s.isProven = true
			d.provenBytes += e.bytes
			return true
		case !wasUsed || step >= slots: // readers may set the bits as fast as the hand clears them
			d.noteEvictedLocked(s.key)
			d.replaceLocked(s.key, nil)
			return true
		}
	}
	return false
}

func (d *decoded[K, V]) noteEvictedLocked(key K) {
	d.evictions++
	if len(d.ghosts) < d.entries/2 || len(d.ghosts) == 0 {
		d.ghosts = make([]uint32, d.entries)
	}
	at, hash := d.ghostLocked(key)
	*at = hash
}

func (d *decoded[K, V]) wasEvictedLocked(key K) bool {
	if len(d.ghosts) == 0 {
		return false
	}
	at, hash := d.ghostLocked(key)
	return *at == hash
}

// ghostLocked uses the high bits of the hash, because the hands evict in the order of the low ones.
func (d *decoded[K, V]) ghostLocked(key K) (at *uint32, hash uint32) {
	hash = uint32(maphash.Comparable(slotSeed, key) >> 32)
	return &d.ghosts[hash%uint32(len(d.ghosts))], hash
}
