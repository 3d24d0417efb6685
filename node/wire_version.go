package node

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Members with different wire versions cannot tell each other of their writes. So while this node
// knows such a member, its quorum is suspended: it hides its entries, caches nothing, reads through
// to the origin and fails writes. Unlike a member that has lost its quorum, it stays ready.
//
// The other member may have been asked to invalidate any key, so entries with an origin are
// dropped. Those without one are only hidden: they are the only copies, and a failed write of the
// other member has not replaced them.

// problemWireVersion is listed for each member with another wire version.
const problemWireVersion ProblemKind = "wire-version"

const wireRemedy = "stop all members, with snapshots if they hold sessions or other values without an origin, " +
	"and then start the new ones"

// wirePoll is how often a suspended node checks whether the incompatible members have gone.
const wirePoll = 250 * time.Millisecond

func (c Config) wireVersion() uint32 { return cmp.Or(machine.Of(&c).WireVersion, peers.WireVersion) }

func (n *Node) describeIncompatible(m peers.Incompatible) string {
	return fmt.Sprintf("member %s has wire version %d, but member %s has %d", m.Name, m.WireVersion, n.name, n.cfg.wireVersion())
}

func (n *Node) wireProblems() (problems []Problem) {
	for _, m := range n.peers.View().Incompatible() {
		problems = append(problems, Problem{
			Kind:     problemWireVersion,
			Critical: true,
			Subject:  m.Name,
			Message:  "writes fail and nothing is cached: " + n.describeIncompatible(m),
			Remedy:   wireRemedy,
		})
	}
	return problems
}

// checkWireVersions suspends the quorum if the node knows an incompatible member.
func (n *Node) checkWireVersions() {
	n.suspension.Lock()
	defer n.suspension.Unlock()
	found := n.peers.View().Incompatible()
	if len(found) == 0 || n.tenure.Quorum.IsSuspended() {
		return
	}
	n.suspendFor(found[0])
	n.tasks.Go(n.awaitCompatible)
}

// suspendFor suspends the quorum. Its error wraps ErrNoQuorum, so that failed invalidations are
// retried for as long as that lasts.
func (n *Node) suspendFor(m peers.Incompatible) {
	n.tenure.Quorum.Suspend(fmt.Errorf("%w: %s; %s", ErrNoQuorum, n.describeIncompatible(m), wireRemedy))
}

// awaitCompatible resumes the quorum once no incompatible member is left.
func (n *Node) awaitCompatible() {
	n.dropReloadable() // so that no snapshot gets them
	for task.Sleep(n.ctx, wirePoll) {
		v := n.peers.View()
		if found := v.Incompatible(); len(found) > 0 {
			n.suspendFor(found[0]) // the one that the error names may have gone
			n.probeIncompatible(v, found[0])
			continue
		}
		n.dropReloadable() // a handoff or a restore may have been under way at the first call
		if n.tryResume() {
			return
		}
	}
}

// probeIncompatible tries to connect to a member of a static list, because nothing else shows that
// it has stopped or was replaced.
func (n *Node) probeIncompatible(v *peers.View, m peers.Incompatible) {
	if p := v.Find(m.Name); p != nil {
		ctx, cancel := context.WithTimeout(n.ctx, n.tenure.Term())
		defer cancel()
		_ = message.Identify(ctx, p.Direct(), p.Name, &n.clock) // the client notes the result
	}
}

func (n *Node) tryResume() bool {
	n.suspension.Lock()
	defer n.suspension.Unlock()
	if len(n.peers.View().Incompatible()) > 0 {
		return false
	}
	n.tenure.Quorum.Suspend(nil)
	return true
}

// dropReloadable drops the entries of all groups with an origin.
func (n *Node) dropReloadable() {
	for _, g := range n.groups.all() {
		if g.cfg.Load != nil {
			g.propagation.Drop(0, math.MaxUint64, func(string) bool { return true })
		}
	}
}
