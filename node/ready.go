package node

import (
	"cmp"
	"errors"
	"fmt"
)

// Ready returns nil if the member should get traffic, and otherwise the reason why not. It is the
// check behind /readyz?strict. It is fast, and does not use the network. A member that is not ready
// still serves calls as well as it can.
//
// A member is ready once it has joined, or has reason to believe that it is the first: it has no
// seeds, or it is one of them and all others have refused connections for 5 s. A member that is one
// of its seeds waits at most 30 s for those that are silent or do not resolve. Its seeds are
// [Config.Seeds] and those of [Node.Join].
//
// A member that is not known to be one of its seeds, or that a seed has rejected for its Secret or
// Cluster, is ready only once it joins. One that is its own only seed is ready at once. After a
// restart, it misses the others' values for up to 4 s, until they have found it.
//
// Ready also fails
//
//   - from the start of [Node.Leave], and with [ErrClosed] once the node is closed;
//   - while the member lacks the quorum that [Config.MinMembers] requires;
//   - if the member has lost its name or its address;
//   - if it sees live members by gossip, but has been unable to send a request to any of them for
//     a few seconds. Its writes then fail at once, with an [*UnreachableError].
//
// A member that has lost all others stays ready, unless it needs a quorum.
func (n *Node) Ready() error {
	err := n.checkReady()
	n.wasReady.Store(err == nil)
	if err != nil {
		return fmt.Errorf("node: not ready: %w", err)
	}
	return nil
}

func (n *Node) checkReady() error {
	switch {
	case n.ctx.Err() != nil:
		return unready{"closed", ErrClosed}
	case n.isLeaving.Load():
		return unready{"draining", errors.New("this member is shutting down")}
	case n.cluster != nil && n.Self().GossipAddr != "": // after SetPeers, gossip does not matter
		if err := n.checkJoined(); err != nil {
			return err
		}
	}
	if n.tenure.Quorum.IsSuspended() { // a rolling upgrade stops the old members only once it is ready
		return nil
	}
	// A member that waits for a lease does not lack a quorum yet. That keeps it ready through a
	// short lapse, but must not make it ready.
	quorum := &n.tenure.Quorum
	awaitsLease := quorum.IsRequired() && quorum.ServesFor() <= 0 && !n.state.IsOffRing()
	if n.state.LacksQuorum() || (awaitsLease && !n.wasReady.Load()) {
		return unready{ProblemNoQuorum, quorum.Err()}
	}
	return nil
}

// checkJoined returns an error unless the member is part of its cluster, or is the first.
func (n *Node) checkJoined() error {
	p, _ := n.isolationProblem()
	if p.Kind == ProblemAddressLost {
		return unready{p.Kind, errors.New(p.Message + "; " + p.Remedy)}
	}
	if err := n.contact.err(n.peers.View()); err != nil {
		return unready{ProblemUnreachable, err}
	}
	kind := cmp.Or(p.Kind, ProblemNotJoined)
	if len(n.cfg.Seeds) > 0 && n.lastSeeds.Load() == nil {
		return unready{kind, errors.New("this member has not tried its seeds; use node.Start, or call Node.Join")}
	}
	if err := n.cluster.Ready(); err != nil {
		return unready{kind, err}
	}
	n.peers.Apply(n.cluster.Snapshot()) // or calls might not see the ring that it has joined
	// A member off the ring depends on the others. One that is ready stays so while that is
	// checked, because even the first member is off the ring for a moment when it meets others.
	if n.state.IsOffRing() && !n.contact.works.Load() && !n.wasReady.Load() {
		return unready{kind, errors.New("this member is not on the hash ring yet")}
	}
	return nil
}

// unready is the cause of an error of Ready.
type unready struct {
	kind  ProblemKind
	cause error
}

func (e unready) Error() string { return e.cause.Error() }

func (e unready) Unwrap() error { return e.cause }

// Kind is what the probe answers. Everybody may send one, and the error's text has addresses.
func (e unready) Kind() ProblemKind { return e.kind }
