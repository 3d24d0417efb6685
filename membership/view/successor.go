package view

import "slices"

// maxHistory is the number of unsettled views at which planned changes wait.
const maxHistory = 64

// joiner is a process that has accepted an invitation.
type joiner struct {
	id    ID
	join  *Join
	asked Time
}

// wantsChange reports whether this member should propose a successor.
func (n *Node) wantsChange() bool {
	if !n.leads() {
		return n.suspectsLeader()
	}
	if n.accepted != nil || n.view.count(n.needsDecision) > 0 {
		return true
	}
	// Planned changes wait until the view is cleared, so that many share one successor.
	if n.IsFounded() && (!n.isOpen() || len(n.history) >= maxHistory) {
		return false
	}
	n.joiners = slices.DeleteFunc(n.joiners, func(j joiner) bool {
		return n.now > j.asked+n.term || n.isDead(j.id) || !n.mayAdmit(j.id, j.join.Profile)
	})
	if len(n.joiners) > 0 || n.wantsToResign() {
		return true
	}
	return slices.ContainsFunc(n.view.Members, func(m Member) bool { return n.updated(m) != m || n.mayRemove(m) })
}

// needsDecision reports whether a member must be excluded, or no longer votes for leases because it
// has accepted a proposal.
func (n *Node) needsDecision(id ID) bool {
	return n.isDead(id) || n.isSilent(id) || n.followers[id].hasAccepted
}

// updated returns a member with the changes that the leader knows of.
func (n *Node) updated(m Member) Member {
	f := n.followers[m.ID]
	if f == nil {
		return m
	}
	if f.status.Profile != nil {
		m.Profile = *f.status.Profile
	}
	isAlone := len(n.view.Members) == 1
	m.Leaving = m.Leaving || (f.status.Leaving && !isAlone) || n.isEvicted(m)
	return m
}

// isEvicted reports whether a member must leave because of the others' static lists. If two omit
// each other, the leader stays.
func (n *Node) isEvicted(m Member) bool {
	if !n.isOmitting || !n.view.omits(m.Addr) {
		return false
	}
	stays := func(other Member) bool { return !other.Leaving && !n.view.omits(other.Addr) }
	return m.ID != n.view.Leader || slices.ContainsFunc(n.view.Members, stays)
}

// mayRemove reports whether a member has finished leaving. The leader goes only after it has passed
// on the lead, or last.
func (n *Node) mayRemove(m Member) bool {
	f := n.followers[m.ID]
	return m.Leaving && f != nil && f.status.Drained && m.ID != n.self
}

// mayAdmit reports whether the view has room for a process.
func (n *Node) mayAdmit(id ID, p Profile) bool {
	isTaken := func(m Member) bool { return m.ID.Process == id.Process || m.Name == p.Name || m.Addr == p.Addr }
	isLast := n.leaving && len(n.view.Members) == 1
	return !isLast && !slices.ContainsFunc(n.view.Members, isTaken) && !n.view.omits(p.Addr)
}

func (n *Node) onJoin(from Peer, j *Join) {
	if !n.leads() || j.Cluster != n.view.Cluster || j.Profile.Term <= 0 || !n.mayAdmit(from.ID, j.Profile) {
		n.tell(from, 0) // it may be a member already, or must ask another leader
		return
	}
	n.joiners = slices.DeleteFunc(n.joiners, func(other joiner) bool {
		p := other.join.Profile
		return other.id.Process == from.ID.Process || p.Name == j.Profile.Name || p.Addr == j.Profile.Addr
	})
	n.joiners = append(n.joiners, joiner{from.ID, j, n.now})
}

// successor returns the change that this member would like, given the promises of a quorum.
func (n *Node) successor(promises map[ID]*Promise) *Change {
	v := n.view
	c := &Change{Header: Header{Tag: n.newTag(), Cluster: v.Cluster, Number: v.Number + 1, Born: v.Born}}
	var staying Members
	excluded := 0
	for _, m := range v.Members {
		isSilent := n.isSilent(m.ID) && promises[m.ID] == nil
		switch updated := n.updated(m); {
		case n.mayRemove(m), !n.IsFounded() && n.isRenewed(m.ID): // neither has a lease
			c.Remove = append(c.Remove, m.ID)
		case m.ID != n.self && (n.isDead(m.ID) || isSilent):
			c.Remove = append(c.Remove, m.ID)
			c.Fence = max(c.Fence, fenceOf(m))
			if !n.exited[m.ID] {
				c.Silent = append(c.Silent, Silent{m.ID, m.Name, silentFor})
			}
			excluded++
		case updated != m:
			c.Put = append(c.Put, updated)
			staying = append(staying, updated)
		default:
			staying = append(staying, m)
		}
	}
	if 2*excluded >= len(v.Members) {
		c.Cluster = n.newTag()
	}
	c.OfSurvivors = 2*len(promises) < len(v.Members)
	c.Drop = n.dropAfter(promises, excluded, c.OfSurvivors)
	c.Leader = n.nextLeader(staying)
	n.admit(c)
	n.passOnSilent(c)
	return c
}

// dropAfter returns what the members must drop after an exclusion.
//
// If most members are dead, they may have excluded the rest and acknowledged writes. One witness
// rules that out for all: a view with the witness lacks its seal, and one without it waits for the
// end of its lease.
func (n *Node) dropAfter(promises map[ID]*Promise, excluded int, isMinority bool) Drop {
	isWitnessed, isStranded := n.witnessed, false // its own promise may be older than the evidence
	for _, p := range promises {
		isWitnessed, isStranded = isWitnessed || p.Witnessed, isStranded || p.Stranded
	}
	switch {
	case isMinority && !isWitnessed:
		return DropAll
	case isStranded && excluded > 0:
		return DropReloadable
	}
	return DropNothing
}

// nextLeader returns the proposer, unless that is leaving and a responsive member is not.
func (n *Node) nextLeader(staying Members) ID {
	next := n.self
	for _, m := range staying {
		f := n.followers[m.ID]
		switch {
		case m.Leaving:
		case m.ID == n.self:
			return n.self
		case next == n.self && f != nil && n.now < f.heard+n.term:
			next = m.ID
		}
	}
	return next
}

// wantsToResign reports whether the leader is leaving, and another member could lead.
func (n *Node) wantsToResign() bool {
	return n.view.Member(n.self).Leaving && n.nextLeader(n.view.Members) != n.self
}

// admit adds the joiners to a change.
func (n *Node) admit(c *Change) {
	for _, j := range n.joiners {
		if n.now > j.asked+n.term || n.isDead(j.id) || !n.mayAdmit(j.id, j.join.Profile) {
			continue
		}
		c.Put = append(c.Put, Member{ID: j.id, Profile: j.join.Profile, Joined: c.Number})
		if n.mayHaveMissed(j.join.Wrote.olderBy(-j.asked)) {
			c.Drop = max(c.Drop, DropReloadable)
		}
	}
}
