package lend

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/lend/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// idleLeases is for how many leases heartbeats go on after a copy was last served.
	idleLeases = 6

	// reportLeases is after how many leases hits are reported, if no heartbeat was needed.
	reportLeases = 2

	// maxHitBytes bounds the hits in a heartbeat.
	maxHitBytes = 64 << 10
)

// lender is what a borrower knows of a member that owns keys.
type lender struct {
	Member
	node *Node

	// Each hit of a copy reads these. The times are Durations.
	until    atomic.Int64 // when the lease ends; raised while mu is held
	used     atomic.Int64 // about when a copy was last needed
	renewing atomic.Bool  // keepRenewing is running

	mu      sync.Mutex // guards following; held while revocations are applied
	closed  bool
	epoch   uint64        // 0 before the first message
	applied uint64        // the number of the last revocation
	resumed time.Duration // just after the last pause; 0 if there was none

	hits     []*pb.Key
	hitBytes int
	reported time.Duration

	failed    bool          // the last heartbeat has not renewed the lease
	heartbeat chan struct{} // closed when the next one has ended; nil if nobody waits for that
}

// use reports whether the lease holds, and has it renewed for a while. Heartbeats count for a
// group.
func (l *lender) use(group string) bool {
	now := l.node.now()
	if now-time.Duration(l.used.Load()) > l.Lease/4 || !l.renewing.Load() {
		l.used.Store(int64(now))
		if l.renewing.CompareAndSwap(false, true) {
			l.node.cfg.Tasks.Go(func() { l.keepRenewing(group) })
		}
	}
	return now < time.Duration(l.until.Load())
}

// keepRenewing sends heartbeats for as long as copies are in use.
func (l *lender) keepRenewing(group string) {
	defer l.renewing.Store(false)
	n := l.node
	for n.now()-time.Duration(l.used.Load()) < idleLeases*l.Lease {
		request, wait := l.nextHeartbeat()
		if request != nil {
			wait = l.sendHeartbeat(group, request)
		}
		if !task.Sleep(n.cfg.Context, wait) {
			return
		}
	}
}

// nextHeartbeat returns the heartbeat that is due, or else when to look again.
func (l *lender) nextHeartbeat() (request *pb.Message, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, lease := l.node.now(), l.Lease
	wait = time.Duration(l.until.Load()) - lease/2 - now
	switch {
	case l.closed:
		return nil, idleLeases * lease
	case wait > 0 && (len(l.hits) == 0 || now-l.reported < reportLeases*lease):
		return nil, wait
	}
	request = &pb.Message{Kind: pb.Kind_RENEW, Hits: l.hits}
	l.hits, l.hitBytes, l.reported = nil, 0, now
	return request, 0
}

// sendHeartbeat returns how long to wait at least before the next one.
func (l *lender) sendHeartbeat(group string, request *pb.Message) time.Duration {
	n := l.node
	ctx, cancel := context.WithTimeout(n.cfg.Context, l.Lease)
	defer cancel()
	asked := n.now()
	reply, err := n.send(ctx, l.Member, group, request)
	if err == nil {
		l.revoke(reply, asked)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heartbeat != nil {
		close(l.heartbeat)
		l.heartbeat = nil
	}
	if l.failed = !reply.GetRenewed(); l.failed {
		return l.Lease
	}
	return l.Lease / 10
}

// awaitHeartbeat waits for the heartbeat that use has caused. It does not wait long, and not at all
// if the last one has failed: the caller can still fetch the key.
func (l *lender) awaitHeartbeat(ctx context.Context) {
	l.mu.Lock()
	if l.failed || l.node.now() < time.Duration(l.until.Load()) {
		l.mu.Unlock()
		return
	}
	if l.heartbeat == nil {
		l.heartbeat = make(chan struct{})
	}
	ended := l.heartbeat
	l.mu.Unlock()
	select {
	case <-ended:
	case <-time.After(l.Lease / 2):
	case <-ctx.Done():
	}
}

// revoke drops the copies that a message revokes. If the message renews the lease, that counts from
// when it was asked for.
func (l *lender) revoke(m *pb.Message, asked time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.enterLocked(m.Epoch) {
		return
	}
	for i, key := range m.Revoked {
		// A revocation that comes again would drop a later copy.
		if g, ok := l.node.group(key.Group); ok && m.Last-uint64(len(m.Revoked)-1-i) > l.applied {
			g.drop(l, key)
		}
	}
	if l.applied = max(l.applied, m.Last); m.Renewed && asked > 0 {
		l.extendLocked(asked)
	}
}

// take notes the Receipt in a reply. It reports whether the value is lent, and the lease renewed.
func (l *lender) take(r Receipt, asked time.Duration) (lent, renewed bool) {
	if r == 0 {
		return false, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	lent = l.enterLocked(r.epoch())
	return lent, lent && r.renews() && l.extendLocked(asked)
}

// extendLocked renews the lease, unless that was asked for before a pause.
func (l *lender) extendLocked(asked time.Duration) bool {
	if asked < l.resumed {
		return false
	}
	l.failed = false
	l.until.Store(max(l.until.Load(), int64(asked+l.Lease)))
	return true
}

// endLease ends the lease after a pause. If the clock has stood still, it does not show how old the
// replies are that are still unread. So they renew nothing.
func (l *lender) endLease() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resumed = l.node.now() + 1
	l.until.Store(0)
}

// enterLocked reports whether a message of an epoch counts. If the epoch is new, all copies go.
func (l *lender) enterLocked(epoch uint64) bool {
	if l.closed || epoch == 0 || epoch < l.epoch {
		return false
	}
	if epoch > l.epoch && l.epoch != 0 {
		l.endLoansLocked()
	}
	l.epoch = epoch
	return true
}

func (l *lender) endLoansLocked() (leasedUntil time.Duration) {
	leasedUntil, l.applied = time.Duration(l.until.Swap(0)), 0
	for g := range l.node.allGroups {
		g.endLoan(l)
	}
	return leasedUntil
}

// close drops all copies, and takes no more. It returns when the lease would have ended.
func (l *lender) close() (leasedUntil time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	return l.endLoansLocked()
}

func (l *lender) noteHit(group uint64, key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if size := l.hitBytes + keyBytes + len(key); size <= maxHitBytes {
		l.hits, l.hitBytes = append(l.hits, &pb.Key{Group: group, Key: []byte(key)}), size
	}
}
