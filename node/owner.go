package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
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
	if o.node.sealed.Load() || v.Ring.Len() == 0 && v.Me.Draining && !v.OffRing {
		return order.Member{}, errNobody
	}
	return order.Member{}, nil
}

// IsStatic implements order.Cluster.
func (o *owners) IsStatic() bool { return o.node.peers.View().Static }

// IsAlone implements order.Cluster.
func (o *owners) IsAlone() bool { return o.node.peers.View().IsAlone() }

// Begin implements order.Cluster.
func (o *owners) Begin(ctx context.Context, hash uint64, op order.Op) (end func(), err error) {
	n, v := o.node, o.viewFor(ctx, hash)
	switch {
	case !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.sealed.Load():
		return nil, &order.Refusal{Code: order.NotOwner, Text: n.name + " does not own it"}
	case n.isOffRing():
		return nil, notNow(n.name + " is not known to the others yet")
	}
	if end, err = o.awaitTenure(ctx, v, hash, op); err != nil {
		return nil, notNow(err.Error())
	}
	// A member may have said meanwhile that it has the group, and may not wait for this write.
	if o.members.View().Term() != v.Term() {
		err = notNow(tenure.ErrChanged.Error())
	} else if !op.IsPlain() {
		err = n.checkFirstRelease(ctx, v)
	}
	if err != nil {
		end()
		return nil, err
	}
	return end, nil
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
func (o *owners) awaitTenure(ctx context.Context, v *peers.View, hash uint64, op order.Op) (end func(), err error) {
	if !v.Static || !op.IsPlain() {
		return o.tenure.Begin(ctx, v.Serial, hash)
	}
	ctx, cancel := context.WithDeadline(ctx, later(v.Since, o.tenure.Opened()).Add(staticPatience))
	defer cancel()
	if end, err = o.tenure.Begin(ctx, v.Serial, hash); errors.Is(err, tenure.ErrUnconfirmed) {
		return o.node.tenure.Begin(), nil
	}
	return end, err
}
