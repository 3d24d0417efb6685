package keystate

import (
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// A value that one member sends to another, as in a handoff, races with the writes of its key:
//
//  1. Member A checks that its value is current, and sends it to B. The request is delayed.
//  2. The key is written. B applies the write and records a tombstone. The write returns.
//  3. B forgets the tombstone, because of its age or for lack of memory. Or B could record none,
//     because it lacked the group or dropped entries wholesale. Or the value has the higher
//     version, because it was loaded on a machine whose clock is ahead.
//  4. The request arrives. By versions alone, B would store the value and undo the write.
//
// So the request says when step 1 happened, as a lower bound on B's own monotonic clock. B stores
// the value only if it still knows every write of the key that has arrived since, and none of them
// replaces the value. A write replaces a written value by its version, and any loaded value.
//
// A refusal says nothing about the value, only that the proof is missing. A checks the value again
// and resends it. By then step 2 has reached A too, or else the owner repeats it at B once it does.

// MaxTransit is how long after its sender's check a value may be stored. It is part of the
// protocol. It is below MinVersionFor, so no write that matters is forgotten for its age.
const MaxTransit = 30 * time.Second

// Transit describes how a value has come from another member.
type Transit struct {
	// Checked is no later than the sender's last check that the value is current. It is zero if the
	// sender lacks transit checks. Then only versions are compared.
	Checked time.Time

	// IsBulk is true for an entry of a batch or a snapshot, which is never the delivery of a write.
	IsBulk bool
}

// Reception is the result of Receive.
type Reception uint8

// The results of Receive.
const (
	Held     Reception = iota // the store holds the entry now
	Rejected                  // it is too large, or older than the key's owned entry or last write
	Unproven                  // a write since the sender's check may have replaced it
)

// Receive is like PutIfNewer for an entry that another member has sent. An Unproven entry is
// neither stored nor remembered as a write.
func (t *Table) Receive(hash uint64, key string, e lru.Entry, transit Transit) Reception {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if !transit.Checked.IsZero() && t.mayUndoWriteLocked(s, hash, key, e.Version, transit.Checked) {
		if s.minVersions.forgotten != nil {
			s.minVersions.await(hash, t.elapsed())
		}
		return Unproven
	}
	s.minVersions.endAwait(hash)
	if t.putLocked(s, hash, key, e, transit) {
		return Held
	}
	return Rejected
}

// mayUndoWriteLocked reports whether versions would admit a value that a write may have replaced
// after the time checked.
func (t *Table) mayUndoWriteLocked(s *shard, hash uint64, key string, version uint64, checked time.Time) bool {
	since := checked.Sub(t.instants.zero)
	switch {
	case version < t.minVersionLocked(s, hash, key):
		return false
	case time.Since(checked) >= MaxTransit:
		return true
	case since < s.minVersions.allArrived, since < s.minVersions.lastForgotten(hash):
		return true
	case hlc.IsWrite(version):
		return false
	}
	isWritten := s.minVersions.find(hash).arrived > since
	t.Prefixes.each(key, func(p prefixInvalidation) { isWritten = isWritten || p.heard.After(checked) })
	return isWritten
}

// UnwrittenFor returns for how long no write of a key has arrived, up to MaxTransit. A hold counts
// as a write, because a value that is loaded under it outlives its invalidation.
func (t *Table) UnwrittenFor(hash uint64, key string) time.Duration {
	if t.Holds.isPending(key) { // first: the invalidation is applied before its hold is released
		return 0
	}
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	m := &s.minVersions
	unwritten := min(t.elapsed()-max(m.allArrived, m.lastForgotten(hash), m.find(hash).arrived), MaxTransit)
	t.Prefixes.each(key, func(p prefixInvalidation) { unwritten = min(unwritten, time.Since(p.heard)) })
	return unwritten
}

// arrivalOf returns the time of arrival for the tombstone of a received value that was Set. A bulk
// entry is dated back to its write. Otherwise a large handoff would push recent writes out of the
// tombstones, and then refuse its own entries because tombstones were forgotten.
func (t *Table) arrivalOf(version uint64, transit Transit) time.Duration {
	if !transit.IsBulk {
		return t.elapsed()
	}
	written := t.elapsed() - t.cfg.Clock.Since(version)
	if transit.Checked.IsZero() {
		return written
	}
	return min(written, transit.Checked.Sub(t.instants.zero))
}
