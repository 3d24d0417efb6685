package load

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A stand-in is a value that this member has loaded in place of the key's owner. Until that owner
// has heard of it, writes miss it, and only visibility.Store.IsOutlived limits its life. That limit
// ends when the key gets another owner:
//
//  1. The owner is slow, so this member loads the key. Its announcement gets no answer.
//  2. The owner's own program invalidates the key.
//  3. The owner crashes, and this member takes over the key.
//
// So a stand-in survives such a change only with proof that step 2 cannot have happened. Either the
// owner has answered the announcement, or it was already down when the load began.

// standIns has the owners in whose place this member has loaded values.
type standIns struct {
	mu      sync.Mutex // guards following
	byOwner map[uint64]*standIn
}

// standIn describes the stand-ins for one owner.
type standIn struct {
	view  *peers.View // in which they were loaded
	owner *peers.Peer

	// Loads with higher versions have begun when the owner's address refused connections.
	silentUntil uint64
}

// noteStandIn must be called after a search, before its key is loaded or its result is stored.
func (g *Group) noteStandIn(hash uint64) {
	v := g.Members.View()
	if !v.Lends() || !v.IsElsewhere(hash, g.Replicas) {
		return
	}
	owner := v.Owner(hash)
	g.standIns.mu.Lock()
	defer g.standIns.mu.Unlock()
	if g.standIns.byOwner == nil {
		g.standIns.byOwner = make(map[uint64]*standIn)
	}
	s := g.standIns.byOwner[owner.ID]
	if s == nil {
		s = new(standIn)
		g.standIns.byOwner[owner.ID] = s
	}
	s.view, s.owner = v, owner
	if owner.Refusing() == 0 {
		s.silentUntil = g.Clock.Now()
	}
}

// DropStandIns drops the stand-ins without proof whose keys have moved in the view v. Call it after
// each change of the view, before package tenure learns of that, and before any handoff.
func (g *Group) DropStandIns(v *peers.View) {
	g.standIns.mu.Lock()
	defer g.standIns.mu.Unlock()
	for id, s := range g.standIns.byOwner {
		unheard := g.Tenure.Unheard(tenure.ID(id))
		if unheard > 0 {
			g.dropMoved(s, v, unheard)
		}
		s.view = v
		if now := v.Find(s.owner.Name); unheard == 0 || now == nil || now.ID != id {
			delete(g.standIns.byOwner, id)
		}
	}
}

// dropMoved implements DropStandIns for an owner that has been unheard for some time.
func (g *Group) dropMoved(s *standIn, v *peers.View, unheard time.Duration) {
	hasMoved := func(hash uint64) bool {
		wasStandIn := s.view.IsElsewhere(hash, g.Replicas) && s.view.Owner(hash).ID == s.owner.ID
		owner := v.Owner(hash)
		return wasStandIn && (owner.IsSelf() || owner.ID != s.owner.ID || v.Holds(hash, g.Replicas))
	}
	until := g.lastUnproven(s, v, unheard)
	if until == 0 {
		return
	}
	if g.KeyState.Loads.HasAny(hasMoved) {
		g.KeyState.InvalidateAll(0, func() {})
	}
	for key, version := range g.Scan() {
		if version > until || hlc.IsWrite(version) {
			continue
		}
		if hash := g.Space.Hash(key); hasMoved(hash) {
			g.KeyState.DropIf(hash, key, func(held lru.Entry) bool { return held.Version == version })
		}
	}
}

// lastUnproven returns the version after which an owner was down, or 0 if it was for all loads.
func (g *Group) lastUnproven(s *standIn, v *peers.View, unheard time.Duration) uint64 {
	successor := v.Find(s.owner.Name)
	hasRestarted := successor != nil && successor.ID != s.owner.ID // acks have only the name
	if !hasRestarted && time.Since(g.Acked(s.owner.Name)) < unheard {
		return math.MaxUint64 // it still gossips, so only a firewall can have refused connections
	}
	if !slices.ContainsFunc(v.RecentlyFailed(), func(p *peers.Failed) bool { return p.ID == s.owner.ID }) {
		return s.silentUntil
	}
	// Gossip has suspected the owner for some time before it has declared it dead.
	return min(s.silentUntil, g.Clock.Before(g.Tenure.Pause()))
}
