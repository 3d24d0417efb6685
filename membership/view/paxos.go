package view

import (
	"cmp"
	"math/bits"
)

// paxos is one instance of single-decree Paxos. Its acceptors are the members of the current view.
type paxos struct {
	promised Ballot
	accepted *Proposal

	attempt   *attempt // this member's own, if any
	highest   uint64   // the highest round seen
	proposeAt Time     // when the next attempt may begin; 0 if no change is wanted
}

type attempt struct {
	ballot   Ballot
	promises map[ID]*Promise
	change   *Change // nil in the first phase
	accepts  map[ID]bool
}

func (b Ballot) isBelow(other Ballot) bool {
	return cmp.Or(cmp.Compare(b.Round, other.Round), cmp.Compare(b.Proposer.Process, other.Proposer.Process)) < 0
}

// quorum reports whether some voters may decide.
//
// Any two quorums of half the view or more intersect: a half meets every majority, and two halves
// cannot each have outlived the other. A minority of survivors meets no majority, so the dead may
// have decided another successor: see Node.dropAfter. Their processes must have ended, or they
// could found a cluster after that successor.
func (n *Node) quorum(hasVoted func(ID) bool) bool {
	votes := n.view.count(hasVoted)
	if n.view.isMajority(votes) {
		return true
	}
	isHalf := 2*votes == len(n.view.Members)
	isAwaited := func(id ID) bool { return !hasVoted(id) && !n.exited[id] && (!isHalf || !n.isRenewed(id)) }
	return n.view.count(isAwaited) == 0
}

// maybePropose begins an attempt if the view should change. Members later in the view wait longer,
// so that they rarely compete.
func (n *Node) maybePropose() {
	if n.isApplying() || !n.wantsChange() {
		n.proposeAt = 0
		return
	}
	if n.proposeAt == 0 {
		n.proposeAt = n.now + n.backoff()*Time(bits.Len(n.place()))
	}
	if n.now < n.proposeAt {
		return
	}
	n.highest++
	n.attempt = &attempt{ballot: Ballot{n.highest, n.self}, promises: make(map[ID]*Promise), accepts: make(map[ID]bool)}
	n.proposeAt = n.now + n.retryDelay()
	n.broadcast(Message{Prepare: new(n.attempt.ballot)})
}

func (n *Node) backoff() Time { return n.term / 10 }

// retryDelay grows with the rounds, so that an attempt also completes on a slow network.
func (n *Node) retryDelay() Time {
	least := n.backoff() * Time(1+min(n.highest, 9))
	return least + Time(n.rand.Int64N(int64(least)+1))
}

// place returns how many members would replace the leader before this one.
func (n *Node) place() (place uint) {
	for _, m := range n.view.Members {
		if n.leads() || m.ID == n.self {
			break
		}
		if m.ID != n.view.Leader && !n.isDead(m.ID) {
			place++
		}
	}
	return place
}

func (n *Node) onPrepare(from Peer, b Ballot) {
	leaderWorks := !n.isDead(n.view.Leader) && n.now < n.granted+n.term*3/4
	if from.ID != n.view.Leader && leaderWorks {
		return // the proposer's own link is at fault, or it has evidence that will spread
	}
	if b.isBelow(n.promised) {
		n.sendInView(from, Message{Outbid: new(n.promised)})
		return
	}
	n.promised, n.highest = b, max(n.highest, b.Round)
	if from.ID != n.self && n.proposeAt != 0 {
		n.proposeAt = max(n.proposeAt, n.now+2*n.backoff()) // let it finish
	}
	promise := &Promise{Ballot: b, Accepted: n.accepted, Witnessed: n.witnessed, Stranded: n.stranded}
	n.sendInView(from, Message{Promise: promise})
}

func (n *Node) onPromise(from Peer, p *Promise) {
	a := n.attempt
	if a == nil || a.ballot != p.Ballot || a.change != nil {
		return
	}
	a.promises[from.ID] = p
	if !n.quorum(func(id ID) bool { return a.promises[id] != nil }) {
		return
	}
	// A minority must not complete a majority's proposal, which says nothing of missed writes.
	isMinority := 2*len(a.promises) < len(n.view.Members)
	var prior *Proposal
	for _, p := range a.promises {
		if p.Accepted == nil || (isMinority && !p.Accepted.Change.OfSurvivors) {
			continue
		}
		if prior == nil || prior.Ballot.isBelow(p.Accepted.Ballot) {
			prior = p.Accepted
		}
	}
	if prior != nil {
		a.change = &prior.Change
	} else {
		a.change = n.successor(a.promises)
	}
	n.broadcast(Message{Accept: &Proposal{a.ballot, *a.change}})
}

func (n *Node) onAccept(from Peer, p *Proposal) {
	if p.Ballot.isBelow(n.promised) || n.view.next(p.Change) == nil {
		return
	}
	n.promised, n.accepted = p.Ballot, p
	n.sendInView(from, Message{Accepted: &p.Ballot})
}

func (n *Node) onAccepted(from Peer, b Ballot) {
	a := n.attempt
	if a == nil || a.ballot != b || a.change == nil {
		return
	}
	a.accepts[from.ID] = true
	isMinority := 2*len(a.accepts) < len(n.view.Members)
	if !n.quorum(func(id ID) bool { return a.accepts[id] }) || (isMinority && !a.change.OfSurvivors) {
		return
	}
	n.attempt = nil
	if next := n.view.next(*a.change); next != nil {
		n.announce(next)
	}
}

// announce moves to a view that this member has decided, and tells the members of both views.
func (n *Node) announce(next *View) {
	previous, later := n.view, n.Drain()
	n.advance(History{next})
	later, n.out = n.out, later // the view must arrive before its first Beat
	for _, m := range previous.Members {
		if m.ID.Process != n.self.Process {
			n.tell(m.peer(), previous.Tag)
		}
	}
	for _, m := range next.change.Put {
		if !previous.Has(m.ID) {
			n.tell(m.peer(), 0)
		}
	}
	n.out = append(n.out, later...)
}
