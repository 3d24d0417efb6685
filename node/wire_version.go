package node

import (
	"cmp"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Members with different wire versions cannot agree on a view. So while this node knows such a
// member, its authority is suspended: it caches nothing, reads through to the origin and fails
// writes. It stays ready.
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
	for _, m := range n.peers.Incompatible() {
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

// checkWireVersions suspends the authority if the node knows an incompatible member.
func (n *Node) checkWireVersions() {
	if found := n.peers.Incompatible(); len(found) > 0 && !n.isSuspended.Swap(true) {
		n.suspendFor(found[0])
		n.tasks.Go(n.awaitCompatible)
	}
}

func (n *Node) suspendFor(m peers.Incompatible) {
	n.authority.Suspend(fmt.Errorf("%s; %s", n.describeIncompatible(m), wireRemedy))
}

// awaitCompatible resumes the authority once no incompatible member is left.
func (n *Node) awaitCompatible() {
	n.dropReloadable() // so that no snapshot gets them
	for task.Sleep(n.ctx, wirePoll) {
		if found := n.peers.Incompatible(); len(found) > 0 {
			n.suspendFor(found[0]) // the one that the error names may have gone
			continue
		}
		n.dropReloadable() // a handoff or a restore may have been under way at the first call
		n.authority.Suspend(nil)
		n.isSuspended.Store(false)
		n.checkWireVersions()
		return
	}
}

// dropReloadable drops the entries of all groups with an origin.
func (n *Node) dropReloadable() {
	for _, g := range n.groups.all() {
		if g.cfg.Load != nil {
			g.dropAll()
			g.near.RevokeAll()()
		}
	}
}
