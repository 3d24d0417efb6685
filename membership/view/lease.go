package view

import (
	"math"
	"time"
)

// A lease proves that a view with this member had no successor at some instant, and lasts for
// leaseTerms of the member's terms from that instant. So it ends within that time of the decision
// on the successor, whoever has granted it, and a new leader inherits no state.

// These are in terms.
const (
	leaseTerms    = 2
	excludeTerms  = 5  // of silence, after which a member is excluded
	recoverTerms  = 3  // for which a leader excludes nobody after it was paused or cut off
	strandedTerms = 10 // without a lease, after which failed invalidations may have piled up
)

// Forever is the end of the lease of a member that is alone. No view is decided without it.
const Forever = Time(math.MaxInt64)

// maxDrift is the percentage by which a clock may run fast or slow.
const maxDrift = 1

// fenceOf returns how long a member's lease may last on the slowest clock, by the fastest.
func fenceOf(m Member) time.Duration {
	return leaseTerms*m.Term/(100-maxDrift)*(100+maxDrift) + time.Millisecond
}

// lease is the state of a member's own lease.
type lease struct {
	until     Time // when the lease ends, even if the cluster is provisional
	ended     Time // when the process last served under an earlier identity
	granted   Time // when the leader last showed that it works
	voidUntil Time // readings of the clock before this prove nothing: see Suspended

	withoutLease time.Duration // for how long the process has run since the lease ended

	// stranded is set if withoutLease has reached strandedTerms, until all members have been heard.
	// One that never returns may have had invalidations that failed and were still to be retried.
	stranded bool
}

// leader is the state of the leader of a view. It is zero on other members.
type leader struct {
	followers map[ID]*follower // has each member of the view, with the leader
	beatAt    Time             // when the last round began
	confirmed Time             // the view had no successor at this time
	cutOff    Time             // when rounds last failed, which says more about the leader than others
	isAsked   bool             // all members were asked to commit to the founding
	joiners   []joiner
}

// follower is what a leader knows of a member.
type follower struct {
	peer   Peer
	heard  Time // when its last Ack arrived; it outlasts the view
	status Status

	beat, stamp Time // of its last Ack in this view, or zero
	voted       Time // the last round for which it had accepted no successor
	hasAccepted bool
	isOwed      bool // it has not got a Grant for its last Ack
}

// Lease returns until when the member may serve from memory, because no view without it can be
// cleared before then. It is in the past if the member has no lease.
func (n *Node) Lease() Time {
	if !n.IsFounded() || n.drained {
		return 0
	}
	return n.until
}

// LackingSince returns since when the process has run without a lease. It is meaningless while the
// process has one.
func (n *Node) LackingSince() Time { return max(n.confirmedUntil(), n.ended, n.awake) }

// confirmedUntil is like Lease, but also counts the rounds of a member that has drained. That one
// no longer serves, but lacks nothing while its cluster works.
func (n *Node) confirmedUntil() Time {
	if n.drained && n.until != Forever {
		return n.until
	}
	return n.Lease()
}

// Suspended reports that the clock may have stood still for a time since the last input, as it
// does while a machine is suspended. That ends the lease.
func (n *Node) Suspended(now Time, stood time.Duration) {
	n.setClock(now)
	n.Restored = n.Restored.olderBy(stood)
	n.awake, n.voidUntil = now, now+1
	if n.until != Forever {
		n.until = min(n.until, now)
	}
	for _, f := range n.followers {
		f.isOwed = false
	}
	n.confirmed = 0
	n.settle()
}

// beginLease must be called for each new view. previous is nil for the first one.
func (n *Node) beginLease(previous *View) {
	n.granted = max(n.granted, n.now-n.term/2) // a new leader needs some time
	if previous == nil {
		n.granted = n.now
	}
	if n.view.Drop != DropNothing {
		n.stranded = false
	}
	if n.until == Forever { // this process has just decided the view, so that has no successor
		n.until = n.now + leaseTerms*n.profile.Term
	}
	if len(n.view.Members) == 1 && n.view.Has(n.self) {
		n.until = Forever
	}
}

// beginLeading must be called for each new view, before beginLease.
func (n *Node) beginLeading(previous *View) {
	old := n.leader
	n.leader = leader{}
	if !n.leads() {
		return
	}
	n.leader = leader{followers: make(map[ID]*follower), cutOff: old.cutOff, joiners: old.joiners}
	if previous != nil && previous.Leader != n.self && n.now >= n.until {
		n.cutOff = n.now
	}
	for _, m := range n.view.Members {
		f := &follower{peer: m.peer(), heard: n.now}
		if was := old.followers[m.ID]; was != nil {
			f.heard = was.heard
		} else if previous != nil && m.ID == previous.Leader && m.ID != n.self {
			f.heard = n.granted
		}
		n.followers[m.ID] = f
	}
}

func (n *Node) countWithoutLease(passed time.Duration) {
	if !n.IsFounded() || n.now < n.until {
		n.withoutLease = 0
		return
	}
	n.withoutLease += passed
	n.stranded = n.stranded || n.withoutLease >= strandedTerms*n.profile.Term
}

func (n *Node) tickLease() {
	if !n.leads() || len(n.view.Members) == 1 {
		return
	}
	if !n.isWorking() {
		n.cutOff = n.now
	}
	if n.now >= n.beatAt+n.beatInterval {
		n.beat()
	}
}

// isWorking reports whether the lease rounds of the cluster succeed.
func (n *Node) isWorking() bool { return n.until == Forever || n.now <= n.granted+n.term }

func (n *Node) beat() {
	n.beatAt = n.now
	n.broadcast(Message{Beat: n.newBeat()})
}

func (n *Node) newBeat() *Beat {
	hasVoted := func(id ID) bool { return n.now < n.followers[id].voted+n.term && n.followers[id].voted > 0 }
	return &Beat{Sent: n.beatAt, Complete: n.view.count(hasVoted) == len(n.view.Members), Founding: n.isAsked}
}

func (n *Node) onBeat(b *Beat) {
	if b.Complete && n.now < n.until {
		n.stranded = false
	}
	if b.Founding && !n.IsFounded() {
		n.commit()
	}
	ack := &Ack{Beat: b.Sent, Stamp: n.now, Vote: n.accepted == nil, Status: n.nextStatus()}
	n.sendInView(n.leaderPeer(), Message{Ack: ack})
}

func (n *Node) onAck(from Peer, a *Ack) {
	f := n.followers[from.ID]
	isLate := n.now > a.Beat+leaseTerms*n.term // it yields no lease, so the member counts as silent
	if isLate || a.Beat < max(f.beat, n.voidUntil) || a.Beat > n.beatAt {
		return
	}
	f.heard, f.beat, f.stamp, f.isOwed = n.now, a.Beat, a.Stamp, true
	n.onStatus(from, &a.Status)
	if a.Vote {
		f.voted = a.Beat
	} else {
		f.hasAccepted = true
	}
	if a.Beat <= n.confirmed {
		n.grant(f)
		return
	}
	hasVoted := func(id ID) bool { return n.followers[id].voted >= a.Beat }
	if !n.view.isMajority(n.view.count(hasVoted)) {
		return
	}
	n.confirmed = a.Beat
	for _, m := range n.view.Members {
		n.grant(n.followers[m.ID])
	}
}

func (n *Node) grant(f *follower) {
	if !f.isOwed {
		return
	}
	f.isOwed = f.beat > n.confirmed
	// The member read f.stamp before f.heard. So by its clock, n.confirmed was no earlier than
	// this.
	began := f.stamp - max(f.heard-n.confirmed, 0)
	n.sendInView(f.peer, Message{Grant: &Grant{Stamp: f.stamp, Began: began}})
}

func (n *Node) onGrant(g *Grant) {
	if g.Stamp < n.voidUntil || g.Began > n.now {
		return
	}
	n.until = max(n.until, g.Began+leaseTerms*n.profile.Term)
	n.granted = n.now
}

// isSilent reports whether the leader should exclude a member. A wrong answer costs availability,
// but not safety.
func (n *Node) isSilent(id ID) bool {
	if !n.leads() || id == n.self || n.now <= max(n.cutOff, n.resumed())+recoverTerms*n.term {
		return false
	}
	limit := excludeTerms * n.term
	if n.failed[id.Process] {
		limit = n.term
	}
	return n.now > n.followers[id].heard+limit
}

// resumed returns when the last pause ended, or a time long ago if there was none.
func (n *Node) resumed() Time {
	if n.awake == n.started {
		return -Forever / 2
	}
	return n.awake
}

// suspectsLeader reports whether this member should replace the leader.
func (n *Node) suspectsLeader() bool {
	return n.isDead(n.view.Leader) || n.now > max(n.granted, n.awake)+n.term
}
