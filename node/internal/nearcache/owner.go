package nearcache

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

// Request identifies another member's Get or write. The zero value matches no member.
type Request struct {
	From ID
	Sent uint64 // from that member's clock, which is strictly increasing
}

// LendValue lends the given version of a key to the member that sent b, if b requests a copy. It
// returns the Receipt for the reply, or 0 if the key is not lent.
func (c *Coordinator) LendValue(b message.Borrow, hash uint64, key string, version uint64) Receipt {
	if !b.Wants.Has(hash) {
		return 0
	}
	return c.Lend(Request{From: ID(b.From), Sent: b.Asked}, key, func() bool {
		if !c.cfg.Claim.Acts(hash) {
			return false
		}
		e, held := c.cfg.Cache.Peek(key)
		return held && e.Kind == lru.Owned && e.Version == version && !c.cfg.IsHidden(key, e.Version)
	})
}

// Lend records r.From as a borrower of a key, and returns the Receipt for the reply, or 0 if the
// key is not lent. stillOwns must check that this member still owns the key and has the value that
// the caller has read: a write since that read would not have found the new borrower.
func (c *Coordinator) Lend(r Request, key string, stillOwns func() bool) Receipt {
	b := c.node.members.Load().borrowers[r.From]
	if b == nil {
		return 0
	}
	// The receipt is issued first, so that a revocation of this copy belongs to its generation or a
	// later one.
	receipt := b.grant(r.Sent)
	if receipt == 0 || !c.hasRoom() || !c.cfg.KeyState.Directory.NoteBorrower(key, b.slot) {
		return 0
	}
	if !c.open.Load() || !stillOwns() {
		return 0
	}
	return receipt
}

// A group's directory may use 1/roomyShare of the group's memory. If the store is too small for the
// member's own keys, the directory would evict them, so it gets only 1/shortShare. If copies
// compete with owned entries, it may temporarily get 1/competingShare: see directoryShare.
const (
	roomyShare     = 8
	competingShare = 16
	shortShare     = 512
)

// hasRoom reports whether the directory may grow. If not, it revokes all copies in the background.
// That is cheap: borrowers have already evicted most copies, and soon refetch the rest.
func (c *Coordinator) hasRoom() bool {
	if c.cfg.KeyState.Directory.Bytes() < max(c.cfg.Cache.MaxBytes()/c.directoryShare(), c.cfg.MinDirectoryBytes) {
		return true
	}
	if c.emptying.CompareAndSwap(false, true) {
		cost, _ := c.cfg.Cache.ByteCost()
		c.emptiedAtCost.Store(math.Float64bits(cost))
		c.node.cfg.Tasks.Go(func() {
			defer c.emptying.Store(false)
			c.RevokeAll()()
		})
	}
	return false
}

// directoryShare returns n such that the directory may use 1/n of the group's memory. Emptying the
// directory costs up to one fetch per key. So if copies compete for scarce memory, n stays at
// competingShare until each entry's space could have saved one fetch: see lru.Cache.ByteCost.
func (c *Coordinator) directoryShare() int64 {
	if !c.cfg.Cache.IsShort() {
		return roomyShare
	}
	cost, compete := c.cfg.Cache.ByteCost()
	// The difference may be negative, because the cost may restart at 0.
	sinceEmptied := math.Abs(cost - math.Float64frombits(c.emptiedAtCost.Load()))
	if compete && sinceEmptied*keystate.DirectoryEntryBytes < 1 {
		return competingShare
	}
	return shortShare
}

// Shrink revokes all copies if the directory exceeds its share of maxBytes. Call it before the
// store is resized to maxBytes, or the store would evict entries to make up for the directory. It
// takes a lease at most.
func (c *Coordinator) Shrink(maxBytes int64) {
	if c.cfg.KeyState.Directory.Bytes() > max(maxBytes/roomyShare, c.cfg.MinDirectoryBytes) {
		c.RevokeAll()()
	}
}

// IsLent reports whether a member may have a copy of a key.
func (c *Coordinator) IsLent(key string) bool { return c.cfg.KeyState.Directory.Borrowers(key) != nil }

// RevokeIfLent revokes the copies of a key that has changed already, or that the store has lost. It
// returns false if ctx ends first.
func (c *Coordinator) RevokeIfLent(ctx context.Context, key string) bool {
	if !c.IsLent(key) {
		return true
	}
	w := &Write{Write: keystate.Write{Hash: c.cfg.KeyState.Hash(key), Key: key, Action: keystate.Revoke, OutOfTurn: true}}
	defer c.cfg.KeyState.Writes.End(&w.Write)
	return c.Await(ctx, w) == keystate.Done
}

// RevokeAll begins to revoke the copies of all keys. It does not block. The caller must call the
// returned function, which blocks until no member serves a copy that was lent before RevokeAll.
func (c *Coordinator) RevokeAll() (wait func()) {
	borrowers, forget := c.cfg.KeyState.Directory.Recall()
	w := &Write{tickets: c.revoke(borrowers, Request{}, "", true, replacement{}), isBlameless: true}
	w.Action = keystate.Nothing
	w.OutOfTurn = true
	return func() {
		defer forget()
		defer c.cfg.KeyState.Writes.End(&w.Write)
		c.Await(c.node.cfg.Context, w)
	}
}

const (
	// maxOpenBytes limits the size of a borrower's unacknowledged revocations. Above the limit, all
	// of the borrower's copies are revoked instead.
	maxOpenBytes = 256 << 10

	// barredLeases is the number of lease durations for which a slow borrower is refused copies and
	// renewals. So a slow member delays writes once, and not again for each key.
	barredLeases = 20
)

// Receipt tells a borrower that a value is lent; 0 means that it is not. Bit 0 is set if the lease
// is renewed. The other bits are the borrower's generation, whose change revokes all its copies.
type Receipt uint64

func (r Receipt) generation() uint64 { return uint64(r >> 1) }
func (r Receipt) renews() bool       { return r&1 == 1 }

// remoteBorrower is what an owner knows of a member that may have copies of its keys.
type remoteBorrower struct {
	Member
	node *Node
	slot int

	mu         sync.Mutex // guards following
	generation uint64     // changing it revokes all of the borrower's copies
	hasCopies  bool       // a copy was lent in the current generation
	dismissed  bool       // it has left, and may not borrow
	asked      uint64     // the highest Request.Sent that got a Receipt

	until       time.Duration // when the borrower's lease expires, on the clock of Node.now
	barredUntil time.Duration

	open  keys   // the unacknowledged revocations of the current generation
	group string // the name of the last revocation's group, for statistics

	issued, answered uint64   // sequence numbers of the last issued and acknowledged revocations
	waiters          []waiter // woken by the next acknowledgment

	sending bool          // a revocation request is in flight, or sendOpen is running
	sent    time.Duration // when the last request began; its sender may read this without mu

	post     post // used only by the goroutine that set b.sending
	onAnswer func(answered bool)
}

// grant returns the Receipt for one copy, or 0 if the borrower may not borrow. A reply to a Get
// cannot carry revocations, so the Receipt renews the lease only if none is unacknowledged.
func (b *remoteBorrower) grant(sent uint64) Receipt {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.node.now()
	if !b.mayBorrowLocked(now) {
		return 0
	}
	b.hasCopies = true
	b.asked = max(b.asked, sent)
	if b.open.count > 0 {
		return Receipt(b.generation << 1)
	}
	b.until = now + b.node.cfg.Lease
	return Receipt(b.generation<<1 | 1)
}

// mayBorrowLocked reports whether the borrower may get a copy or a lease renewal. It refuses once a
// revocation is overdue, even before b.bar is called, since each renewal would delay another write.
func (b *remoteBorrower) mayBorrowLocked(now time.Duration) bool {
	isSlow := now < b.barredUntil || (b.sending && b.isOverdue(now))
	return !b.dismissed && !isSlow && b.node.cfg.Authority.Serves()
}

// isOverdue reports whether the last request with revocations should have been answered by now.
func (b *remoteBorrower) isOverdue(now time.Duration) bool {
	return now-b.sent > b.node.cfg.Lease/2
}

// renew answers a heartbeat with the unacknowledged revocations and, if allowed, a lease renewal.
func (b *remoteBorrower) renew() (reply []byte) {
	b.mu.Lock()
	m := b.payloadLocked()
	now := b.node.now()
	m.renewed = b.mayBorrowLocked(now)
	if m.renewed {
		b.until = now + b.node.cfg.Lease
	}
	reply = m.appendTo(nil)
	b.unlockAndPost(now) // the reply may be lost, so the revocations still need their own request
	return reply
}

// payloadLocked returns the unacknowledged revocations. Encode them before unlocking mu.
func (b *remoteBorrower) payloadLocked() payload {
	return payload{kind: kindRevoke, generation: b.generation, revoked: b.open, last: b.issued}
}

// beginGenerationLocked revokes all of the borrower's copies. The new generation counts as one
// revocation, which replaces all unacknowledged revocations.
func (b *remoteBorrower) beginGenerationLocked() {
	b.issued++
	b.generation = b.node.generations.Add(1)
	b.hasCopies = false
	b.open = keys{}
}

func (b *remoteBorrower) bar() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.barredUntil = b.node.now() + barredLeases*b.node.cfg.Lease
	if b.hasCopies {
		b.beginGenerationLocked()
	}
}

// release notes that the borrower will never serve a copy again.
func (b *remoteBorrower) release() {
	b.mu.Lock()
	b.dismissed = true
	b.hasCopies = false
	b.until = 0
	b.ackAndUnlock(b.issued)
}

// dismiss notes that the borrower has left the cluster. It reports whether it still has a lease.
//
// The final generation must begin now. If the member returns, it gets a new remoteBorrower with a
// higher generation, which it would ignore if b later sent a still higher generation.
func (b *remoteBorrower) dismiss() (leased bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dismissed = true
	if b.hasCopies {
		b.beginGenerationLocked()
	}
	return b.node.now() < b.until
}
