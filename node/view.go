package node

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// This file takes the node through changes of the cluster: it acts on each new view, waits until a
// join is complete, and identifies and confirms other members. For pauses, see tenure/pause.go.

// onViewChange is called with each new view of the cluster.
func (n *Node) onViewChange(v *peers.View) {
	if v.Static {
		n.state.IgnoreGossip()
	}
	n.near.SetMembers(nearcache.ID(n.state.ID()), nearcache.Members(v))
	for _, g := range n.groups.all() {
		g.noteView()
	}
	view := n.tenureView(v)
	n.snapshots.SetView(uint64(view.Self.ID), v) // first: it must know each member that may be confirmed
	n.tenure.SetView(view)
	n.handoff.ViewChanged()
	if n.state.SetOffRing(v.OffRing) {
		n.tasks.Go(n.dropOffRing)
	}
}

// tenureView returns a view as package tenure needs it.
func (n *Node) tenureView(v *peers.View) tenure.View {
	self := tenure.Member{ID: tenure.ID(n.state.ID()), Name: v.Me.Name, Weight: v.Me.Weight, OnRing: v.IsOnRing(peers.Self)}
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
	hasEntries := len(gained) > 0 && !g.propagation.IsEmpty()
	for _, m := range gained {
		if p := v.Find(m.Name); p != nil && hasEntries {
			g.node.tenure.AnnounceStrays(tenure.ID(p.ID)) // it may have been a member before, without the group
		}
	}
	g.tenure.NoteView(v)
	g.loads.RingChanged(len(peers.Difference(last.Ring.Members(), v.Ring.Members())) > 0)
	g.lastView.view = v
	if v.Lends() {
		g.near.EndUnleased()
	}
}

// missedWritesUntil returns the last time at which the group may have missed writes that no journal
// reports. It is zero if it never has.
func (g *Group) missedWritesUntil(now time.Time) (until time.Time) {
	if g.node.state.IsJoining() {
		return now
	}
	if g.node.cluster != nil || len(g.members.View().Others) > 0 {
		until = g.made
	}
	if g.members.View().Lends() && !until.IsZero() { // the writes of keys that it has gained
		until = later(until, later(g.node.tenure.TookOver(now), g.loads.LostMember.Time()))
	}
	return later(until, later(g.node.tenure.Joined(), g.propagation.Dropped.Time()))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// newOwner returns the member that has taken over the keys with hash by joining, or Self. It comes
// before this node on every ring, so it never waits for this node's load of such a key.
func (g *Group) newOwner(hash uint64) *peers.Peer {
	if v := g.members.View(); v.Lends() && v.IsOnRing(peers.Self) {
		return v.Owner(hash)
	}
	return peers.Self
}

const (
	// ringTimeout is how long a Get waits for the ring that this node has just met. Package
	// membership holds the ring back for a bit less than that.
	ringTimeout = 1250 * time.Millisecond

	// meetTimeout is how long a Get waits until the members that this node has just met know it.
	meetTimeout = 250 * time.Millisecond
)

// awaitJoined waits briefly until the other members know this node, because a load that begins
// before that is not stored. Usually the node has just met its first peer, and the acknowledgements
// are on their way. The timeouts count from when the others were asked for them.
func (n *Node) awaitJoined(ctx context.Context) {
	if !n.state.IsJoining() {
		return
	}
	opened := n.cluster.Standing().Opened
	n.awaitRing(ctx, opened.Add(ringTimeout))
	moment, cancel := context.WithDeadline(ctx, opened.Add(meetTimeout))
	defer cancel()
	select {
	case <-n.cluster.Settled():
	case <-moment.Done():
	}
	n.tenure.AwaitJournals(moment)
}

// awaitRing waits until the view shows the ring that this node has met, if it has met one. Until
// then, this node would load keys that others own.
func (n *Node) awaitRing(ctx context.Context, limit time.Time) {
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	for changed := n.peers.Changes(); len(n.peers.View().Others) == 0 && !n.cluster.IsAlone(); changed = n.peers.Changes() {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Members connect to each other to find out whether they can reach the addresses that they
// advertise: see package membership. A member that others cannot reach is off the ring, and must
// not harm the others. It still reads and writes through the members on the ring. But it stores
// nothing, and hides what it holds, because writes may not reach it. It hands that off, and then
// drops it. If a group has no origin, it keeps the entries that no member has accepted: that may be
// the only copy.

// dropPoll is how often a member off the ring checks whether it has handed off everything.
const dropPoll = 100 * time.Millisecond

// dropOffRing drops what this node holds once it is handed off, unless the node is back on the ring
// by then.
func (n *Node) dropOffRing() {
	for began := time.Now(); !n.handoff.IsDone() && time.Since(began) < memberstate.DropAfter; {
		if !task.Sleep(n.ctx, dropPoll) {
			return
		}
	}
	if !n.peers.View().OffRing {
		return
	}
	for _, g := range n.groups.all() {
		if g.cfg.Load != nil { // else entries that others have taken are demoted, and expire soon
			g.local.Purge(0)
		}
	}
}

// connect connects to a member's HTTP address. It returns nil if that very member answers.
//
// Each side learns the other's current version. A member must know it before it is on the ring.
// Otherwise, if its machine's clock is behind, it would issue versions for new values that are
// older than those of earlier writes, and the others would invalidate these values.
func (n *Node) connect(ctx context.Context, m membership.Member) error {
	client, done := n.peers.ClientOf(m)
	defer done()
	err := message.Identify(ctx, client, m.Name, &n.clock)
	if err != nil {
		n.peers.SuspectLink(m.Name)
		n.contact.suspected.Store(true)
	}
	return err
}

// identify answers another member that asks which member is at this address.
func (n *Node) identify() transport.Response {
	if n.cluster != nil {
		n.cluster.Connected()
		n.contact.identified.Note()
	}
	return message.IdentityReply(n.name, n.clock.Now())
}

// askToConfirm implements tenure.Member.Ask. Each side learns the other's current version, so a new
// owner issues higher versions than the previous one. It also learns the other's clock, which its
// writes need.
func (n *Node) askToConfirm(ctx context.Context, p *peers.Peer, question []byte) ([]byte, error) {
	m := message.Confirmation{From: n.name, Data: question, Version: n.clock.Now(), Clock: n.order.Clock()}
	answer, err := m.Send(ctx, p)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, tenure.ErrGone
	case errors.Is(err, message.ErrOldRelease):
		return nil, broadcast.AskRing(ctx, n.peers.View(), n.cluster, p)
	case err != nil:
		return nil, err
	}
	p.NoteSpeaks(peers.Current)
	n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, answer.Clock)
	return answer.Data, nil
}

// answerConfirmation answers the request that a peer has sent with askToConfirm.
func (n *Node) answerConfirmation(ctx context.Context, m message.Confirmation) message.Answer {
	if p := n.peers.View().Find(m.From); p != nil {
		n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, m.Clock)
	}
	answer, err := n.tenure.Answer(ctx, m.Data)
	return message.Answer{Data: answer, Version: n.clock.NowWrite(), Clock: n.order.Clock(), Err: err}
}

// blockedMember implements membership.Config.CutOffFrom. A member of an earlier release uses no
// relay, so its calls fail for as long as it needs this node.
func (n *Node) blockedMember() string {
	for _, c := range n.peers.Router().Cuts() {
		if c.Blocks && n.peers.View().Ring.Index(c.Member) >= 0 {
			return c.Member
		}
	}
	return ""
}
