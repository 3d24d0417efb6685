package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/legacy"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// staticPatience is how long after a static list was set a Set or Remove waits for confirmations.
// Such lists may differ for ever, or name members that are dead.
const staticPatience = 250 * time.Millisecond

// owners says who orders the writes of a group's keys. It implements order.Cluster.
type owners struct {
	node    *Node
	members *peers.Group
	tenure  *tenure.Group
}

var errNobody = &order.UnreachableError{Err: errors.New("nobody keeps the key: all who held it have left")}

// Owner implements order.Cluster.
func (o *owners) Owner(hash uint64) (order.Member, error) {
	v := o.members.View()
	if p := v.Owner(hash); p != nil {
		return order.Member{Name: p.Name, Boot: p.Boot(), Do: p.Do, LeftOut: !v.Static && o.node.tenure.IsLeftOut(tenure.ID(p.ID))}, nil
	}
	if o.node.standing.IsSealed() || v.Ring.Len() == 0 && v.Me.Draining && !v.OffRing {
		return order.Member{}, errNobody
	}
	return order.Member{}, nil
}

// sendAll implements order.Config.SendAll.
func (o *owners) sendAll(ctx context.Context, owner order.Member, calls []transport.Call) {
	if p := o.members.View().Find(owner.Name); p != nil && p.Boot() == owner.Boot {
		p.DoAll(ctx, calls)
	}
}

// IsStatic implements order.Cluster.
func (o *owners) IsStatic() bool { return o.node.peers.View().Static }

// Begin implements order.Cluster.
func (o *owners) Begin(ctx context.Context, hash uint64, op order.Op) (none tenure.Running, _ error) {
	n, v := o.node, o.viewFor(ctx, hash)
	switch {
	case !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.standing.IsSealed():
		return none, &order.Refusal{Code: order.NotOwner, Text: n.name + " does not own it"}
	case n.standing.IsOffRing():
		return none, notNow(n.name + " is not known to the others yet")
	}
	r, err := o.awaitTenure(ctx, v, hash, op)
	if err != nil {
		return none, notNow(err.Error())
	}
	// A member may have said meanwhile that it has the group, and may not wait for this write.
	if o.members.View().Term() != v.Term() {
		err = notNow(tenure.ErrChanged.Error())
	} else if !op.IsPlain() {
		err = legacy.CheckUpdate(ctx, v)
	}
	if err != nil {
		r.End()
		return none, err
	}
	return r, nil
}

// TryBegin implements order.Cluster.
func (o *owners) TryBegin(hash uint64) (r tenure.Running, ok bool) {
	n, v := o.node, o.members.View()
	if !v.Lends() || !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.standing.IsSealed() || n.standing.IsOffRing() {
		return r, false
	}
	if r, ok = o.tenure.TryBegin(v.Serial); ok && o.members.View().Term() != v.Term() { // see Begin
		r.End()
		return tenure.Running{}, false
	}
	return r, ok
}

func notNow(why string) error { return &order.Refusal{Code: order.NotNow, Text: why} }

// viewFor returns the view for a write that was sent to this node. If others come before this node
// on the ring, the writer may know that they lack the group. So they are asked.
func (o *owners) viewFor(ctx context.Context, hash uint64) *peers.View {
	v := o.members.View()
	for owner := v.Owner(hash); owner != nil; owner = v.Owner(hash) {
		o.members.Check(ctx, owner)
		if v = o.members.View(); !v.Lacks(owner) {
			break
		}
	}
	return v
}

// awaitTenure is tenure.Group.Begin, except for a Set or Remove on a static list.
func (o *owners) awaitTenure(ctx context.Context, v *peers.View, hash uint64, op order.Op) (r tenure.Running, err error) {
	if !v.Static || !op.IsPlain() {
		return o.tenure.Begin(ctx, v.Serial, hash)
	}
	ctx, cancel := context.WithDeadline(ctx, later(v.Since, o.tenure.Opened()).Add(staticPatience))
	defer cancel()
	if r, err = o.tenure.Begin(ctx, v.Serial, hash); errors.Is(err, tenure.ErrUnconfirmed) {
		return o.node.tenure.Begin(), nil
	}
	return r, err
}

// noteView acts on a change of the group's view. This node must not confirm another owner between
// the change and the end of noteView.
func (g *Group) noteView() {
	last := &g.lastRing
	last.mu.Lock()
	defer last.mu.Unlock()
	v := g.members.View()
	if v.Ring == last.ring && v.Lends() == last.lends {
		return
	}
	g.store.MarkStrays()
	gained := membersNotIn(last.ring, v.Ring)
	if len(gained) > 0 || !v.IsOnRing(nil) {
		// The directory does not know which keys have moved, so all copies are revoked. That counts
		// as a running write, so this node confirms no other owner before it is over.
		running, wait := g.node.tenure.Begin(), g.copies.RevokeAll()
		if !g.node.tasks.Go(func() { wait(); running.End() }) {
			running.End()
		}
	}
	for _, m := range gained {
		if p := v.Find(m.Name); p != nil && !g.broadcast.IsEmpty() {
			g.node.tenure.AnnounceStrays(tenure.ID(p.ID)) // it may have been a member before, without the group
		}
	}
	g.loader.RingChanged(len(membersNotIn(v.Ring, last.ring)) > 0)
	if last.ring, last.lends = v.Ring, v.Lends(); last.lends {
		g.copies.EndUnleased()
	}
}

// membersNotIn returns the members of a ring that another ring lacks.
func membersNotIn(other, ring *hashring.Ring) []hashring.Member {
	others := other.Members()
	return slices.DeleteFunc(slices.Clone(ring.Members()), func(m hashring.Member) bool {
		i := other.Index(m.Name)
		return i >= 0 && others[i] == m
	})
}

// missedWritesUntil returns until when writes may have missed the group, of which no log tells. It
// is zero if none has.
func (g *Group) missedWritesUntil(now time.Time) (until time.Time) {
	if g.node.standing.IsJoining() {
		return now
	}
	if g.node.cluster != nil || len(g.members.View().Others) > 0 {
		until = g.made
	}
	if g.members.View().Lends() && !until.IsZero() { // the writes of keys that it has gained
		until = later(until, later(g.node.tenure.TookOver(now), g.loader.LostMemberAt()))
	}
	return later(until, later(g.node.tenure.Joined(), g.broadcast.Dropped()))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
