package node

import (
	"context"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// This file acts on the view of the cluster. Only it and owner.go ask whether the cluster lends,
// broadcasts or is static: see package legacy.

// onViewChange is called with each new view of the cluster.
func (n *Node) onViewChange(v *peers.View) {
	if v.Static {
		n.standing.IgnoreGossip()
	}
	n.near.SetMembers(nearcache.ID(n.standing.ID()), nearcache.Members(v))
	for _, g := range n.groups.all() {
		g.noteView()
	}
	view := n.tenureView(v)
	n.snapshots.SetView(uint64(view.Self.ID), v) // first: it must know each member that may be confirmed
	n.tenure.SetView(view)
	n.handoff.ViewChanged()
	if n.standing.SetOffRing(v.OffRing) {
		n.tasks.Go(n.dropOffRing)
	}
}

// tenureView returns a view as package tenure needs it.
func (n *Node) tenureView(v *peers.View) tenure.View {
	self := tenure.Member{ID: tenure.ID(n.standing.ID()), Name: v.Me.Name, Weight: v.Me.Weight, OnRing: v.IsOnRing(peers.Self)}
	self.Entered = v.Entered
	if v.Static {
		self.ID = tenure.ID(xxhash.Sum64String(v.Me.Name))
	}
	view := tenure.View{Serial: v.Serial, Self: self, Ring: v.Ring, Unreached: v.OffRing, Static: v.Static, Lends: v.Lends()}
	view.WasFirst = v.WasFirst
	view.Restoring = slices.ContainsFunc(n.groups.all(), func(g *Group) bool {
		return g.snapshot.IsRestoring()
	})
	for _, id := range v.Unreached {
		view.Off = append(view.Off, tenure.ID(id))
	}
	for _, p := range v.Others {
		view.Others = append(view.Others, tenure.Member{
			ID: tenure.ID(p.ID), Name: p.Name, Addr: p.HTTPAddr, Weight: p.Weight, Term: p.Term, OnRing: v.IsOnRing(p),
			Ask:      func(ctx context.Context, question []byte) ([]byte, error) { return n.askToConfirm(ctx, p, question) },
			Poll:     func(ctx context.Context, request []byte) ([]byte, error) { return message.Poll(ctx, p, request) },
			Refusing: p.Refusing, HasLeft: p.HasLeft, Entered: p.Entered(),
		})
	}
	return view
}

// noteView acts on a change of the group's view. This node must not confirm another owner between
// the change and the end of noteView.
func (g *Group) noteView() {
	g.lastView.mu.Lock()
	defer g.lastView.mu.Unlock()
	last, v := g.lastView.view, g.members.View()
	g.store.Recheck.Announce() // other entries may be strays, even on the same ring
	if v.Ring == last.Ring && v.Lends() == last.Lends() {
		return
	}
	g.store.MarkStrays()
	g.zones.NoteView(v)
	gained := peers.Difference(v.Ring.Members(), last.Ring.Members())
	if len(gained) > 0 || !v.IsOnRing(peers.Self) {
		// The directory does not know which keys have moved, so all copies are revoked. That counts
		// as a running write, so this node confirms no other owner before it is over.
		running, wait := g.node.tenure.Begin(), g.near.RevokeAll()
		revoke := func() {
			wait()
			running.End()
		}
		if !g.node.tasks.Go(revoke) {
			running.End()
		}
	}
	hasEntries := len(gained) > 0 && !g.broadcast.IsEmpty()
	for _, m := range gained {
		if p := v.Find(m.Name); p != nil && hasEntries {
			g.node.tenure.AnnounceStrays(tenure.ID(p.ID)) // it may have been a member before, without the group
		}
	}
	g.tenure.NoteView(v)
	g.loader.RingChanged(len(peers.Difference(last.Ring.Members(), v.Ring.Members())) > 0)
	g.lastView.view = v
	if v.Lends() {
		g.near.EndUnleased()
	}
}

// missedWritesUntil returns the last time at which the group may have missed writes that no journal
// reports. It is zero if it never has.
func (g *Group) missedWritesUntil(now time.Time) (until time.Time) {
	if g.node.standing.IsJoining() {
		return now
	}
	if g.node.cluster != nil || len(g.members.View().Others) > 0 {
		until = g.made
	}
	if g.members.View().Lends() && !until.IsZero() { // the writes of keys that it has gained
		until = later(until, later(g.node.tenure.TookOver(now), g.loader.LostMember.Time()))
	}
	return later(until, later(g.node.tenure.Joined(), g.broadcast.Dropped.Time()))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// forPeer returns how this node loads a key that a peer has asked it for.
func (g *Group) forPeer(v *peers.View, hash uint64) load.Plan {
	return load.Plan{Kind: lru.Owned, Holders: g.loader.HoldersElsewhere(v, hash), AsOwner: v.Owns(hash), ForPeer: v.Lends()}
}

// newOwner returns the member that has taken over the keys with hash by joining, or Self. It comes
// before this node on every ring, so it never waits for this node's load of such a key.
func (g *Group) newOwner(hash uint64) *peers.Peer {
	if v := g.members.View(); v.Lends() && v.IsOnRing(peers.Self) {
		return v.Owner(hash)
	}
	return peers.Self
}

// rateFor counts a peer's Get, and returns the key's rate for the reply. That is 0 in a cluster
// that lends: a peer would keep a hot key without a lease, and miss its writes.
func (g *Group) rateFor(hash uint64, at time.Time) float64 {
	if v := g.node.peers.View(); v.Lends() && len(v.Others) > 0 {
		return 0
	}
	return g.rates.Observe(hash, at)
}

// isMisdirected reports whether a Get is for the key's owner alone, and that is another member.
func (p *peerGet) isMisdirected(hash uint64) bool {
	v := p.group.members.View()
	return p.IsForOwner() && v.Lends() && !v.Owns(hash)
}

// Stats returns a snapshot of the counters of the node and its groups. It is safe for concurrent
// use.
func (n *Node) Stats() Stats {
	v := n.peers.View()
	s := Stats{
		Members: v.Reached(), RingHash: v.Ring.Fingerprint(),
		Settled:    n.cluster == nil || n.cluster.IsSettled() && !n.tenure.IsJoining(),
		Broadcasts: v.Broadcasts(), BroadcastsFor: slices.Clone(v.Old),
		NoQuorum: n.standing.LacksQuorum(), MinMembers: n.tenure.Quorum.Size(),
		GossipRefused: n.gossipRefused(), HandOver: HandOver(n.handoff.Progress()),
		Encryption: encryptionStats(n),
	}
	for _, waits := range n.slow.Recent() {
		s.SlowWrites = append(s.SlowWrites, SlowWrites(waits))
	}
	groups := n.groups.allWithLocal()
	for _, g := range groups {
		s.Groups = append(s.Groups, g.Stats())
	}
	s.Certificates = certificateStats(n.expiries)
	s.Problems = append(clusterProblems(n, &s), tlsFileProblems(n.certs.Rejected())...)
	s.Problems = append(s.Problems, n.drainProblems()...)
	s.Incomplete = n.incomplete(v, &s)
	s.CutLinks = n.cutLinks() // after Incomplete, so that a cut that is confirmed now is in either
	n.statsSources.addTo(&s)
	s.Problems = listProblems(&s, groups)
	return s
}
