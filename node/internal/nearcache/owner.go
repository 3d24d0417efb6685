package nearcache

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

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
	// The receipt comes first. A revocation of this loan then belongs to its generation or a later
	// one.
	receipt := b.grant(r.Sent)
	if receipt != 0 && g.hasRoom() && g.cfg.KeyState.Directory.NoteBorrower(key, b.slot) && g.open.Load() && stillOwns() {
		return receipt
	}
	return 0
}

// The directory of a group may take one part in roomyShare of its memory. If the keys that the
// member owns do not fit, the directory would evict them, so it gets one part in shortShare.
const (
	roomyShare = 8
	shortShare = 512
)

// hasRoom reports whether the directory may grow. If not, it begins to empty it. Most of its keys
// are those that the borrowers have evicted long ago, and the others are soon lent again.
func (g *Group) hasRoom() bool {
	share := int64(roomyShare)
	if g.cfg.Cache.IsShort() {
		share = shortShare
	}
	if g.cfg.KeyState.Directory.Bytes() < max(g.cfg.Cache.MaxBytes()/share, g.cfg.MinDirectoryBytes) {
		return true
	}
	if g.emptying.CompareAndSwap(false, true) {
		g.node.cfg.Tasks.Go(func() {
			defer g.emptying.Store(false)
			g.RevokeAll()()
		})
	}
	return false
}

// Shrink revokes all copies if their directory is too large for a budget that the store is about to
// get. Otherwise the store would evict entries for it. That takes a lease at most.
func (g *Group) Shrink(maxBytes int64) {
	if g.cfg.KeyState.Directory.Bytes() > max(maxBytes/roomyShare, g.cfg.MinDirectoryBytes) {
		g.RevokeAll()()
	}
}

// IsLent reports whether a member may have a copy of a key.
func (g *Group) IsLent(key string) bool { return g.cfg.KeyState.Directory.Borrowers(key) != nil }

// Write is a write of a key that may be lent. The caller must end it with keystate.Writes.End.
type Write struct {
	keystate.Write

	// Writer must keep no copy of the key that it has asked for before Writer.Sent.
	Writer Request

	tickets []ticket  // the revocations that it has yet to wait for
	lapsed  bool      // it has waited for the end of a lease
	since   slow.Time // when it began to wait for its tickets, or for a hold
}

// Advance is keystate.Writes.Advance, and revokes the copies of the key. That takes a lease at most.
func (g *Group) Advance(w *Write) keystate.Progress {
	g.blameHold(w)
	for {
		if p := g.awaitTickets(w); p != keystate.Done {
			return p
		}
		w.since = g.node.cfg.Slow.Now()
		if p := g.cfg.KeyState.Writes.Advance(&w.Write); p != keystate.Lent {
			return p
		}
		w.tickets = g.revoke(w.Borrowers, w.Writer, w.Key, false)
	}
}

// Await is Advance for a caller that blocks. It returns keystate.Expired if ctx ends first.
func (g *Group) Await(ctx context.Context, w *Write) keystate.Progress {
	for {
		if p := g.Advance(w); p != keystate.Waits {
			return p
		}
		if !g.Wait(ctx, w) {
			return keystate.Expired
		}
	}
}

// Wait blocks after Advance has returned keystate.Waits, until the write may go on. It returns
// false if ctx has ended.
func (g *Group) Wait(ctx context.Context, w *Write) bool {
	select {
	case <-w.Resumed():
	case <-ctx.Done():
	}
	if ctx.Err() == nil {
		return true
	}
	g.blameHold(w)
	g.blameBorrower(w, slow.Copy)
	return false
}

// awaitTickets returns keystate.Done if no member serves a copy that the write has revoked.
// Otherwise the next answer, or the end of the lease, resumes the write.
func (g *Group) awaitTickets(w *Write) keystate.Progress {
	for len(w.tickets) > 0 {
		t := &w.tickets[0]
		left, answered := t.watch(waiter{g.cfg.KeyState, &w.Write})
		if answered || left <= 0 {
			if !answered && t.awaited && !w.lapsed {
				w.lapsed = true
				g.leaseWaits.Add(1)
			}
			if answered {
				g.blameBorrower(w, slow.Copy)
			} else {
				g.blameBorrower(w, slow.Lease)
			}
			w.tickets = w.tickets[1:]
			continue
		}
		t.awaited = true
		p := g.cfg.KeyState.Writes.Sleep(&w.Write, left)
		if p == keystate.Expired {
			g.blameBorrower(w, slow.Copy)
		}
		if p != keystate.Lent {
			return p
		}
	}
	return keystate.Done
}

// blameBorrower ends the wait for the first ticket. That of RevokeAll is no write's.
func (g *Group) blameBorrower(w *Write, why slow.Reason) {
	if len(w.tickets) > 0 && w.tickets[0].awaited && w.Action != keystate.Nothing {
		g.node.cfg.Slow.Waited(w.tickets[0].borrower.Name, why, w.since)
	}
}

// blameHold ends the wait for another member's hold.
func (g *Group) blameHold(w *Write) {
	g.node.cfg.Slow.Waited(w.HeldBy, slow.Remover, w.since)
	w.HeldBy = ""
}

// RevokeIfLent revokes the copies of a key that has changed already, or that the store has lost. It
// returns false if ctx ends first.
func (g *Group) RevokeIfLent(ctx context.Context, key string) bool {
	if !g.IsLent(key) {
		return true
	}
	w := &Write{Write: keystate.Write{Hash: g.cfg.KeyState.Hash(key), Key: key, Action: keystate.Revoke, OutOfTurn: true}}
	defer g.cfg.KeyState.Writes.End(&w.Write)
	return g.Await(ctx, w) == keystate.Done
}

// RevokeAll begins to revoke the copies of all keys. It does not block. The caller must call wait,
// which returns once no member serves a copy from before.
func (g *Group) RevokeAll() (wait func()) {
	borrowers, forget := g.cfg.KeyState.Directory.Recall()
	w := &Write{tickets: g.revoke(borrowers, Request{}, "", true)}
	w.Action, w.OutOfTurn = keystate.Nothing, true
	return func() {
		defer forget()
		defer g.cfg.KeyState.Writes.End(&w.Write)
		g.Await(g.node.cfg.Context, w)
	}
}

// revoke sends the revocation of a key, or of all, to some borrowers. It leaves out a writer that
// has returned its copy.
func (g *Group) revoke(borrowers keystate.Slots, writer Request, key string, all bool) (tickets []ticket) {
	bySlot := g.node.members.Load().bySlot
	for slot := range borrowers.All {
		b := bySlot[slot]
		if b == nil || b.hasReturned(writer) {
			continue
		}
		t, revoked := b.revoke(g, key, all)
		tickets = append(tickets, t)
		if revoked {
			g.revocations.Add(1)
		}
	}
	return tickets
}

const (
	// maxOpenBytes bounds the revocations that a borrower has not answered. If there are more, it
	// must drop all its copies.
	maxOpenBytes = 128 << 10

	// barredLeases is for how many leases a borrower gets nothing after it was slow to answer. So a
	// sick member delays the writes of its copies once, and not again for each key.
	barredLeases = 20
)

// Receipt tells a borrower that a value is lent. It has the generation, and a bit that says whether
// the lease is renewed. 0 means that the value is not lent.
type Receipt uint64

func (r Receipt) generation() uint64 { return uint64(r >> 1) }
func (r Receipt) renews() bool       { return r&1 == 1 }

// borrower is what an owner knows of a member that may have copies of its keys.
type borrower struct {
	Member
	node *Node
	slot int

	mu         sync.Mutex // guards following
	generation uint64     // a new one revokes all copies
	hasCopies  bool       // something was lent in the generation
	dismissed  bool       // it gets nothing any more
	asked      uint64     // the latest Request.Sent of its loans

	until       time.Duration // when its lease ends
	barredUntil time.Duration

	open  keys   // the revocations of the generation that it has not answered
	group string // of the last revocation

	issued, answered uint64   // the numbers of the last such revocations
	sending          bool     // a request is under way, or sendOpen is running
	waiters          []waiter // woken by the next answer

	post     post // only the goroutine that has set sending uses it
	onAnswer func(answered bool)
}

// post is a request with revocations that is under way.
type post struct {
	request []byte // its memory is used again
	last    uint64
	sent    time.Duration
}

// waiter is a write that waits for an answer.
type waiter struct {
	keys  *keystate.Table
	write *keystate.Write
}

// grant returns the Receipt for a loan, or 0 if the borrower gets none. A reply to a Get has no
// room for revocations, so it renews the lease only if none is open.
func (b *borrower) grant(sent uint64) Receipt {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.node.now()
	if !b.mayBorrowLocked(now) {
		return 0
	}
	b.hasCopies, b.asked = true, max(b.asked, sent)
	if b.open.count > 0 {
		return Receipt(b.generation << 1)
	}
	b.until = now + b.node.cfg.Lease
	return Receipt(b.generation<<1 | 1)
}

func (b *borrower) mayBorrowLocked(now time.Duration) bool {
	return !b.dismissed && now >= b.barredUntil && b.node.cfg.Standing.IsCurrent()
}

// renew answers a heartbeat.
func (b *borrower) renew() (reply []byte) {
	b.mu.Lock()
	m, now := b.payloadLocked(), b.node.now()
	m.renewed = b.mayBorrowLocked(now)
	if m.renewed {
		b.until = now + b.node.cfg.Lease
	}
	reply = m.appendTo(nil)
	b.unlockAndPost(now) // the reply may be lost, so it answers no revocation
	return reply
}

// payloadLocked returns the open revocations. They must be encoded before mu is unlocked.
func (b *borrower) payloadLocked() payload {
	return payload{kind: kindRevoke, generation: b.generation, revoked: b.open, last: b.issued}
}

// hasReturned reports whether a write is the borrower's own, and has left it no copy of the key. A
// request that it has sent later may have overtaken the write, and borrowed the key again.
func (b *borrower) hasReturned(write Request) bool {
	if write.From != b.ID {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.asked < write.Sent
}

// ticket is a revocation that an owner can wait for.
type ticket struct {
	borrower *borrower
	number   uint64
	until    time.Duration // the end of the last lease that was granted without it
	awaited  bool          // a write has had to wait for it
}

// revoke revokes a copy. It reports whether the borrower may have had one. A borrower without a
// lease gets no request: it must ask for a lease first, and learns it then.
func (b *borrower) revoke(g *Group, key string, all bool) (t ticket, revoked bool) {
	b.mu.Lock()
	if revoked = b.hasCopies; revoked {
		b.issued++
		b.open.add(tagRevoked, g.hash, key, all)
		if b.open.size() > maxOpenBytes {
			b.beginGenerationLocked()
		}
	}
	b.group, t = g.cfg.Name, ticket{borrower: b, number: b.issued, until: b.until}
	b.unlockAndPost(b.node.now())
	return t, revoked
}

// beginGenerationLocked revokes all copies. That counts as one revocation, which replaces the open
// ones.
func (b *borrower) beginGenerationLocked() {
	b.issued++
	b.generation, b.hasCopies, b.open = b.node.generations.Add(1), false, keys{}
}

// unlockAndPost sends the open revocations, unless a request is under way. Those that come during
// a request share the next one: to send each at once gains nothing. The goroutine that reads the
// answer resumes the writes.
func (b *borrower) unlockAndPost(now time.Duration) {
	if b.sending || !b.beginRequestLocked(now) {
		b.mu.Unlock()
		return
	}
	n, group := b.node, b.group
	b.post = post{n.encode(b.post.request[:0], b.payloadLocked()), b.issued, now}
	b.mu.Unlock()
	if !b.Link.Post(group, b.post.request, n.cfg.Lease, b.onAnswer) {
		n.cfg.Tasks.Go(b.sendOpen)
	}
}

// endPost takes the outcome of unlockAndPost.
func (b *borrower) endPost(answered bool) {
	n := b.node
	if n.now()-b.post.sent > n.cfg.Lease/2 {
		b.bar()
	}
	if !answered {
		b.post.request = nil // Post may still be reading it
		n.cfg.Tasks.Go(b.sendOpen)
		return
	}
	b.noteAnswer(b.post.last)
	b.mu.Lock()
	b.sending = false
	b.unlockAndPost(n.now())
}

// beginRequestLocked reports whether revocations must be sent. Then the caller is the sender.
func (b *borrower) beginRequestLocked(now time.Duration) bool {
	b.sending = b.answered < b.issued && now < b.until
	if !b.sending && now >= b.until {
		b.waiters = nil // the lease has ended, so their alarms have rung
	}
	return b.sending
}

// sendOpen sends the open revocations until all are answered, or the lease has ended. It is for a
// connection that has failed or has yet to be made.
func (b *borrower) sendOpen() {
	n := b.node
	for request, last, group := b.nextRequest(); request != nil; request, last, group = b.nextRequest() {
		sent := n.now()
		ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.Lease)
		_, err := b.Link.Send(ctx, group, request)
		cancel()
		if err != nil || n.now()-sent > n.cfg.Lease/2 {
			b.bar()
		}
		if err == nil {
			b.noteAnswer(last)
		} else if !task.Sleep(n.cfg.Context, n.cfg.Lease/10) {
			return
		}
	}
}

// nextRequest returns what sendOpen sends next. If that is nil, sendOpen must end.
func (b *borrower) nextRequest() (request []byte, last uint64, group string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.beginRequestLocked(b.node.now()) {
		return nil, 0, ""
	}
	return b.node.encode(nil, b.payloadLocked()), b.issued, b.group
}

func (b *borrower) bar() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.barredUntil = b.node.now() + barredLeases*b.node.cfg.Lease
	if b.hasCopies {
		b.beginGenerationLocked()
	}
}

func (b *borrower) noteAnswer(last uint64) {
	b.mu.Lock()
	b.unlockAndAnswer(last)
}

// unlockAndAnswer notes the answer to all revocations up to a number, and resumes their writes.
func (b *borrower) unlockAndAnswer(last uint64) {
	b.answered = max(b.answered, last)
	b.open.keepLast(b.issued - b.answered)
	waiters := b.waiters
	b.waiters = nil
	b.mu.Unlock()
	for _, w := range waiters {
		w.keys.Writes.Wake(w.write)
	}
}

// release notes that the borrower will never serve a copy again.
func (b *borrower) release() {
	b.mu.Lock()
	b.dismissed, b.hasCopies, b.until = true, false, 0
	b.unlockAndAnswer(b.issued)
}

// dismiss notes that the borrower is no member any more. It reports whether it still has a lease.
//
// Its last generation begins here. If the member comes back, it is a new borrower, and would ignore
// that one's messages after a higher generation from this one.
func (b *borrower) dismiss() (leased bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dismissed = true
	if b.hasCopies {
		b.beginGenerationLocked()
	}
	return b.node.now() < b.until
}

// watch returns for how long the revoked copy may still be served, unless the borrower has
// answered. If a time is left, the next answer wakes the waiter.
func (t *ticket) watch(w waiter) (left time.Duration, answered bool) {
	b := t.borrower
	b.mu.Lock()
	defer b.mu.Unlock()
	left, answered = t.until-b.node.now(), b.answered >= t.number
	if left > 0 && !answered {
		b.waiters = append(b.waiters, w)
	}
	return left, answered
}
