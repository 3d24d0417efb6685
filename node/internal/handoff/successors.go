package handoff

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxSuccessors is how many more members than replicas are asked to take an entry of a leaving
	// node at one attempt, because others may be leaving too.
	maxSuccessors = 8

	// The pause between two attempts with the same ring doubles from minSuccessorPause to
	// maxSuccessorPause. Each attempt encodes its batch again.
	minSuccessorPause = 20 * time.Millisecond
	maxSuccessorPause = 250 * time.Millisecond

	// A leaving node insists for 1/insistShare of its time: see departure.insistsUntil.
	insistShare = 3
)

// departure is what the transfers of a leaving node share.
type departure struct {
	limit *adaptiveLimit
	saves bool // a snapshot takes the entries that are left

	// Until insistsUntil, entries wait for the end of a brief failure, although that delays all
	// others. They wait for their next owner, because another member would have to pass them on,
	// and the owner might not learn in time where they are. They also wait for this node, if the
	// failure has cost it its quorum or some journals.
	insistsUntil time.Time

	// A static member list does not show that its other members have stopped. So with one, all
	// entries together wait for no longer than patience.
	patience time.Duration
	once     sync.Once // sets givesUp
	givesUp  time.Time
}

func newDeparture(ctx context.Context, m *Manager, saves bool) *departure {
	end, _ := ctx.Deadline()
	return &departure{
		limit: newAdaptiveLimit(m.behind(ctx)), saves: saves, patience: m.cfg.Tenure.Term(),
		insistsUntil: time.Now().Add(time.Until(end) / insistShare),
	}
}

// placement is how far an entry has come on its way along the ring.
type placement struct {
	next int // the place on the ring of the next member to consider
	have int // how many of those before it count as holders

	isDeclined  bool // one of them will not take it
	isPostponed bool // one of them may take it later
}

// place sends the entries of a leaving node to their next holders, and sets their results.
//
// Successors may fail for a while: a sidecar restarts, a firewall is reloaded, or a member has just
// joined and takes no entries yet. So entries are offered again until ctx ends, or gossip shows
// that no member stays.
func (d *departure) place(ctx context.Context, t *transfer, b *batch) {
	rb := t.rebalancer
	for i := range b.offers {
		b.offers[i].result = postponed
	}
	for pause := minSuccessorPause; ; pause = min(2*pause, maxSuccessorPause) {
		v := rb.Store.Members.View()
		if d.attempt(ctx, t, v, b) || ctx.Err() != nil {
			return
		}
		if rb.hasMovedFrom(v) {
			continue
		}
		if !d.hasHope(v) || !task.Sleep(ctx, pause) {
			return
		}
	}
}

// attempt offers a batch to the members of v, and reports whether no further attempt is needed.
func (d *departure) attempt(ctx context.Context, t *transfer, v *peers.View, b *batch) (isDone bool) {
	d.limit.enter()
	rb, started := t.rebalancer, time.Now()
	insists := !v.Static && started.Before(d.insistsUntil)
	wasRecovering := rb.Store.Tenure.MayRecover()
	t.sendToSuccessors(ctx, v, b, insists)
	took := time.Since(started)
	isRecovering := wasRecovering || rb.Store.Tenure.MayRecover()
	if rb.needsAttempt(b, insists && isRecovering) {
		d.limit.leave(took, 0) // beside a refused connection, all replies would seem slow
		return false
	}
	d.limit.leave(took, b.bytes)
	return true
}

// needsAttempt reports whether a batch has entries that a member may still take. An entry that a
// write has replaced or invalidated is not lost, so its result becomes needless. One that is not
// current counts only if mayBecomeCurrent is true.
func (rb *Rebalancer) needsAttempt(b *batch, mayBecomeCurrent bool) (needs bool) {
	for i := range b.offers {
		switch o := &b.offers[i]; {
		case o.result != postponed:
		case rb.isOutdated(&o.held):
			o.result = needless
		case o.isDeclined && !o.isPostponed:
			o.result = declined
		case o.isCurrent || mayBecomeCurrent:
			needs = true
		}
	}
	return needs
}

func (rb *Rebalancer) isOutdated(h *held) bool {
	now, ok := rb.Store.Raw.Peek(h.key)
	return !ok || now.Version != h.entry.Version || rb.Store.KeyState.Prefixes.HasInvalidated(h.key, now.Version)
}

// hasSuccessor reports whether a member of a group's view stays.
//
// One whose port fails for a few seconds leaves the ring, and returns when that works again. It
// counts only while no member at all is on the ring, because the wait for it delays all groups.
// Gossip does not show whether it is shutting down, so two such members must not wait for each
// other.
func hasSuccessor(v *peers.View) bool {
	if v.Ring.Len() > 0 {
		return true
	}
	return len(v.Unreached) > 0 && !v.OffRing && !slices.ContainsFunc(v.Others, isOnRing)
}

func isOnRing(p *peers.Peer) bool { return !p.Draining }

// hasHope reports whether a member of v may take entries at a later attempt.
func (d *departure) hasHope(v *peers.View) bool {
	if !hasSuccessor(v) {
		return false
	}
	if !v.Static {
		return true
	}
	d.once.Do(func() { d.givesUp = time.Now().Add(d.patience) })
	return time.Now().Before(d.givesUp)
}

// sendToSuccessors is one attempt of place, for the entries whose result is postponed. That becomes
// taken if any member takes the entry. Each round sends each entry to one more member, so the next
// one on the ring replaces a member that refuses it. If insists is true, a member that may take it
// later is not replaced.
func (t *transfer) sendToSuccessors(ctx context.Context, v *peers.View, b *batch, insists bool) {
	rb := t.rebalancer
	most, now := v.MostReplicas(rb.Store.Replicas), time.Now()
	for i := range b.offers {
		o := &b.offers[i]
		o.placement = placement{}
		rb.noteRing(o, v)
		if o.result == postponed {
			o.checked = time.Time{}
			rb.check(ctx, o, now)
		}
		if o.result != postponed || !o.isCurrent {
			o.have = most
		}
	}
	for ctx.Err() == nil {
		b.routes.clear()
		for i := range b.offers {
			if p := t.nextSuccessor(v, &b.offers[i]); p != nil {
				b.routes.add(p, &b.offers[i])
			}
		}
		if len(b.routes) == 0 {
			return
		}
		for s, result := range rb.sendRoutes(ctx, b.routes) {
			switch {
			case result < declined:
				s.have++
				s.result = min(s.result, result)
			case result == declined:
				s.isDeclined = true
			case insists && s.result == postponed:
				s.isPostponed = true
				s.have = most
			default:
				s.isPostponed = true
			}
		}
		for _, r := range b.routes {
			r.to.ProbeSoon()
		}
	}
}

// nextSuccessor returns the next member that should get an entry, or nil if there is none.
func (t *transfer) nextSuccessor(v *peers.View, o *offer) *peers.Peer {
	hash, replicas := t.rebalancer.Store.Space.Hash(o.key), t.rebalancer.Store.Replicas
	most := v.MostReplicas(replicas)
	var few [4]*peers.Peer
	for o.have < most && o.next < min(most+maxSuccessors, v.Ring.Len()) {
		p := v.AppendFirst(few[:0], hash, o.next+1)[o.next]
		o.next++
		switch {
		case p.IsSelf():
		case o.have >= v.ReplicasOf(p, replicas):
			o.have++ // it is no holder in this place
		case o.result == taken && t.change.WasHolder(p, hash, replicas):
			o.have++ // it is a replica already; the first holder has got what it may have missed
		default:
			return p
		}
	}
	return nil
}
