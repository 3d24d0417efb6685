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
func (f *Fanout) isSettled(v *peers.View, hash uint64) bool {
	isStable := !v.Broadcasts() && !f.Handoff.IsLeaving() && len(v.Leaving())+len(v.RecentlyFailed()) == 0
	hasTwoHolders := v.MostReplicas(f.Entries.Replicas) == 2 && !v.ReplicasHaveDiffered() && !v.HasUnknownReplicas(f.Entries.Replicas)
	return isStable && hasTwoHolders && len(f.withStrays(v, hash)) == 0 && len(f.Tenure.Audience().Backups(v, hash, 2)) == 0
}

// Post implements order.Config.Post.
func (f *Fanout) Post(hash uint64, applied message.Propagation, done func(isComplete bool)) bool {
	v := f.view()
	var two [2]*peers.Peer
	holders := v.AppendFirst(two[:0], hash, len(two))
	if len(holders) < 2 || !holders[0].IsSelf() || !f.isSettled(v, hash) {
		return false
	}
	replica, began := holders[1], f.Slow.Now()
	f.markAsOwn(&applied)
	applied.Expires = f.Rebalancer.Clocks.ExpiryAt(replica, applied.Checked)
	return applied.Post(replica, f.Entries.Name, order.PropagationTimeout, func(isApplied bool) {
		isComplete := isApplied && f.view() == v && f.isSettled(v, hash)
		if isComplete {
			f.waited(replica, slow.Replica, began)
		}
		done(isComplete)
	})
}

// ServeAtOnce is Serve for the owner's Set at a replica, and does not block. If it returns false,
// the caller must pass the write to Serve.
func (f *Fanout) ServeAtOnce(w message.Propagation) (message.Ack, bool) {
	if w.Action != message.StoreKey || !w.FromOwner || w.IfHolder || w.Expires == 0 {
		return message.Ack{}, false
	}
	v, hash := f.view(), f.Store.Hash(w.Key)
	if !v.Holds(hash, f.Entries.Replicas) || len(v.Leaving()) > 0 || f.Handoff.IsLeaving() || f.MemberState.IsSealed() {
		return message.Ack{}, false
	}
	w.Checked = f.Rebalancer.Clocks.CheckedAt(w.Expires)
	var err error
	if !f.Handoff.Accept(func() { _, _, err = f.Store.Set(hash, &w) }) || err != nil {
		return message.Ack{}, false
	}
	hasNobodyToTell := f.isSettled(v, hash) && !f.Rebalancer.IsHandingOff() && !f.Near.IsLent(w.Key)
	return message.Ack{Version: w.Version}, hasNobodyToTell && f.view() == v
}
