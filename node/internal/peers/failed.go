package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

const (
	// FailedFor is how long writes are still sent to a member that has failed.
	FailedFor = 30 * time.Second

	// NotifyTimeout bounds a request to such a member.
	NotifyTimeout = 500 * time.Millisecond

	// maxUnanswered is after how many unanswered writes writers no longer wait for such a member.
	maxUnanswered = 3

	// maxNotifying bounds the writes that are being sent to such a member while no writer waits.
	// Without a bound, a node that writes much would start goroutines faster than they time out.
	maxNotifying = 64

	// maxUnreached bounds the members off the ring that a node remembers.
	maxUnreached = 1024
)

// Failed is a member that has disappeared without leaving. Usually it is dead. But a member that
// was too busy to answer, or was cut off, also counts as dead for a moment, and meanwhile serves
// its own callers. So it is sent writes too. If it cannot be reached, the writer gets no error.
type Failed struct {
	*Peer

	// WasMember is false for a process that this node has only seen off the ring. Package tenure
	// does not know such a process, so no log has the writes that miss it.
	WasMember bool

	until      time.Time
	expiry     *time.Timer  // closes the client at until
	unanswered atomic.Int32 // writes in a row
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

// IsAlone reports whether no other member is to be told of writes.
func (v *View) IsAlone() bool { return len(v.Others) == 0 && len(v.RecentlyFailed()) == 0 }

// Notify calls send, which sends a write to the member, and waits until that is done or ctx ends.
// The sending has a timeout of its own, because a writer's short deadline says nothing about the
// member.
//
// Notify does not wait for a member that has been silent for long, and sends it only as many writes
// as maxNotifying at a time. Such a member gets the log of the writes if it comes back.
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

// failedLocked returns the members that have failed: those that were in the old view, or had failed
// before, and are not in v. It closes the clients of the others that had failed before.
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
			s.deferred = append(s.deferred, p.close)
		}
	}
	return failed
}

// newFailedLocked gives the member a new client: the old one is closed, so that nobody waits for
// its replies. The new one closes at until, because the next change of the members, which would
// close it, may be days away.
func (s *Set) newFailedLocked(m Member, as Process, until time.Time) *Failed {
	p := s.newPeerLocked(m, as)
	expiry := time.AfterFunc(time.Until(until), func() { s.cfg.Tasks.Go(p.link.Close) })
	return &Failed{Peer: p, until: until, expiry: expiry}
}

func (p *Failed) close() {
	p.expiry.Stop()
	p.link.Close()
}

// processKey tells a process from its predecessors with the same name. They may count as failed
// still, and it refuses their requests.
type processKey struct {
	name, addr string
	gossiped   uint64
}

// unreachedLocked adds members off the ring to the failed ones, so that they get writes too. A
// member that was just started, or was alone until now, may hold something, and may be on the ring
// in a moment. It gets writes for FailedFor after it was first seen, even if it has gone and come
// back since.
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
