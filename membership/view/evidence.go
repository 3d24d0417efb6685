package view

import "slices"

// evidence is what a process knows of deaths. The host finds it, and members share it.
type evidence struct {
	// exited has the identities whose process has ended. It is pruned to those that matter.
	exited map[ID]bool

	// runs has the latest Run of each process that matters. Its earlier identities are dead, but
	// the process may be in another cluster.
	runs map[uint64]uint32

	// failed has the processes that gossip has declared dead, which is no evidence.
	failed map[uint64]bool

	// witnessed is set if this member still had a lease when it knew that most members had exited.
	witnessed bool
}

// Exited reports evidence that the process of a member has ended.
//
// False evidence against a minority only excludes it. False evidence against half of the view or
// more makes two clusters, which is the first of the exceptions in docs/trust.md. A member cannot
// tell these histories apart:
//
//  1. B has crashed, and an operator forgets it.
//  2. B is cut off and still serves with C, and an operator forgets both.
//
// True evidence can do so too, if the dead had a hidden successor:
//
//  1. A and B crash. C sees them exit.
//  2. C is cut off. A and B admit D and E, which C cannot reach, and exit. C sees them exit.
func (n *Node) Exited(now Time, id ID) {
	n.setClock(now)
	if id.Process != n.self.Process {
		n.bury(id)
	}
	n.settle()
}

// SetFailed reports the processes that gossip has declared dead, and has not seen since. The node
// keeps the map.
func (n *Node) SetFailed(now Time, processes map[uint64]bool) {
	n.setClock(now)
	n.failed = processes
	n.settle()
}

// relevant returns the members of the last known view, and of the last that this process was in.
//
// The latter matter even if they have been excluded since. Two excluded processes may know the same
// last view, and would each found a cluster once its members have exited.
func (n *Node) relevant() Members {
	last := n.shared().Last()
	members := slices.Clip(last.Members)
	if n.known != nil && n.former != nil {
		for _, m := range n.former.Last().Members {
			if !last.hasProcess(m.ID.Process) {
				members = append(members, m)
			}
		}
	}
	return members
}

// Watched returns the other members whose death would be news: those of the current view or, while
// the cluster is provisional, of the last known view and of the last that this process was in.
func (n *Node) Watched() (watched []Member) {
	for _, m := range n.relevant() {
		if m.ID.Process != n.self.Process && !n.exited[m.ID] {
			watched = append(watched, m)
		}
	}
	return watched
}

// Missing returns the members for which a process without a lease waits: they do not answer, and
// there is no evidence that they are dead.
func (n *Node) Missing() []Member {
	if n.now < n.Lease() {
		return nil
	}
	return slices.DeleteFunc(n.Watched(), func(m Member) bool {
		hasRejoined := !n.IsFounded() && n.view.hasProcess(m.ID.Process) // so nobody greets it
		return hasRejoined || n.Answers(m.Addr)
	})
}

// bury records evidence. A process that is wrongly declared dead makes it true.
func (n *Node) bury(id ID) {
	switch {
	case id == n.self:
		n.renew()
	case !n.exited[id] && n.matters(id.Process):
		if n.exited == nil {
			n.exited = make(map[ID]bool)
		}
		n.exited[id] = true
		n.retryIfOutnumbered()
	}
}

// noteRun records that a process has had an identity.
func (n *Node) noteRun(id ID) {
	if id.Run > n.runs[id.Process] && n.matters(id.Process) {
		if n.runs == nil {
			n.runs = make(map[uint64]uint32)
		}
		n.runs[id.Process] = id.Run
		n.retryIfOutnumbered()
	}
}

// retryIfOutnumbered ends the wait between two attempts, if a death may have completed a quorum.
func (n *Node) retryIfOutnumbered() {
	if 2*n.view.count(n.isDead) >= len(n.view.Members) {
		n.proposeAt = 0
	}
}

// isDead reports whether an identity will never act again.
func (n *Node) isDead(id ID) bool { return n.exited[id] || n.isRenewed(id) }

// isRenewed reports whether a process has itself shown that it has given up an identity.
func (n *Node) isRenewed(id ID) bool { return id.Run < n.runs[id.Process] }

func (n *Node) haveMostExited() bool {
	return len(n.exited) > 0 && n.view.isMajority(n.view.count(func(id ID) bool { return n.exited[id] }))
}

func (n *Node) noteWitnessed() {
	n.witnessed = n.haveMostExited() && (n.witnessed || n.now < n.until)
}

// exitedIn returns those of some members that are known to have exited.
func (n *Node) exitedIn(members Members) (ids []ID) {
	if len(n.exited) == 0 {
		return nil
	}
	for _, m := range members {
		if n.exited[m.ID] {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// matters reports whether a process is in a view that this one still depends on.
func (n *Node) matters(process uint64) bool {
	for _, h := range []History{n.history, n.known, n.former} {
		if len(h) > 0 && h.Last().hasProcess(process) {
			return true
		}
	}
	return false
}

func (n *Node) pruneEvidence() {
	for id := range n.exited {
		if !n.matters(id.Process) {
			delete(n.exited, id)
		}
	}
	for process := range n.runs {
		if !n.matters(process) {
			delete(n.runs, process)
		}
	}
}
