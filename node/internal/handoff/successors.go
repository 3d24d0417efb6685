package handoff

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxSuccessors is how many more members than replicas are asked to take an entry of a leaving
	// node at one attempt, because others may be leaving too.
	maxSuccessors = 8

	// successorPause is the time between two attempts with the same ring.
	successorPause = 20 * time.Millisecond
)

// departure is what the transfers of a leaving node share.
type departure struct {
	limit    *adaptiveLimit
	patience time.Duration // for entries that no member takes
	saves    bool          // a snapshot takes the entries that are left

	once    sync.Once // sets givesUp
	givesUp time.Time
}

// placement is how far an entry has come on its way along the ring.
type placement struct {
	next int // the place on the ring of the next member to consider
	have int // how many of those before it count as holders
}

// place sends the entries of a leaving node to their next holders, and sets their results.
//
// If many members leave at once, all its successors may refuse an entry before gossip has told
// why. The only one that stays may also have just joined, and take no entries yet. So an entry that
// no origin has is offered again. All entries together wait for no longer than patience.
func (d *departure) place(ctx context.Context, t *transfer, b *batch) {
	g := t.group
	for i := range b.offers {
		b.offers[i].result = postponed
	}
	for {
		v := g.Members.View()
		d.limit.enter()
		started := time.Now()
		t.sendToSuccessors(ctx, v, b)
		d.limit.leave(time.Since(started), b.bytes)
		switch {
		case !g.needsAttempt(b) || ctx.Err() != nil:
			return
		case g.hasMovedFrom(v):
		case g.HasOrigin || v.Ring.Len() == 0 || !d.pause(ctx):
			return
		}
	}
}

// needsAttempt reports whether a batch has current entries that no member has taken. An entry that
// a write has replaced or removed since it was read is not lost, so its result becomes needless.
func (g *Group) needsAttempt(b *batch) (needs bool) {
	for i := range b.offers {
		o := &b.offers[i]
		if o.result != postponed {
			continue
		}
		if now, ok := g.Peek(o.key); !ok || now.Version != o.entry.Version {
			o.result = needless
		} else if o.isCurrent {
			needs = true
		}
	}
	return needs
}

// pause waits before another attempt, and returns false if there is to be none.
func (d *departure) pause(ctx context.Context) bool {
	d.once.Do(func() { d.givesUp = time.Now().Add(d.patience) })
	return time.Now().Before(d.givesUp) && task.Sleep(ctx, successorPause)
}

// sendToSuccessors is one attempt of place, for the entries whose result is postponed. That becomes
// taken if any member takes the entry. Each round sends each entry to one more member, so the next
// one on the ring replaces a member that refuses it.
func (t *transfer) sendToSuccessors(ctx context.Context, v *peers.View, b *batch) {
	g := t.group
	most, now := v.MostReplicas(g.Replicas), time.Now()
	for i := range b.offers {
		o := &b.offers[i]
		o.placement = placement{}
		if o.result == postponed {
			o.checked = time.Time{}
			g.check(ctx, o, now)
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
		for s, result := range g.sendRoutes(ctx, b.routes) {
			if result < declined {
				s.have++
				s.result = min(s.result, result)
			}
		}
	}
}

// nextSuccessor returns the next member that should get an entry, or nil if there is none.
func (t *transfer) nextSuccessor(v *peers.View, o *offer) *peers.Peer {
	hash, replicas := t.group.Space.Hash(o.key), t.group.Replicas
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
