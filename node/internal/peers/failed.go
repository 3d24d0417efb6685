package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// FailedFor is how long writes are still sent to a member that has failed.
	FailedFor = 30 * time.Second

	// NotifyTimeout is the timeout of a request to a failed member.
	NotifyTimeout = 500 * time.Millisecond

	// After maxUnanswered unanswered writes in a row, writers stop waiting for a failed member.
	maxUnanswered = 3

	// maxNotifying limits the concurrent background writes to one failed member. Without a limit, a
	// node with many writes would start goroutines faster than they time out.
	maxNotifying = 64

	// maxUnreached bounds the members off the ring that a node remembers.
	maxUnreached = 1024
)

// Failed is a member that has disappeared without a graceful leave. Usually it is dead. But an
// overloaded or partitioned member is also declared dead for a moment, and meanwhile serves its own
// callers. So it is still sent writes. If it cannot be reached, the writer gets no error.
type Failed struct {
	*Peer

	// WasMember is false for a process that this node has only seen off the ring. Package tenure
	// does not track such a process, so the writes that it misses are not journaled for it.
	WasMember bool

	until      time.Time
	expiry     *time.Timer  // closes the client at until
	unanswered atomic.Int32 // consecutive writes without a reply
	notifying  atomic.Int32 // how many writes are being sent to it while no writer waits
}

// RecentlyFailed returns the members that failed within the last FailedFor.
func (v *View) RecentlyFailed() []*Failed {
	if len(v.failed) == 0 {
		return nil
	}
	now := time.Now()
	return slices.DeleteFunc(slices.Clone(v.failed), func(p *Failed) bool { return now.After(p.until) })
}

// IsAlone reports whether there is no peer, current or recently failed, to send writes to.
func (v *View) IsAlone() bool { return len(v.Others) == 0 && len(v.RecentlyFailed()) == 0 }

// Notify calls send, which sends a write to the member, and waits until it returns or ctx ends.
// send gets a separate timeout, so that a writer's short deadline does not count against the
// member.
//
// After maxUnanswered unanswered writes, Notify no longer waits, and skips the write if
// maxNotifying are in flight. The member learns of skipped writes from the journal if it returns.
func (p *Failed) Notify(ctx context.Context, send func(context.Context) error) {
	if p.unanswered.Load() >= maxUnanswered {
		notify := func() {
			defer p.notifying.Add(-1)
			p.notify(send)
		}
		if p.notifying.Add(1) > maxNotifying || !p.set.cfg.Tasks.Go(notify) {
			p.notifying.Add(-1)
		}
		return
	}
	sent := make(chan struct{})
	if !p.set.cfg.Tasks.Go(func() { defer close(sent); p.notify(send) }) {
		return
	}
	select {
	case <-sent:
	case <-ctx.Done():
	}
}

func (p *Failed) notify(send func(context.Context) error) {
	ctx, cancel := context.WithTimeout(p.set.cfg.Context, NotifyTimeout)
	defer cancel()
	replies := p.breaker.replies.Load()
	if send(ctx) != nil && p.breaker.replies.Load() == replies {
		p.unanswered.Add(1)
	} else {
		p.unanswered.Store(0)
	}
}

// failedLocked returns v's failed members: old's peers that have gone without draining, plus old's
// failed members. It omits and retires each entry of old.failed that has returned or expired.
func (s *Set) failedLocked(old, v *View) []*Failed {
	var failed []*Failed
	for _, p := range old.Others {
		if v.Find(p.Name) == nil && !p.draining.Load() {
			lost := s.newFailedLocked(p.Member, p.Process, time.Now().Add(FailedFor))
			lost.WasMember = true
			failed = append(failed, lost)
		}
	}
	for _, p := range old.failed {
		if v.Find(p.Name) == nil && time.Now().Before(p.until) {
			failed = append(failed, p)
		} else {
			s.deferred = append(s.deferred, p.retire)
		}
	}
	return failed
}

// newFailedLocked returns a Failed with a new client, because the old client is closed to fail its
// pending requests. A timer closes the new client at the time until, because the next membership
// change, which would also close it, may be days away.
func (s *Set) newFailedLocked(m Member, as Process, until time.Time) *Failed {
	p := s.newPeerLocked(m, as)
	expiry := time.AfterFunc(time.Until(until), func() { s.cfg.Tasks.Go(p.link.Close) })
	return &Failed{Peer: p, until: until, expiry: expiry}
}

// retire closes the client of a member that is no longer listed as failed. For a joiner, it first
// lets the writes in flight finish. Otherwise they, and those that the joiner is forwarding, would
// count as missed, and all members would pause their handoffs as after a partition.
func (p *Failed) retire() {
	closeLater := func() {
		task.Sleep(p.set.cfg.Context, NotifyTimeout)
		p.close()
	}
	if p.WasMember || !p.set.cfg.Tasks.Go(closeLater) {
		p.close()
	}
}

func (p *Failed) close() {
	p.expiry.Stop()
	p.link.Close()
}

// processKey distinguishes a process from earlier ones with the same name. Those may still be
// listed as failed, and the new process refuses requests that are addressed to them.
type processKey struct {
	name, addr string
	gossiped   uint64
}

// unreachedLocked appends the off-ring members in off to failed, so that they get writes too. A
// member that has just started, or was alone until now, may have entries, and may soon enter the
// ring. It gets writes for FailedFor after it was first seen, even if it has gone and come back.
func (s *Set) unreachedLocked(off []membership.Member, failed []*Failed) []*Failed {
	known := make(map[processKey]bool, len(failed))
	for _, p := range failed {
		known[processKey{p.Name, p.HTTPAddr, p.Gossiped}] = true
	}
	for _, m := range off {
		id := processKey{m.Name, m.HTTPAddr, m.Process}
		first, seen := s.unreached[id]
		if !seen {
			if len(s.unreached) == maxUnreached {
				clear(s.unreached)
			}
			first = time.Now()
			s.unreached[id] = first
		}
		if until := first.Add(FailedFor); !known[id] && time.Now().Before(until) {
			failed = append(failed, s.newFailedLocked(memberOf(m), processOf(m), until))
		}
	}
	return failed
}
