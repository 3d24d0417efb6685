package nearcache

import (
	"bytes"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// This file has the part of a write that concerns copies, in the order of events:
//
//	writer    ReturnCopy drops its own copy
//	owner     Advance revokes the other copies; the write awaits acknowledgment or lease expiry
//	borrower  applyRevocations drops its copy
//	owner     endPost records the acknowledgment, and wakes the write
//	writer    EndReborrow keeps a copy of the new value

// Often the member that writes a key is the only one that reads it. So its write returns its copy,
// and the reply lends the new value. That saves a revocation and a fetch.

// Writing is a write that this member is about to send to the key's owner.
type Writing struct {
	Owner      string
	OwnerBoot  uint64
	Hash       uint64
	Key        string
	At         time.Time // a lower bound on the write's send time
	LeavesData bool      // the key may have a value afterwards
}

// Reborrow is a write's request for a copy of the new value. The zero value asks for none.
type Reborrow struct {
	Borrowing
	flight *keystate.Flight // Gets of the key wait for this flight
}

// ReturnCopy drops the writer's copy of a key before a write is sent to the owner. It returns the
// request fields that report the drop. The caller must pass the Reborrow to EndReborrow once.
func (c *Coordinator) ReturnCopy(write Writing) (message.Borrow, Reborrow) {
	v := c.cfg.Members.View()
	own := c.cfg.KeyState.BeginWrite(write.Hash, write.Key, write.At, write.LeavesData)
	b := message.Borrow{From: c.node.cfg.Authority.ID(), Asked: own.Sent}
	if own.Held {
		c.NoteDropped(write.Key, own.Read)
	}
	if own.Flight == nil {
		return b, Reborrow{}
	}
	wants := c.Wants(v, write.Hash, write.Key)
	var loan *Loan
	if p := v.Find(write.Owner); wants != 0 && p != nil && p.Process == write.OwnerBoot {
		loan = c.From(ID(p.ID))
	}
	if loan == nil {
		c.cfg.KeyState.EndWrite(own.Flight, nil)
		return b, Reborrow{}
	}
	b.Wants = wants
	return b, Reborrow{Borrowing{asked: write.At, loan: loan}, own.Flight}
}

// Write is a write of a key that may be lent. The caller must end it with keystate.Writes.End.
type Write struct {
	keystate.Write

	// Writer is the write's sender. It keeps no copy that it requested before Writer.Sent.
	Writer Request

	tickets []ticket  // the revocations that the write must still wait for; nil if it has issued none
	lapsed  bool      // the write has waited for a lease to expire
	since   slow.Time // when the write began to wait for its tickets, or for a hold

	isBlameless bool // its wait delays no write, as in RevokeAll
}

// HasRevoked reports whether the write has issued a revocation, whose reply may still wake it.
func (w *Write) HasRevoked() bool { return w.tickets != nil }

// Advance wraps keystate.Writes.Advance, and revokes the key's copies. It does not block: it
// returns keystate.Waits until each borrower has acknowledged, or its lease has expired.
func (c *Coordinator) Advance(w *Write) keystate.Progress {
	c.blameHold(w)
	for {
		if p := c.awaitTickets(w); p != keystate.Done {
			return p
		}
		w.since = c.node.cfg.Slow.Now()
		if p := c.cfg.KeyState.Writes.Advance(&w.Write); p != keystate.MustRevoke {
			return p
		}
		w.tickets = c.revoke(w.Borrowers, w.Writer, w.Key, false, replacement{})
	}
}

// Await is the blocking form of Advance. It returns keystate.Expired if ctx ends first.
func (c *Coordinator) Await(ctx context.Context, w *Write) keystate.Progress {
	for {
		if p := c.Advance(w); p != keystate.Waits {
			return p
		}
		if !c.Wait(ctx, w) {
			return keystate.Expired
		}
	}
}

// Wait blocks after Advance has returned keystate.Waits, until the write may continue. It returns
// false if ctx has ended.
func (c *Coordinator) Wait(ctx context.Context, w *Write) bool {
	select {
	case <-w.Resumed():
	case <-ctx.Done():
	}
	if ctx.Err() == nil {
		return true
	}
	c.blameHold(w)
	c.blameBorrower(w, slow.Copy)
	return false
}

// awaitTickets returns keystate.Done if no member can still serve a copy that w has revoked. It
// does not block: otherwise, the next acknowledgment or the lease's expiry resumes the write.
func (c *Coordinator) awaitTickets(w *Write) keystate.Progress {
	for len(w.tickets) > 0 {
		t := &w.tickets[0]
		left, answered := t.watch(waiter{c.cfg.KeyState, &w.Write})
		if answered || left <= 0 {
			if !answered && t.awaited && !w.lapsed {
				w.lapsed = true
				c.leaseWaits.Add(1)
			}
			if answered {
				c.blameBorrower(w, slow.Copy)
			} else {
				c.blameBorrower(w, slow.Lease)
			}
			w.tickets = w.tickets[1:]
			continue
		}
		t.awaited = true
		p := c.cfg.KeyState.Writes.Sleep(&w.Write, left)
		if p == keystate.Expired {
			c.blameBorrower(w, slow.Copy)
		}
		if p != keystate.Woken {
			return p
		}
	}
	return keystate.Done
}

// blameBorrower attributes the wait for the first ticket to its borrower: see package slow.
func (c *Coordinator) blameBorrower(w *Write, why slow.Reason) {
	if len(w.tickets) > 0 && w.tickets[0].awaited && !w.isBlameless {
		c.node.cfg.Slow.Waited(w.tickets[0].borrower.Name, why, w.since)
	}
}

// blameHold attributes the write's wait for a hold to the member that requested the hold.
func (c *Coordinator) blameHold(w *Write) {
	c.node.cfg.Slow.Waited(w.HeldBy, slow.Remover, w.since)
	w.HeldBy = ""
}

// revoke revokes the borrowers' copies of key, or of all the group's keys if all is true, and
// returns the tickets to wait for. It skips a writer that has already dropped its copy.
func (c *Coordinator) revoke(borrowers keystate.Slots, writer Request, key string, all bool, next replacement) (tickets []ticket) {
	bySlot := c.node.members.Load().bySlot
	for slot := range borrowers.All {
		b := bySlot[slot]
		if b == nil || b.hasReturned(writer) {
			continue
		}
		t, revoked := b.revoke(c, key, all, next)
		tickets = append(tickets, t)
		if revoked {
			c.revocations.Add(1)
		}
	}
	return tickets
}

// hasReturned reports whether this borrower sent the write, and so has already dropped its copy. It
// returns false if a later request overtook the write, since that may have borrowed the key again.
func (b *remoteBorrower) hasReturned(write Request) bool {
	if write.From != b.ID {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.asked < write.Sent
}

// ticket identifies a revocation, so that a write can wait for it.
type ticket struct {
	borrower *remoteBorrower
	number   uint64
	until    time.Duration // when the last lease granted before the revocation expires
	awaited  bool          // a write has had to wait for it
}

// revoke issues a revocation, and reports whether the borrower may have had a copy. If its lease
// has expired, nothing is sent: the borrower gets the revocation with its next renewal.
func (b *remoteBorrower) revoke(c *Coordinator, key string, all bool, next replacement) (t ticket, revoked bool) {
	b.mu.Lock()
	revoked = b.hasCopies
	if revoked {
		b.issued++
		b.open.add(tagRevoked, c.hash, key, all, next)
		if b.open.size() > maxOpenBytes {
			b.beginGenerationLocked()
		}
	}
	b.group = c.cfg.Name
	t = ticket{borrower: b, number: b.issued, until: b.until}
	if c.gathering.Load() > 0 { // under b.mu, so that the end of Gather finds the revocation
		b.mu.Unlock()
	} else {
		b.unlockAndPost(b.node.now())
	}
	return t, revoked
}

// Gather holds back the group's revocations until send is called, so that those for one borrower
// share a request. The caller must not block in between.
func (c *Coordinator) Gather() (send func()) {
	c.gathering.Add(1)
	return func() {
		c.gathering.Add(-1)
		now := c.node.now()
		for _, b := range c.node.members.Load().bySlot {
			if b != nil {
				b.mu.Lock()
				b.unlockAndPost(now)
			}
		}
	}
}

// watch returns the remaining time of the ticket's lease, and whether the borrower has acknowledged
// the revocation. If the write must still wait, the next acknowledgment wakes w.
func (t *ticket) watch(w waiter) (left time.Duration, answered bool) {
	b := t.borrower
	b.mu.Lock()
	defer b.mu.Unlock()
	left = t.until - b.node.now()
	answered = b.answered >= t.number
	if left > 0 && !answered {
		b.waiters = append(b.waiters, w)
	}
	return left, answered
}

// post is a revocation request in flight.
type post struct {
	request []byte // the buffer is reused
	last    uint64
}

// waiter is a write that waits for a borrower to acknowledge a revocation.
type waiter struct {
	keys  *keystate.Table
	write *keystate.Write
}

// unlockAndPost unlocks b.mu and sends the unacknowledged revocations, unless a request is in
// flight. Revocations issued during a request are batched into the next request. The goroutine that
// reads the reply resumes the writes.
func (b *remoteBorrower) unlockAndPost(now time.Duration) {
	if b.sending || !b.beginRequestLocked(now) {
		b.mu.Unlock()
		return
	}
	n := b.node
	group := b.group
	b.post = post{n.encode(b.post.request[:0], b.payloadLocked()), b.issued}
	b.mu.Unlock()
	if !b.Link.Post(group, b.post.request, n.cfg.Lease, b.onAnswer) {
		n.cfg.Tasks.Go(b.sendOpen)
	}
}

// endPost is called when the request of unlockAndPost was answered or has failed.
func (b *remoteBorrower) endPost(answered bool) {
	n := b.node
	if b.isOverdue(n.now()) {
		b.bar()
	}
	if !answered {
		b.post.request = nil // Post may still be reading it
		n.cfg.Tasks.Go(b.sendOpen)
		return
	}
	b.recordAck(b.post.last)
	b.mu.Lock()
	b.sending = false
	b.unlockAndPost(n.now())
}

// beginRequestLocked reports, and stores in b.sending, whether the caller must send revocations.
func (b *remoteBorrower) beginRequestLocked(now time.Duration) bool {
	b.sending = b.answered < b.issued && now < b.until
	b.sent = now
	if !b.sending && now >= b.until {
		b.waiters = nil // the lease has expired, so timers have already woken the waiters
	}
	return b.sending
}

// sendOpen sends the open revocations until all are acknowledged, or the lease has expired. It is
// the blocking fallback for when Link.Post fails, as it does without a connection.
func (b *remoteBorrower) sendOpen() {
	n := b.node
	for request, last, group := b.nextRequest(); request != nil; request, last, group = b.nextRequest() {
		ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.Lease)
		_, err := b.Link.Send(ctx, group, request)
		cancel()
		if err != nil || b.isOverdue(n.now()) {
			b.bar()
		}
		if err == nil {
			b.recordAck(last)
		} else if !task.Sleep(n.cfg.Context, n.cfg.Lease/10) {
			return
		}
	}
}

// nextRequest returns the next request for sendOpen, or nil if sendOpen must return.
func (b *remoteBorrower) nextRequest() (request []byte, last uint64, group string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.beginRequestLocked(b.node.now()) {
		return nil, 0, ""
	}
	return b.node.encode(nil, b.payloadLocked()), b.issued, b.group
}

func (b *remoteBorrower) recordAck(last uint64) {
	b.mu.Lock()
	b.ackAndUnlock(last)
}

// ackAndUnlock marks the revocations up to last as acknowledged, and wakes the waiting writes.
func (b *remoteBorrower) ackAndUnlock(last uint64) {
	b.answered = max(b.answered, last)
	b.open.keepLast(b.issued - b.answered)
	waiters := b.waiters
	b.waiters = nil
	b.mu.Unlock()
	for _, w := range waiters {
		w.keys.Writes.Wake(w.write)
	}
}

// applyRevocations drops the copies that m revokes. The parameter asked is the send time of the
// heartbeat that m answers, or 0 if it answers none. A lease that m renews starts at that time.
func (l *remoteLender) applyRevocations(m *payload, asked time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.acceptGenerationLocked(m.generation) {
		return
	}
	number := m.last - uint64(m.revoked.count)
	m.revoked.each(tagRevoked, func(key groupKey) {
		number++
		// Skip revocations that were already applied: a duplicate would drop a newer copy.
		if c, ok := l.node.group(key.group); ok && number > l.applied {
			c.drop(l, key)
		}
	})
	l.applied = max(l.applied, m.last)
	if m.renewed && asked > 0 {
		l.extendLocked(asked)
	}
}

func (c *Coordinator) drop(from *remoteLender, revoked groupKey) {
	if revoked.all {
		c.endLoan(from)
		return
	}
	key := string(revoked.name)
	if c.replace(from, key, revoked.next) {
		return
	}
	if held, served := c.cfg.KeyState.DropCopy(c.cfg.KeyState.Hash(key), key); held {
		c.NoteDropped(key, served)
	}
}

// EndReborrow stores a copy of the value that a write's reply lends, and reports whether it did. If
// the write got no reply, pass 0 as the receipt.
func (c *Coordinator) EndReborrow(r Reborrow, item message.Item, receipt Receipt) (borrowed bool) {
	if r.flight == nil {
		return false
	}
	if receipt == 0 {
		return c.cfg.KeyState.EndWrite(r.flight, nil)
	}
	out := &keystate.Outcome{Answer: keystate.Answer{
		Data: keystate.Share(bytes.Clone(item.Data)), // the caller may reuse its buffer
		TTL:  item.TTL, Flags: item.Flags, Touched: item.Touched, Version: item.Version,
		From: keystate.FromPeer, Until: r.asked,
	}}
	c.takeLent(&r.Borrowing, r.flight.Key(), &item, receipt, out)
	if out.Keep == nil {
		out = nil
	}
	return c.cfg.KeyState.EndWrite(r.flight, out)
}
