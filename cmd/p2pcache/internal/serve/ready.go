package serve

import (
	"slices"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// probedNode is the node as the pages see it, with the server's stricter readiness.
type probedNode struct {
	pages.Node
	server *server
}

// Ready also fails if the member has lost its quorum, and has a group that cannot read through. Its
// clients are then better served by a member of the majority. A member that has never had a lease
// passes, because a rollout may start the members that it needs only once it is ready.
func (n probedNode) Ready() error {
	if err := n.Node.Ready(); err != nil || !n.server.hasGroupWithoutOrigin.Load() {
		return err
	}
	v := hook.Of(n.server.node).View()
	if v.HadLease && !v.HasLease && n.Stats().NoQuorum {
		return quorumLostError{}
	}
	return nil
}

type quorumLostError struct{}

func (quorumLostError) Error() string {
	return "not ready: this member has no quorum, and a group without an origin"
}

// Kind is what the probe answers.
func (quorumLostError) Kind() node.ProblemKind { return node.ProblemNoQuorum }

// noteGroups must be called when the groups of the plan have changed.
func (s *server) noteGroups() {
	lacksOrigin := func(g config.PlannedGroup) bool { return g.Load == nil && g.Objects == nil }
	s.hasGroupWithoutOrigin.Store(slices.ContainsFunc(s.plan.Groups, lacksOrigin))
}
