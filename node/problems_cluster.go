package node

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// problemEntriesHidden is listed while a member hides entries that may have missed writes.
const problemEntriesHidden ProblemKind = "entries-hidden"

// clusterProblems returns the problems of this member's place in the cluster.
func clusterProblems(n *Node, s *Stats) (problems []Problem) {
	problems = joinProblems(n)
	if s.NoQuorum {
		problems = append(problems, quorumProblem(s, n.cfg.nameOf("Config.MinMembers")))
	}
	if hidden, ok := n.tenure.Hidden(); ok {
		problems = append(problems, hiddenProblem(hidden))
	}
	return append(problems, rejectionProblems(n)...)
}

// rejectionProblems returns the only trace that a member with a wrong secret leaves in the cluster
// that it tries to join.
func rejectionProblems(n *Node) (problems []Problem) {
	if n.cluster == nil {
		return nil
	}
	for _, r := range n.cluster.Rejections() {
		problems = append(problems, Problem{
			Kind:    ProblemGossipRejected,
			Subject: r.From.String(),
			Message: fmt.Sprintf("rejecting gossip from %s: %s", r.From, r.Cause),
			Remedy:  r.Remedy,
		})
	}
	return problems
}

// isolationProblem returns why this member is not on the ring of its cluster. There is at most one
// such problem: a lost address also makes a member unreachable, but has another remedy.
func isolationProblem(n *Node) (Problem, bool) {
	select {
	case <-n.addressLost:
		return Problem{
			Kind:     ProblemAddressLost,
			Critical: true,
			Message:  "this machine's IP address has changed, so other members cannot reach this member at " + n.httpAddr,
			Remedy:   "restart this member so that it advertises the new address",
		}, true
	default:
	}
	if n.cluster == nil || n.Self().GossipAddr == "" { // after SetPeers, gossip does not matter
		return Problem{}, false
	}
	isolation, isolated := n.cluster.Isolation()
	p := Problem{Kind: ProblemNotJoined, Critical: isolation.Critical, Message: isolation.Cause, Remedy: isolation.Remedy}
	if isolation.Unreachable {
		p.Kind = ProblemUnreachable
	}
	return p, isolated
}

// quorumProblem describes the lack of a quorum. setting is the name of Config.MinMembers.
func quorumProblem(s *Stats, setting string) Problem {
	const effect = "no quorum, so writes fail and nothing is cached: "
	p := Problem{Kind: ProblemNoQuorum, Critical: true}
	if s.Members < s.MinMembers {
		p.Message = fmt.Sprintf(effect+"the cluster has %d of the required %d members", s.Members, s.MinMembers)
		p.Remedy = "start the missing members, or repair the network between them; if the cluster was scaled down, lower " + setting +
			" by a configuration reload or Node.SetMinMembers; do not restart members until the quorum is back, because their entries would be lost"
		return p
	}
	p.Message = fmt.Sprintf(effect+"the cluster has %d members, but fewer than the required %d have granted this member a lease",
		s.Members, s.MinMembers)
	p.Remedy = "check that the other members are responsive, can be reached at their HTTP addresses, and run a release that supports " + setting
	return p
}

// hiddenProblem is critical if Gets fail, because no origin can replace the hidden entries.
func hiddenProblem(h tenure.Hidden) Problem {
	effect := "Gets of them fail or miss"
	if h.HasOrigin {
		effect = "they are reloaded"
	}
	whom := cmp.Or(strings.Join(h.WaitsFor, ", "), "other members")
	p := Problem{
		Kind:     problemEntriesHidden,
		Critical: !h.HasOrigin,
		Message:  fmt.Sprintf("entries that may have missed writes are hidden, so %s: waiting for %s", effect, whom),
		Remedy:   "check that those members are responsive, and repair the network to them",
	}
	if h.DropsIn > 0 {
		p.Remedy += fmt.Sprintf("; otherwise the hidden entries are dropped within %v", h.DropsIn.Round(time.Second))
	}
	return p
}
