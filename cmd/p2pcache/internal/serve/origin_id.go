package serve

import (
	"maps"
	"slices"
	"time"
)

// A group's origin can change without a reload: a deploy may move the symbolic link that names its
// directory. The values of one directory must not be served or saved as those of another.

// originCheckInterval is how often a member checks its origins. Loads check them too, but a member
// may serve only hits.
const originCheckInterval = time.Second

// checkOrigin tells the node which origin the group has now. A change purges the group, including
// the loads that have begun. So loads call it before and after they read.
func (g *group) checkOrigin() {
	held := g.held.Load()
	if held == nil { // the group is being made
		return
	}
	if _, isNew := g.newOriginID(); !isNew {
		return
	}
	// Look again under the lock, because an outdated ID would cost two more purges.
	g.changingOrigin.Lock()
	defer g.changingOrigin.Unlock()
	if id, isNew := g.newOriginID(); isNew {
		held.SetOriginID(id)
		g.originID.Store(&id)
	}
}

// newOriginID returns the ID that the group's origin has now, and whether the node lacks it.
func (g *group) newOriginID() (id string, isNew bool) {
	plan := g.plan.Load()
	id, known := plan.From.CurrentID(plan.Name, plan.Config.OriginID)
	return id, known && id != *g.originID.Load()
}

// checkOrigins calls checkOrigin for all groups. A network file system may block that without a
// limit. So it waits only for a while, and begins no check while the last one still runs.
func (s *server) checkOrigins() {
	if !s.checkingOrigins.CompareAndSwap(false, true) {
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
