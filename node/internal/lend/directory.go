package lend

import (
	"context"
	"hash/maphash"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node/internal/lend/internal/pb"
)

const (
	// entryBytes is what a word of a key takes in the directory, with the unused room of a map.
	entryBytes = 32

	directoryShards = 16
)

// Each borrower has a slot of its own. A slotSet has a bit for each slot, in words of 64.
type slotSet []uint64

// bitOf returns where a slotSet has a slot.
func bitOf(slot int) (word int, bit uint64) { return slot / 64, 1 << (slot % 64) }

// with returns a copy of the set with more bits in a word.
func (s slotSet) with(word int, more uint64) slotSet {
	next := make(slotSet, max(len(s), word+1))
	copy(next, s)
	next[word] |= more
	return next
}

// all yields the slots in the set.
func (s slotSet) all(yield func(slot int) bool) {
	for word, set := range s {
		for ; set != 0; set &= set - 1 {
			if !yield(64*word + bits.TrailingZeros64(set)) {
				return
			}
		}
	}
}

// directory has the borrowers of each key. It may name too many, but never too few. So it keeps a
// key that the store has evicted.
type directory struct {
	shards   [directoryShards]shard
	bytes    atomic.Int64
	everyone atomic.Pointer[slotSet] // all that ever have borrowed
	emptying atomic.Bool             // all copies are being revoked, because the directory is full
	recalls  atomic.Uint64           // numbers the calls of RevokeAll
}

// shard is a part of a directory. Its maps are by the hashes of keys.
type shard struct {
	mu       sync.Mutex // guards following
	current  page
	recalled []page         // RevokeAll is revoking their copies
	changing map[uint64]int // keys that must not be lent now
}

type page struct {
	// borrowers has the words of each key's slotSet that are not 0, at the key's hash plus the
	// number of the word.
	borrowers map[uint64]uint64

	most   int    // the most words that it has had: a map does not shrink
	recall uint64 // which call of RevokeAll has taken it
}

func (g *Group) shardOf(key string) (*shard, uint64) {
	hash := maphash.String(g.seed, key)
	return &g.directory.shards[hash%directoryShards], hash
}

// Request is a Get or a write of another member. The zero Request is of no member.
type Request struct {
	From ID
	Sent uint64 // a reading of that member's clock, which never shows the same twice
}

// Lend lends a key to a member, and returns the Receipt for the reply. It is 0 if the key is not
// lent. The caller has read the value before. stillOwns must check again that the member is the
// key's owner, and holds that value: a write that came before the call has revoked nothing.
func (g *Group) Lend(r Request, key string, stillOwns func() bool) Receipt {
	b := g.node.members.Load().borrowers[r.From]
	if b == nil {
		return 0
	}
	// The receipt comes first. A revocation of this loan then belongs to its epoch or a later one.
	if receipt := b.grant(r.Sent); receipt != 0 && g.note(key, b.slot) && g.open.Load() && stillOwns() {
		return receipt
	}
	return 0
}

// note notes a borrower of a key. It returns false if the key must not be lent.
func (g *Group) note(key string, slot int) bool {
	d := &g.directory
	if d.bytes.Load() >= g.cfg.DirectoryBytes() {
		g.empty()
		return false
	}
	word, bit := bitOf(slot)
	for all := d.everyone.Load(); word >= len(*all) || (*all)[word]&bit == 0; all = d.everyone.Load() {
		d.everyone.CompareAndSwap(all, new(all.with(word, bit)))
	}
	s, hash := g.shardOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changing[hash] > 0 {
		return false
	}
	p := &s.current
	if p.borrowers == nil {
		p.borrowers = make(map[uint64]uint64)
	}
	if p.borrowers[hash+uint64(word)] |= bit; len(p.borrowers) > p.most {
		p.most++
		g.account(entryBytes)
	}
	return true
}

// empty begins to empty a directory that is full. Most of its keys are those that the borrowers
// have evicted long ago, and the others are soon lent again.
func (g *Group) empty() {
	if d := &g.directory; d.emptying.CompareAndSwap(false, true) {
		g.node.cfg.Go(func() {
			defer d.emptying.Store(false)
			g.RevokeAll()()
		})
	}
}

// LimitDirectory empties the directory if it takes more than bytes. That takes a lease at most.
func (g *Group) LimitDirectory(bytes int64) {
	if g.directory.bytes.Load() > bytes {
		g.RevokeAll()()
	}
}

func (g *Group) account(bytes int64) {
	g.directory.bytes.Add(bytes)
	g.cfg.Reserve(bytes)
}

// borrowersLocked returns the borrowers of a key in a shard, or nil if there are none.
func (d *directory) borrowersLocked(s *shard, hash uint64) (borrowers slotSet) {
	for word := range *d.everyone.Load() {
		set := s.current.borrowers[hash+uint64(word)]
		for _, p := range s.recalled {
			set |= p.borrowers[hash+uint64(word)]
		}
		if set != 0 {
			borrowers = borrowers.with(word, set)
		}
	}
	return borrowers
}

// IsLent reports whether a member may have a copy of a key.
func (g *Group) IsLent(key string) bool {
	if g.directory.bytes.Load() == 0 {
		return false
	}
	s, hash := g.shardOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	return g.directory.borrowersLocked(s, hash) != nil
}

// Revoke calls change once no member serves a copy of a key any more. That takes a lease at most.
// The key is not lent until change has returned. If ctx ends first, Revoke returns false, and does
// not call change.
//
// The sender of write must keep no copy of the key that it has asked for before write.Sent.
func (g *Group) Revoke(ctx context.Context, write Request, key string, change func()) (revoked bool) {
	s, hash := g.shardOf(key)
	borrowers := g.directory.beginChange(s, hash)
	defer func() { s.endChange(hash, borrowers, revoked) }()
	if borrowers != nil && !g.await(ctx, g.revoke(borrowers, write, &pb.Key{Group: g.hash, Key: []byte(key)})) {
		return false
	}
	change()
	return true
}

// RevokeIfLent is Revoke for a key that has changed already, or that the store has lost.
func (g *Group) RevokeIfLent(ctx context.Context, key string) bool {
	return !g.IsLent(key) || g.Revoke(ctx, Request{}, key, func() {})
}

func (d *directory) beginChange(s *shard, hash uint64) (borrowers slotSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changing == nil {
		s.changing = make(map[uint64]int)
	}
	s.changing[hash]++
	return d.borrowersLocked(s, hash)
}

// endChange forgets the borrowers of a key. Until now, a concurrent change had to find them.
func (s *shard) endChange(hash uint64, borrowers slotSet, revoked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if revoked {
		for word := range borrowers {
			delete(s.current.borrowers, hash+uint64(word))
		}
	}
	if s.changing[hash]--; s.changing[hash] == 0 {
		delete(s.changing, hash)
	}
}

// RevokeAll begins to revoke the copies of all keys. It does not block. The caller must call wait,
// which returns once no member serves a copy from before.
func (g *Group) RevokeAll() (wait func()) {
	d := &g.directory
	if d.bytes.Load() == 0 {
		return func() {}
	}
	recall := d.recalls.Add(1)
	d.eachShard(func(s *shard) {
		if s.current.most > 0 {
			s.current.recall = recall
			s.recalled, s.current = append(s.recalled, s.current), page{}
		}
	})
	tickets := g.revoke(*d.everyone.Load(), Request{}, &pb.Key{Group: g.hash, All: true})
	return func() {
		g.await(g.node.cfg.Context, tickets)
		d.eachShard(func(s *shard) {
			if i := slices.IndexFunc(s.recalled, func(p page) bool { return p.recall == recall }); i >= 0 {
				g.account(-entryBytes * int64(s.recalled[i].most))
				s.recalled = slices.Delete(s.recalled, i, i+1)
			}
		})
	}
}

func (d *directory) eachShard(do func(*shard)) {
	for i := range d.shards {
		s := &d.shards[i]
		s.mu.Lock()
		do(s)
		s.mu.Unlock()
	}
}

// revoke sends a revocation to the borrowers in some slots, unless a write has returned the copy.
func (g *Group) revoke(set slotSet, write Request, key *pb.Key) (tickets []ticket) {
	bySlot := g.node.members.Load().bySlot
	for slot := range set.all {
		b := bySlot[slot]
		if b == nil || b.hasReturned(write) {
			continue
		}
		t, revoked := b.revoke(g.cfg.Name, key)
		if tickets = append(tickets, t); revoked {
			g.revocations.Add(1)
		}
	}
	return tickets
}

// await waits for revocations. It returns false if ctx ends first.
func (g *Group) await(ctx context.Context, tickets []ticket) bool {
	waited := false
	for _, t := range tickets {
		lapsed, ok := t.await(ctx)
		if !ok {
			return false
		}
		waited = waited || lapsed
	}
	if waited {
		g.leaseWaits.Add(1)
	}
	return true
}
