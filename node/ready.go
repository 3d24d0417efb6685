package node

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Ready returns nil if the member should get traffic, and otherwise the reason why not. It is the
// check behind /readyz?strict. It is fast, and does not use the network. A member that is not ready
// still serves calls as well as it can.
//
// A new member is ready once a cluster has admitted it and it has met a member by gossip, or after
// 15 s without that. If it has no seed but itself, it is ready at once. A member without a majority
// is ready, because it reads through. Ready fails
//
//   - from the start of [Node.Leave], and with [ErrClosed] once the node is closed;
//   - if the member has never met another one by gossip, and a seed rejects its Secret or Cluster,
//     or a seed does not resolve and the member is no seed itself;
//   - while the cluster has fewer members than [Config.MinMembers];
//   - if the member has lost its name or its address;
//   - if it is outside the cluster because the other members cannot reach its advertised address;
//   - if it sees live members by gossip, but has been unable to send a request to any of them for
//     a few seconds.
func (n *Node) Ready() error {
	err := n.checkReady()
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
	}
	if err := n.checkMistakes(); err != nil {
		return err
	}
	s, serves := n.authority.Status(), n.authority.Serves()
	switch {
	case s.Suspension != nil: // a rolling upgrade stops the old members only once this one is ready
		return nil
	case !serves && s.MinMembers > 1 && (!s.HadLease || n.authority.LacksQuorum()):
		return unready{ProblemNoQuorum, message.NoQuorum(n.authority.Err()).Err}
	case s.LacksGossip && len(n.peers.View().Others) > 0: // its admission does not prove its seeds
	case serves, s.HadLease:
		return nil
	}
	return n.checkNew(s)
}

// readyAfter is how long a new member waits for a cluster before it is ready to read through.
const readyAfter = 15 * time.Second

// joinsWithin is how long a member may need to join once its seeds resolve. If it were ready before
// that, a rollout would stop the next member while this one is still outside the cluster.
const joinsWithin = 8 * time.Second

// checkMistakes returns an error if the member cannot take part in any cluster.
func (n *Node) checkMistakes() error {
	p, _ := n.isolationProblem()
	v := n.peers.View()
	if p.Kind == ProblemAddressLost || v.NameTaken || n.isUnreachable(p, v) {
		return unready{cmp.Or(p.Kind, ProblemNotJoined), errors.New(p.Message + "; " + p.Remedy)}
	}
	if n.cluster == nil || n.Self().GossipAddr == "" { // after SetPeers, gossip does not matter
		return nil
	}
	if err := n.contact.err(v); err != nil {
		return unready{ProblemUnreachable, err}
	}
	if len(n.cfg.Seeds) > 0 && n.lastSeeds.Load() == nil {
		return unready{ProblemNotJoined, errors.New("this member has not tried its seeds; use node.Start, or call Node.Join")}
	}
	return nil
}

// isUnreachable reports whether a problem keeps this member out of the cluster, because others
// cannot reach it.
func (n *Node) isUnreachable(p Problem, v *peers.View) bool {
	switch {
	case p.Kind != ProblemUnreachable:
		return false
	case n.authority.Serves() && len(v.Others) > 0: // a view does not need the gossip address
		return false
	case p.Critical: // nobody reaches the others either, and a running service must keep a member
		return !n.authority.Status().HadLease
	}
	return true
}

// checkNew is Ready for a member that has never been in a cluster, or only without gossip.
func (n *Node) checkNew(s authority.Status) error {
	p, isIsolated := n.isolationProblem()
	isMistake := time.Since(n.authority.UnresolvedUntil()) < joinsWithin || (n.cluster != nil && n.cluster.IsRejected())
	switch {
	case s.IsSolitary && !isIsolated: // calls wait for its founding
		return nil
	case !isMistake && time.Since(n.uptime.Started()) >= readyAfter:
		return nil
	case isIsolated:
		return unready{p.Kind, errors.New(p.Message + "; " + p.Remedy)}
	case s.HadLease:
		return unready{ProblemNotJoined, errors.New("this member has not reached any of its seeds yet")}
	}
	return unready{ProblemNotJoined, fmt.Errorf("this member has not joined the cluster yet: %w", n.authority.Err())}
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
