package node

import (
	"context"
	"time"
)

// originPurgeWait is how long a change of the origin waits for the other members. The purge then
// continues in the background.
const originPurgeWait = time.Second

// SetOriginID changes [GroupConfig.OriginID] on this node. Call it once the Loader reads from the
// new origin. If the ID differs from the previous one and the group has an origin, SetOriginID
// purges the group on all members, so that no value of the previous origin is served. It waits at
// most a second for that; the purge then continues in the background, like [Group.Purge].
func (g *Group) SetOriginID(id string) {
	hasChanged := g.closed() == nil && g.tenure.ChangeOrigin(id)
	g.snapshot.SetOriginID(id)
	if hasChanged {
		g.purgeFormerOrigin()
	}
}

// purgeHere purges the group on this member at once, even without a quorum.
func (g *Group) purgeHere() { g.local.Purge(g.node.clock.NowWrite()) }

// purgeFormerOrigin purges the group on all members, after one of them has stopped using an origin.
func (g *Group) purgeFormerOrigin() {
	lines := &g.node.purgeLog
	lines.line(&lines.purges, g.name).Msg("purging the group because its origin has changed")
	ctx, cancel := context.WithTimeout(g.ctx, originPurgeWait)
	defer cancel()
	_ = g.removeAll(ctx, "") // it is retried, or logged as abandoned
}
