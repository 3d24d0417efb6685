package lend

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/lend/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxOpenBytes bounds the revocations that a borrower has not answered. If there are more, it
	// must drop all its copies.
	maxOpenBytes = 128 << 10

	// keyBytes is what a pb.Key takes besides its key.
	keyBytes = 96

	// barredLeases is for how many leases a borrower gets nothing after it was slow to answer. So a
	// sick member delays the writes of its copies once, and not again for each key.
	barredLeases = 20
)

// Receipt tells a borrower that a value is lent. It has the epoch, and a bit that says whether the
// lease is renewed. 0 means that the value is not lent.
type Receipt uint64

func (r Receipt) epoch() uint64 { return uint64(r >> 1) }
func (r Receipt) renews() bool  { return r&1 == 1 }

// borrower is what an owner knows of a member that may have copies of its keys.
type borrower struct {
	Member
	node *Node
	slot int

	mu        sync.Mutex // guards following
	epoch     uint64     // a new one revokes all copies
	hasCopies bool       // something was lent in the epoch
	dismissed bool       // it gets nothing any more
	asked     uint64     // the latest Request.Sent of its loans

	until       time.Duration // when its lease ends
	barredUntil time.Duration

	open      []*pb.Key // the revocations of the epoch that it has not answered
	openBytes int
	group     string // of the last revocation

	issued, answered uint64   // the numbers of the last such revocations
	sending          bool     // sendOpen is running
	waiters          []waiter // woken by the next answer
}

// waiter is a write that waits for an answer.
type waiter struct {
	keys  *flight.Table
	write *flight.Write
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
	if b.hasCopies, b.asked = true, max(b.asked, sent); len(b.open) > 0 {
		return Receipt(b.epoch << 1)
	}
	b.until = now + b.node.cfg.Lease
	return Receipt(b.epoch<<1 | 1)
}

func (b *borrower) mayBorrowLocked(now time.Duration) bool {
	return !b.dismissed && now >= b.barredUntil && b.node.cfg.Standing.IsCurrent()
}

// renew answers a heartbeat.
func (b *borrower) renew() *pb.Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	reply, now := b.messageLocked(), b.node.now()
	if reply.Renewed = b.mayBorrowLocked(now); reply.Renewed {
		b.until = now + b.node.cfg.Lease
		b.startSendingLocked(now) // the reply may be lost, so it answers no revocation
	}
	return reply
}

func (b *borrower) messageLocked() *pb.Message {
	return &pb.Message{Kind: pb.Kind_REVOKE, Epoch: b.epoch, Revoked: slices.Clone(b.open), Last: b.issued}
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
func (b *borrower) revoke(group string, key *pb.Key) (t ticket, revoked bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if revoked = b.hasCopies; revoked {
		b.issued++
		b.open = append(b.open, key)
		if b.openBytes += keyBytes + len(key.Key); b.openBytes > maxOpenBytes {
			b.beginEpochLocked()
		}
	}
	b.group = group
	b.startSendingLocked(b.node.now())
	return ticket{borrower: b, number: b.issued, until: b.until}, revoked
}

// beginEpochLocked revokes all copies. That counts as one revocation, which replaces the open ones.
func (b *borrower) beginEpochLocked() {
	b.issued++
	b.epoch, b.hasCopies, b.open, b.openBytes = b.node.epochs.Add(1), false, nil, 0
}

func (b *borrower) startSendingLocked(now time.Duration) {
	if !b.sending && b.answered < b.issued && now < b.until {
		b.sending = b.node.cfg.Tasks.Go(b.sendOpen)
	}
}

// sendOpen sends the open revocations until all are answered, or the lease has ended. Those that
// come during a request share the next one.
func (b *borrower) sendOpen() {
	n := b.node
	for request, group := b.nextRequest(); request != nil; request, group = b.nextRequest() {
		sent := n.now()
		ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.Lease)
		_, err := n.send(ctx, b.Member, group, request)
		cancel()
		if err != nil || n.now()-sent > n.cfg.Lease/2 {
			b.bar()
		}
		if err == nil {
			b.noteAnswer(request.Last)
		} else if !task.Sleep(n.cfg.Context, n.cfg.Lease/10) {
			return
		}
	}
}

// nextRequest returns what sendOpen sends next. If that is nil, sendOpen must end.
func (b *borrower) nextRequest() (request *pb.Message, group string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sending = b.answered < b.issued && b.node.now() < b.until; !b.sending {
		b.waiters = nil // the lease has ended, so their alarms have rung
		return nil, ""
	}
	return b.messageLocked(), b.group
}

func (b *borrower) bar() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.barredUntil = b.node.now() + barredLeases*b.node.cfg.Lease; b.hasCopies {
		b.beginEpochLocked()
	}
}

func (b *borrower) noteAnswer(last uint64) {
	b.mu.Lock()
	b.unlockAndAnswer(last)
}

// unlockAndAnswer notes the answer to all revocations up to a number, and resumes their writes.
func (b *borrower) unlockAndAnswer(last uint64) {
	b.answered = max(b.answered, last)
	for uint64(len(b.open)) > b.issued-b.answered {
		b.openBytes -= keyBytes + len(b.open[0].Key)
		b.open[0], b.open = nil, b.open[1:]
	}
	waiters := b.waiters
	b.waiters = nil
	b.mu.Unlock()
	for _, w := range waiters {
		w.keys.Wake(w.write)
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
// Its last epoch begins here. If the member comes back, it is a new borrower, and would ignore that
// one's messages after a higher epoch from this one.
func (b *borrower) dismiss() (leased bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.dismissed = true; b.hasCopies {
		b.beginEpochLocked()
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
