package view

import "slices"

// Progress is how far a cluster has come. Its fields never go back, and each message spreads them.
type Progress struct {
	// Cleared is the number of a view before which no process acts on any view. It is 0 while the
	// cluster is provisional.
	Cleared uint64 `json:",omitzero"`

	// Settled is the number of a view before which no member has entries by the ring of any view.
	Settled uint64 `json:",omitzero"`

	// Clock is at least the clock that each member has passed to Seal for the view Cleared.
	Clock uint64 `json:",omitzero"`

	// Wrote says that a member has acknowledged a write.
	Wrote bool `json:",omitzero"`

	// Restored is the earliest moment of which a member has restored entries.
	Restored Moment `json:",omitzero"`
}

// progress is a member's own part in the Progress of its cluster.
type progress struct {
	Progress

	sealed, transferred uint64
	drained             bool
	pending             []pendingView // the views after Cleared

	reported   Status // the last that the leader was sent, without its Serial
	reportedIn uint64 // the tag of the view in which that was
}

// pendingView is a view that is not cleared yet.
type pendingView struct {
	number   uint64
	fenced   Time // the members that it or an earlier view has excluded may have leases until then
	isSealed bool // as the leader, this process has seen all its members seal it
}

// Seal declares that this member no longer acts on any view before the one with a tag. clock is its
// hybrid logical clock, which thus reaches the next owners of its keys.
func (n *Node) Seal(now Time, tag, clock uint64) {
	n.setClock(now)
	if i := n.history.index(tag); i >= 0 {
		n.sealed = max(n.sealed, n.history[i].Number)
		n.Clock = max(n.Clock, clock)
	}
	n.settle()
}

// Transferred declares that this member has handed off and dropped the entries that it does not
// hold in the view with a tag, which must be cleared. A member that is leaving loses its lease.
func (n *Node) Transferred(now Time, tag uint64) {
	n.setClock(now)
	if i := n.history.index(tag); i >= 0 && n.history[i].Number <= n.Cleared {
		n.transferred = max(n.transferred, n.history[i].Number)
		me := n.history[i].Member(n.self)
		n.drained = n.drained || (me != nil && me.Leaving)
	}
	n.settle()
}

// beginProgress must be called for each new view.
func (n *Node) beginProgress() {
	next := pendingView{number: n.view.Number, fenced: n.now + n.view.Fence}
	if len(n.pending) > 0 {
		next.fenced = max(next.fenced, n.pending[len(n.pending)-1].fenced)
	}
	n.pending = append(n.pending, next)
}

// progressForPeer returns the Progress for a message.
func (n *Node) progressForPeer() Progress {
	p := n.Progress
	p.Restored = p.Restored.olderBy(n.now)
	return p
}

// learnFromPeer adds what another member of the same cluster knows.
func (n *Node) learnFromPeer(p Progress) {
	p.Restored = p.Restored.olderBy(-n.now)
	n.learn(p)
}

func (n *Node) learn(p Progress) {
	n.Clock, n.Wrote = max(n.Clock, p.Clock), n.Wrote || p.Wrote
	n.Restored = earlier(n.Restored, p.Restored)
	if p.Cleared > n.Cleared && p.Cleared <= n.view.Number {
		n.Cleared = p.Cleared
		n.pending = slices.DeleteFunc(n.pending, func(v pendingView) bool { return v.number <= p.Cleared })
		n.noteFounded()
	}
	if p.Settled > n.Settled && p.Settled <= n.Cleared {
		n.Settled = p.Settled
		n.history = n.history.from(p.Settled)
	}
}

func (n *Node) isOpen() bool { return n.Cleared == n.view.Number }

func (n *Node) status() Status {
	s := Status{
		Sealed: n.sealed, Transferred: n.transferred, Leaving: n.leaving, Drained: n.drained,
		Stance: n.stance(), Committed: n.committed, Exited: n.exitedIn(n.view.Members),
	}
	if n.view.Member(n.self).Profile != n.profile {
		s.Profile = new(n.profile)
	}
	return s
}

// nextStatus returns the status for a message to the leader.
func (n *Node) nextStatus() Status {
	n.reported, n.reportedIn = n.status(), n.view.Tag
	n.serial++
	s := n.reported
	s.Serial = n.serial
	return s
}

// reportStatus sends the status to the leader if it has changed.
func (n *Node) reportStatus() {
	if n.reportedIn != n.view.Tag || !n.status().equal(&n.reported) {
		n.sendInView(n.leaderPeer(), Message{Status: new(n.nextStatus())})
	}
}

func (s Status) equal(other *Status) bool {
	hasSameProfile := s.Profile == other.Profile || (s.Profile != nil && other.Profile != nil && *s.Profile == *other.Profile)
	hasSameProgress := s.Sealed == other.Sealed && s.Transferred == other.Transferred && s.Drained == other.Drained
	hasSameIntent := s.Leaving == other.Leaving && s.Stance == other.Stance && s.Committed == other.Committed
	return hasSameProfile && hasSameProgress && hasSameIntent && slices.Equal(s.Exited, other.Exited)
}

func (n *Node) onStatus(from Peer, s *Status) {
	f := n.followers[from.ID]
	if f.status.Serial == 0 { // the first requests may have come before the view
		if f.beat == 0 {
			n.sendInView(from, Message{Beat: n.newBeat()})
		}
		if a := n.attempt; a != nil && a.change == nil {
			n.sendInView(from, Message{Prepare: new(a.ballot)})
		}
	}
	if s.Serial > f.status.Serial && (s.Profile == nil || s.Profile.Term > 0) {
		f.status = *s
	}
	for _, id := range s.Exited {
		if id != n.self { // that member is wrong, and the others will decide
			n.bury(id)
		}
	}
}

// advanceProgress clears and settles views, if this member leads. Each view has a fence of its own,
// so that a series of crashes does not delay the keys of the first.
func (n *Node) advanceProgress() {
	if !n.leads() || n.isApplying() || (n.Settled == n.view.Number && n.isOpen()) {
		return
	}
	sealed, transferred := n.view.Number, n.Cleared
	for _, m := range n.view.Members {
		s := &n.followers[m.ID].status
		sealed = min(sealed, s.Sealed)
		transferred = min(transferred, max(s.Transferred, m.Joined-1))
	}
	if sealed == n.view.Number && len(n.pending) > 0 {
		n.pending[len(n.pending)-1].isSealed = true
	}
	next := n.Progress
	// An excluded member may have left entries unsent, which the others have relied on it to send.
	// They make up for that only if they still have the earlier views.
	excludesLater := func(v *View) bool { return v.Fence > 0 && v.Number > transferred }
	if !slices.ContainsFunc(n.history, excludesLater) {
		next.Settled = max(n.Settled, transferred)
	}
	isFounded := n.IsFounded()
	for _, v := range n.pending {
		if v.isSealed && n.now >= v.fenced && (isFounded || v.number == n.view.Number) {
			next.Cleared = v.number
		}
	}
	if next == n.Progress || (!isFounded && !n.mayFound()) {
		return
	}
	n.learn(next)
	n.broadcast(Message{})
}
