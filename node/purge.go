package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// spreadPurge gossips the version of a purge, as the group's epoch. So a member that the purge did
// not reach learns of it later, even if it was away.
func (g *Group) spreadPurge(version uint64) {
	n := g.node
	if n.cluster == nil {
		return
	}
	if err := n.cluster.RaiseEpoch(g.name, version); err != nil && n.ctx.Err() == nil {
		n.log.Warn().Err(err).Str("group", g.name).Msg("a member that is away will not hear of this purge")
	}
}

// heardOfPurge is called with the epochs that are gossiped.
func (n *Node) heardOfPurge(group string, epoch uint64) {
	if g, ok := n.groups.find(group); ok { // a group that is made later catches up by itself
		g.catchUp(epoch)
	}
}

// catchUp makes a purge that has not reached this node yet.
func (g *Group) catchUp(epoch uint64) {
	if g.node.clock.Observe(epoch) && epoch > g.flights.LastPurge() {
		g.purgeLocally(epoch)
	}
}

// removePrefixLocally forgets all keys that begin with a prefix. It returns a version that is above
// those of all entries that this node holds, and whether this node sees the removal for the first
// time. If too many prefixes were removed lately, it waits for room until ctx ends.
func (g *Group) removePrefixLocally(ctx context.Context, prefix string, version uint64) (uint64, bool, error) {
	for {
		if first, ok := g.flights.InvalidatePrefix(prefix, version); ok {
			return g.node.clock.NowWrite(), first, nil
		}
		pause(ctx, roomPause)
		if err := cmp.Or(g.closed(), ctx.Err()); err != nil {
			return 0, false, fmt.Errorf("too many prefixes were removed in the last minute: %w", err)
		}
	}
}

// roomPause is how often a removal by prefix checks whether there is room for it.
const roomPause = 250 * time.Millisecond

// purgeLocally forgets every key. It keeps values that were Set with a newer version, because a
// purge may arrive late. It returns the version of the purge, or a newer one if it knows of newer
// writes, and whether this node sees the purge for the first time. If the version is 0, everything
// goes.
func (g *Group) purgeLocally(version uint64) (uint64, bool) {
	first, overtaken := g.flights.InvalidateAll(version, g.store.Purge)
	if !overtaken {
		return version, first
	}
	old := func(held lru.Entry) bool { return held.Version < version || !hlc.IsWrite(held.Version) }
	for key := range g.store.All() {
		g.flights.DropIf(g.space.Hash(key), key, old)
	}
	return g.node.clock.NowWrite(), first
}
