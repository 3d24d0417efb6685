package broadcast

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A load may bring nothing to keep: the origin no longer has the key, or forbids to keep its value.
// Then no copy of a new value replaces the old one at other members. So the load counts as a Remove
// that came just before it began.
//
// Most such loads are of keys that nobody holds. A Remove for each would push real writes out of
// the logs and the tombstones. So a member that lacks the key first asks the others if they have
// it.

// outdatedPatience is how long a load waits for other members, at each of the two steps. A Get must
// not fail because a member is silent. It is long enough that a silent one is passed over from then
// on: see peers.Peer.Ask.
const outdatedPatience = 250 * time.Millisecond

// DropOutdated makes all members drop what they have of a key from before a load. loaded is the
// version of the load, and held that of this member's value, or 0 if it has none. Members that do
// not answer in time get the removal later, like any write.
//
// A load in place of the owner outdates only the value that this member has. The owner may have a
// later one that was written, and that the origin does not know.
func (g *Group) DropOutdated(ctx context.Context, hash uint64, key string, loaded, held uint64) {
	r := message.Propagation{Action: message.RemoveKey, Key: key, Entry: message.Entry{Version: hlc.PreviousWrite(loaded)}}
	owns := g.view().Owns(hash)
	if !owns {
		r.Version = min(r.Version, hlc.NextWrite(held))
	}
	if held > 0 || (owns && g.mayBeElsewhere(ctx, hash, &r)) {
		g.Store.KeyState.DropOlder(hash, key, r.Version)
		g.Store.Log(key, r.Version, false)
		g.tellOutdated(ctx, hash, r)
	}
	g.Near.RevokeIfLent(ctx, key)
}

// mayBeElsewhere reports whether a snapshot or another member may have a value that a removal would
// drop. A silent member counts only if this one may have held the key.
func (g *Group) mayBeElsewhere(ctx context.Context, hash uint64, removal *message.Propagation) bool {
	if g.Snapshot.MayHave(removal.Key) {
		return true
	}
	if !g.MustPropagate(hash) {
		return false
	}
	v := g.view()
	members := peers.WithoutSelf(g.audience(v).Lasting(v, hash))
	ctx, cancel := context.WithTimeout(ctx, outdatedPatience)
	defer cancel()
	var found, silent atomic.Bool
	task.Each(len(members), func(i int) {
		has, err := message.HasValue(ctx, members[i], g.Cache.Name, removal.Key, removal.Version)
		if has {
			found.Store(true)
		} else if err != nil {
			silent.Store(true)
		}
	})
	isUnsure := silent.Load() || len(g.failedToTell(v, hash)) > 0
	return found.Load() || (isUnsure && g.Store.KeyState.MayHaveHeld(hash))
}

// tellOutdated sends a removal to all members that need it, at once. It goes on in the background
// if that takes long.
func (g *Group) tellOutdated(ctx context.Context, hash uint64, removal message.Propagation) {
	if !g.MustPropagate(hash) {
		return
	}
	told := make(chan struct{})
	tell := func() {
		defer close(told)
		ctx, cancel := context.WithTimeout(g.Context, order.PropagationTimeout)
		defer cancel()
		v := g.view()
		members := peers.WithoutSelf(g.audience(v).Others(v, hash))
		_, _ = g.tellOthers(ctx, v, members, removal) // a member that has missed it gets it from the log
	}
	if !g.Tasks.Go(tell) {
		return
	}
	select {
	case <-told:
	case <-time.After(outdatedPatience):
	case <-ctx.Done():
	}
}
