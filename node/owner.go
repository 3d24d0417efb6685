package node

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/internal/legacy"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// owners says who orders the writes of a group's keys. It implements order.Cluster.
type owners struct {
	node    *Node
	members *peers.Group
	tenure  *tenure.Group
	legacy  legacy.Group
}

var errNobody = &message.UnreachableError{Err: errors.New("no member is available to own the key: all members with the group have left")}

// Owner implements order.Cluster.
func (o *owners) Owner(hash uint64) (order.Member, error) {
	v := o.members.View()
	if p := v.Owner(hash); !p.IsSelf() {
		leftOut := o.node.tenure.MustCatchUp(tenure.ID(p.ID))
		return order.Member{Name: p.Name, Boot: p.Boot(), Link: p, LeftOut: leftOut}, nil
	}
	isLastToLeave := v.Ring.Len() == 0 && v.Me.Draining && !v.OffRing
	if o.node.standing.IsSealed() || isLastToLeave {
		return order.Member{}, errNobody
	}
	return order.Member{}, nil
}

// Begin implements order.Cluster.
func (o *owners) Begin(ctx context.Context, hash uint64, op message.Op) (none tenure.Running, _ error) {
	n, v := o.node, o.viewFor(ctx, hash)
	switch {
	case !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.standing.IsSealed():
		return none, &message.Refusal{Code: message.NotOwner, Text: n.name + " does not own the key"}
	case n.standing.IsOffRing():
		return none, notNow(n.name + " has not finished joining the cluster")
	}
	begin := o.tenure.Begin
	if o.IsStatic() && op.IsPlain() {
		begin = o.legacy.BeginOnStaticList
	}
	r, err := begin(ctx, v.Serial, hash)
	if err != nil {
		return none, notNow(err.Error())
	}
	// A member may have said meanwhile that it has the group, and may not wait for this write.
	if !o.members.View().HasSameOwners(v) {
		err = notNow(tenure.ErrChanged.Error())
	} else if !op.IsPlain() {
		err = o.legacy.CheckUpdate(ctx, v)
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
	if !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.standing.IsSealed() || n.standing.IsOffRing() {
		return r, false
	}
	if r, ok = o.tenure.TryBegin(v.Serial); ok && !o.members.View().HasSameOwners(v) { // see Begin
		r.End()
		return tenure.Running{}, false
	}
	return r, ok
}

// CheckQuorum implements order.Cluster.
func (o *owners) CheckQuorum() error { return o.node.checkWritable() }

// IsStatic implements order.Cluster.
func (o *owners) IsStatic() bool { return o.node.peers.View().Static }

func notNow(why string) error { return &message.Refusal{Code: message.NotNow, Text: why} }

// viewFor returns the view for a write that was sent to this node. If others come before this node
// on the ring, the writer may know that they lack the group. So they are asked.
func (o *owners) viewFor(ctx context.Context, hash uint64) *peers.View {
	v := o.members.View()
	for owner := v.Owner(hash); !owner.IsSelf(); owner = v.Owner(hash) {
		began := o.node.slow.Now()
		o.members.Check(ctx, owner)
		o.node.slow.Waited(owner.Name, slow.Question, began)
		if v = o.members.View(); !v.Lacks(owner) {
			break
		}
	}
	return v
}
