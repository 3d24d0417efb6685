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
	hasChanged := g.closed() == nil && g.claim.ChangeOrigin(id)
	if hasChanged {
		g.dropAll() // at once, even without a quorum
	}
	g.snapshot.SetOriginID(id)
	if !hasChanged {
		return
	}
	lines := &g.node.purgeLog
	lines.line(&lines.purges, g.name).Msg("purging the group because its origin has changed")
	ctx, cancel := context.WithTimeout(g.ctx, originPurgeWait)
	defer cancel()
	g.claim.AwaitAnnounced(ctx) // each member drops its entries when it learns of the change
}
