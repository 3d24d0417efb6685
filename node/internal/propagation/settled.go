package propagation

import (
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
)

// In a settled cluster, a write of a group with two replicas is one request and its reply. Post and
// ServeAtOnce handle that case without a goroutine. If anything has changed meanwhile, Propagate or
// Serve repeats the write, which is harmless because it keeps its version.

// isSettled reports whether only the holders of the keys with hash may have entries of them.
func (g *Group) isSettled(v *peers.View, hash uint64) bool {
	isStable := !v.Broadcasts() && !g.Handoff.IsLeaving() && len(v.Leaving())+len(v.RecentlyFailed()) == 0
	hasTwoHolders := v.MostReplicas(g.Entries.Replicas) == 2 && !v.ReplicasHaveDiffered() && !v.HasUnknownReplicas(g.Entries.Replicas)
	return isStable && hasTwoHolders && len(g.withStrays(v, hash)) == 0 && len(g.Tenure.Audience().Backups(v, hash, 2)) == 0
}

// Post implements order.Config.Post.
func (g *Group) Post(hash uint64, applied message.Propagation, done func(isComplete bool)) bool {
	v := g.view()
	var two [2]*peers.Peer
	holders := v.AppendFirst(two[:0], hash, len(two))
	if len(holders) < 2 || !holders[0].IsSelf() || !g.isSettled(v, hash) {
		return false
	}
	replica, began := holders[1], g.Slow.Now()
	g.markAsOwn(&applied)
	applied.Expires = g.GroupHandoff.Clocks.ExpiryAt(replica, applied.Checked)
	return applied.Post(replica, g.Entries.Name, order.PropagationTimeout, func(isApplied bool) {
		isComplete := isApplied && g.view() == v && g.isSettled(v, hash)
		if isComplete {
			g.waited(replica, slow.Replica, began)
		}
		done(isComplete)
	})
}

// ServeAtOnce is Serve for the owner's Set at a replica, and does not block. If it returns false,
// the caller must pass the write to Serve.
func (g *Group) ServeAtOnce(w message.Propagation) (message.Ack, bool) {
	if w.Action != message.StoreKey || !w.FromOwner || w.IfHolder || w.Expires == 0 {
		return message.Ack{}, false
	}
	v, hash := g.view(), g.Store.Hash(w.Key)
	if !v.Holds(hash, g.Entries.Replicas) || len(v.Leaving()) > 0 || g.Handoff.IsLeaving() || g.MemberState.IsSealed() {
		return message.Ack{}, false
	}
	w.Checked = g.GroupHandoff.Clocks.CheckedAt(w.Expires)
	var err error
	if !g.Handoff.Accept(func() { _, _, err = g.Store.Set(hash, &w) }) || err != nil {
		return message.Ack{}, false
	}
	hasNobodyToTell := g.isSettled(v, hash) && !g.GroupHandoff.IsHandingOff() && !g.Near.IsLent(w.Key)
	return message.Ack{Version: w.Version}, hasNobodyToTell && g.view() == v
}
