package view

import "slices"

// A provisional cluster has views and lease rounds, but does not serve. Provisional clusters merge,
// and lose nothing by that. Founding is the first clearing of a view, in two steps:
//
//  1. Each member tells the leader its Stance. The leader goes on if one claims and none vetoes, or
//     if all assent: they list only each other, so that nobody else is expected to found a cluster.
//  2. Each member commits: from then on it treats the view as that of a cluster that may be
//     serving, and vetoes the founding of another one without its processes.
//
// A process is in one cluster at a time. So two clusters cannot both have most of the seeds, or
// all survivors of an earlier view.
//
// A process that restarts forgets that it was a member. That is an exception in docs/trust.md,
// because most of the seeds cannot tell these histories apart:
//
//  1. They start for the first time.
//  2. They restart while they are cut off from the other members, which go on.

// Stance says whether a member of a provisional cluster wants it to be founded.
type Stance uint8

// The values of Stance.
const (
	Veto    Stance = iota // another cluster may be serving
	Abstain               // it knows of none, but has no right to found one
	Claim
	Assent // it is not among its own seeds, but shares its view with all of them
)

// contactTerms is how long a founding waits for all contacts. Most of them are enough after that.
const contactTerms = 2

// founding is what a process needs to decide whether a cluster may be founded.
type founding struct {
	// former has the last view in which this process may have served. It is nil if there is none,
	// and while the current cluster is founded.
	former History

	// wrote is by when an earlier cluster of this member had acknowledged its last write.
	wrote Moment

	renewed   Time // when the process took this identity
	committed bool // see Status.Committed
	isUsed    bool // this identity has served, so it may have entries
	isHeld    bool // see Hold

	// isTentative is set if the process has founded its cluster for lack of seeds, and has been
	// alone ever since. The cluster becomes provisional again if the process learns of others.
	isTentative bool
}

// IsFounded reports whether the process is a member of a cluster that serves.
func (n *Node) IsFounded() bool { return n.Cleared > 0 }

func (n *Node) isEstablished() bool { return n.IsFounded() && !n.isTentative }

// Hold keeps the process from founding a cluster, for a reason that only the host knows.
func (n *Node) Hold(now Time, isHeld bool) {
	n.setClock(now)
	n.isHeld = isHeld
	n.settle()
}

// noteFounded must be called for each view and each clearing of a founded cluster.
func (n *Node) noteFounded() {
	isAlone := len(n.view.Members) == 1
	if !n.isUsed {
		n.isTentative = isAlone && n.former == nil && len(n.seeds) == 0
	}
	n.isTentative = n.isTentative && isAlone && len(n.seeds) == 0
	n.isUsed = true
	n.passOnWrites()
	n.noteSilent()
	n.former, n.known = nil, nil
}

// retract makes a tentative cluster provisional again. It keeps its identity and its entries.
func (n *Node) retract() {
	if n.isTentative {
		n.isTentative, n.committed, n.isAsked = false, false, false
		n.Cleared, n.ended = 0, n.now
		n.pending = []pendingView{{number: n.view.Number}}
	}
}

func (n *Node) stance() Stance {
	if n.IsFounded() {
		return Claim
	}
	hasWaited := n.now >= n.started+n.cfg.FoundDelay
	switch {
	case n.isHeld, n.leaving, n.hasRecent(n.workingAt):
		return Veto
	case n.hasGivenUp() && n.now >= n.renewed+n.term: // it has met the others on its side
		return Claim
	case n.hasRecent(n.establishedAt), n.awaitsFormer(), n.awaitsContacts():
		return Veto
	case n.former != nil && n.hasSurvivors(n.former.Last().Members):
		return Claim
	case hasWaited && n.hasSeeds():
		return Claim
	case hasWaited && !slices.ContainsFunc(n.seeds, func(addr string) bool { return !n.addrs[addr] }):
		return Assent
	}
	return Abstain
}

// hasGivenUp reports whether Config.FoundAfter has passed.
func (n *Node) hasGivenUp() bool {
	since := max(n.LackingSince(), n.workingAt)
	return n.cfg.FoundAfter > 0 && since != Forever && n.now > since+n.cfg.FoundAfter
}

// awaitsFormer reports whether a process of the former view may still be in another cluster.
func (n *Node) awaitsFormer() bool {
	return n.former != nil && n.former.Last().Cluster != n.view.Cluster && !n.hasSurvivors(n.relevant())
}

// hasSurvivors reports whether the view has the processes of all of some members that still run.
func (n *Node) hasSurvivors(members Members) bool {
	return !slices.ContainsFunc(members, func(m Member) bool {
		return !n.exited[m.ID] && !n.view.hasProcess(m.ID.Process) && !n.profile.omits(m.Addr)
	})
}

// awaitsContacts reports whether processes that seem to run have yet to join, or to answer that
// they are in another cluster.
func (n *Node) awaitsContacts() bool {
	present, absent := 1, 0
	for _, addr := range n.contacts {
		if n.addrs[addr] {
			present++
		} else {
			absent++
		}
	}
	return absent > 0 && (absent >= present || n.now < n.contactsAt+contactTerms*n.profile.Term)
}

// hasSeeds reports whether this process has no seeds, or is one and shares its view with most.
func (n *Node) hasSeeds() bool {
	present := 0
	for _, addr := range n.seeds {
		if n.addrs[addr] {
			present++
		}
	}
	return len(n.seeds) == 0 || (slices.Contains(n.seeds, n.profile.Addr) && 2*present > len(n.seeds))
}

// mayFound reports whether the leader may clear the first view. It begins the second step if the
// first one is complete.
func (n *Node) mayFound() bool {
	isClaimed, isAssented, isCommitted := false, true, true
	for _, f := range n.followers {
		if f.status.Stance == Veto {
			return false
		}
		isClaimed = isClaimed || f.status.Stance == Claim
		isAssented = isAssented && f.status.Stance == Assent
		isCommitted = isCommitted && f.status.Committed
	}
	isClaimed = isClaimed || isAssented
	if isClaimed && !n.isAsked {
		n.isAsked = true
		n.beat()
	}
	return isClaimed && isCommitted
}

func (n *Node) commit() {
	n.committed = true
	if len(n.view.Members) > 1 && !n.awaitsFormer() {
		n.former = History{n.view}
	}
}
