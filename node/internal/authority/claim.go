package authority

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// claims has the groups of a member, until a profile has them.
type claims struct {
	isDirty atomic.Bool // the profile may lack a change

	mu     sync.Mutex // guards following; taken after Node.mu
	groups map[*Claim]view.Group
	closed uint32 // how many groups were closed
	burst  int    // how many more calls of Open may wait for their view
	opened time.Time
}

const (
	// batchWait is how long a change of the groups waits for others, unless a call needs it.
	batchWait = 5 * time.Millisecond

	// Open waits for its view, for up to openWait. Of calls that are less than openWait apart, only
	// the first openBurst do, so that a thousand groups do not make a thousand views.
	openWait  = 250 * time.Millisecond
	openBurst = 8
)

// change edits the groups, which reach the state machine soon.
func (cs *claims) change(n *Node, edit func()) {
	cs.mu.Lock()
	if cs.groups == nil {
		cs.groups = make(map[*Claim]view.Group)
	}
	edit()
	cs.mu.Unlock()
	if !cs.isDirty.Swap(true) {
		n.cfg.Tasks.Go(func() {
			task.Sleep(n.cfg.Context, batchWait)
			cs.flush(n)
		})
	}
}

// flush passes the groups to the state machine, if they have changed.
func (cs *claims) flush(n *Node) {
	if !cs.isDirty.Load() {
		return
	}
	n.input(func(now view.Time) {
		cs.isDirty.Store(false)
		cs.mu.Lock()
		n.profile.Groups = view.PackGroups(slices.Collect(maps.Values(cs.groups)))
		cs.mu.Unlock()
		n.machine.SetProfile(now, n.profile)
	})
}

// HasAnnouncedGroups reports whether the view has all that this member says about its groups.
func (n *Node) HasAnnouncedGroups() bool {
	n.claims.flush(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.machine != nil && n.machine.History().Last().Member(n.machine.Self()).Groups == n.profile.Groups
}

// mayWait reports whether a call of Open may wait for its view.
func (cs *claims) mayWait() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if time.Since(cs.opened) > openWait {
		cs.burst = openBurst
	}
	cs.opened = time.Now()
	cs.burst--
	return cs.burst >= 0
}

// Claim is the authority of a member in one cache group. Its methods may be called concurrently.
type Claim struct {
	Node    *Node
	Members *peers.GroupRing

	running    atomic.Int64 // writes that have begun, and not ended
	isResigned atomic.Bool
	holds      int // calls of HoldAnyKey; claims.mu guards it
}

// NewClaim returns the claim for a group, which holds no keys before Open.
func (n *Node) NewClaim(name string) *Claim {
	n.claims.mu.Lock()
	defer n.claims.mu.Unlock()
	return &Claim{Node: n, Members: n.cfg.Peers.NewGroupRing(name, n.claims.closed)}
}

// Open announces the group. The member must already answer requests for it. Open usually returns
// once all members know of the group. Otherwise calls wait for that. isOneOfMany is true if the
// caller must not wait for a further view either: see openBurst.
func (c *Claim) Open(replicas int, hasLoader bool, originID string) (isOneOfMany bool) {
	n, g := c.Node, c.Members.Group()
	g.Replicas, g.HasLoader = uint32(min(replicas, math.MaxInt32)), hasLoader
	if hasLoader {
		g.Origin = originTag(originID)
	}
	n.claims.change(n, func() { n.claims.groups[c] = g })
	isOneOfMany = !n.claims.mayWait()
	if !isOneOfMany && n.Serves() {
		ctx, cancel := context.WithTimeout(n.cfg.Context, openWait)
		defer cancel()
		c.AwaitAnnounced(ctx)
	}
	return isOneOfMany
}

func originTag(id string) uint64 {
	if id == "" {
		return 0
	}
	return xxhash.Sum64String(id)
}

// edit changes what the member says about the group, unless that is closed.
func (c *Claim) edit(change func(*view.Group)) {
	cs := &c.Node.claims
	cs.change(c.Node, func() {
		if g, ok := cs.groups[c]; ok {
			change(&g)
			cs.groups[c] = g
		}
	})
}

func (c *Claim) wanted() (view.Group, bool) {
	cs := &c.Node.claims
	cs.mu.Lock()
	defer cs.mu.Unlock()
	g, ok := cs.groups[c]
	return g, ok
}

// IsAnnounced reports whether v is open, and has all that this member says about the group.
func (c *Claim) IsAnnounced(v *peers.View) bool {
	want, isOpen := c.wanted()
	for _, m := range v.Agreed.Last().Members {
		if v.IsOpen && peers.IDOf(m.ID) == v.ID {
			listed, isListed := m.Groups.Find(c.Members.Group().Name)
			return isListed == isOpen && listed == want
		}
	}
	return false
}

// AwaitAnnounced waits for IsAnnounced like Node.AwaitView.
func (c *Claim) AwaitAnnounced(ctx context.Context) bool {
	c.Node.claims.flush(c.Node)
	return c.Node.AwaitView(ctx, c.IsAnnounced)
}

// ChangeOrigin announces the ID of the group's origin, and reports whether that is a change.
func (c *Claim) ChangeOrigin(id string) bool {
	if g, _ := c.wanted(); !g.HasLoader || g.Origin == originTag(id) { // a program may call this for each load
		return false
	}
	c.edit(func(g *view.Group) { g.Origin = originTag(id) })
	return true
}

// HoldAnyKey announces that this member is restoring the group. When it returns nil, all earlier
// writes have ended, each later one reaches this member, and owners look here for missing keys. The
// store may then get entries of any key. The caller must hand those off before it calls release.
func (c *Claim) HoldAnyKey(ctx context.Context) (release func(), err error) {
	count := func(by int) {
		c.edit(func(g *view.Group) {
			c.holds += by
			g.Restoring = c.holds > 0
		})
	}
	count(1)
	n := c.Node
	isHeld := func() bool {
		v := c.Members.View()
		return v.IsRestoring() && c.IsAnnounced(v) && n.IsClean(v)
	}
	if !n.await(ctx, isHeld) {
		count(-1)
		return nil, cmp.Or(ctx.Err(), context.Canceled)
	}
	return sync.OnceFunc(func() { count(-1) }), nil
}

// Resign rejects further writes, and waits until the group's running writes end or ctx does.
func (c *Claim) Resign(ctx context.Context) {
	c.isResigned.Store(true)
	for c.running.Load() > 0 && task.Sleep(ctx, time.Millisecond) {
	}
}

// Close withdraws the group. Its store must be empty, and its copies revoked.
func (c *Claim) Close() {
	cs := &c.Node.claims
	cs.change(c.Node, func() {
		delete(cs.groups, c)
		cs.closed++
	})
}

// Acts reports whether this member is the acting owner of the keys with hash.
func (c *Claim) Acts(hash uint64) bool {
	v := c.Members.View()
	return v.Acts(hash) && c.Node.Serves() && c.Node.IsClean(v) && !c.isResigned.Load() && !c.Node.IsStopped()
}

// AwaitActing waits while this member is about to act on the keys with hash, and then returns Acts.
func (c *Claim) AwaitActing(ctx context.Context, hash uint64) (acts bool) {
	c.Node.claims.flush(c.Node)
	c.Node.await(ctx, func() bool {
		acts = c.Acts(hash)
		return acts || !c.mayAct(hash)
	})
	return acts
}

// mayAct reports whether this member owns the keys with hash, or a view in which it does may come.
func (c *Claim) mayAct(hash uint64) bool {
	n := c.Node
	if c.isResigned.Load() || n.IsStopped() || n.LacksQuorum() {
		return false
	}
	v := c.Members.View()
	if !v.IsMember {
		return !n.IsInCluster()
	}
	return v.Owns(hash) && !v.IsLeaving()
}
