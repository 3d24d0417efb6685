package serve

import (
	"maps"
	"slices"
	"time"
)

// A group's origin can change without a reload: a deploy may move the symbolic link that names its
// directory. A snapshot must not save the values of one directory as those of another.

// originCheckInterval is how often a member with snapshots checks its origins. Loads check them
// too, but a member also holds values that others have loaded.
const originCheckInterval = time.Second

// checkOrigin tells the node which origin the group has now. Loads call it before and after they
// read. A change keeps all loads that have begun out of snapshots, so a call that reports an
// outdated ID costs values, and never saves a wrong one.
func (g *group) checkOrigin() {
	held := g.held.Load()
	if held == nil { // the group is being made
		return
	}
	plan := g.plan.Load()
	id, known := plan.From.CurrentID(plan.Name, plan.Config.OriginID)
	if known {
		held.SetOriginID(id)
	}
}

// checkOrigins calls checkOrigin for all groups. A network file system may block that without a
// limit. So it waits only for a while, and begins no check while the last one still runs.
func (s *server) checkOrigins() {
	if s.plan.SnapshotDir == "" || !s.checkingOrigins.CompareAndSwap(false, true) {
		return
	}
	groups := slices.Collect(maps.Values(s.groups))
	done := make(chan struct{})
	go func() {
		for _, g := range groups {
			g.checkOrigin()
		}
		s.checkingOrigins.Store(false)
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(originCheckInterval):
	}
}
