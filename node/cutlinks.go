package node

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/relay"
)

// CutLink is a member that this node cannot reach directly, although other members can. The node
// sends its requests for that member through one of those, so they take one more hop. It returns to
// the direct route once that has worked for at least five seconds.
type CutLink struct {
	Member string    // the name of the member at the other end
	Via    string    // the name of the member that relays the requests
	Since  time.Time // when the node began to use a relay
}

func (n *Node) cutLinks() (links []CutLink) {
	for _, c := range n.peers.Router().Cuts() {
		links = append(links, CutLink{Member: c.Member, Via: c.Via, Since: c.Since})
	}
	return links
}

// blockedMember implements membership.Config.CutOffFrom. A member of an earlier release uses no
// relay, so its calls fail for as long as it needs this node.
func (n *Node) blockedMember() string {
	for _, c := range n.peers.Router().Cuts() {
		if c.Blocks && n.peers.View().Ring.Index(c.Member) >= 0 {
			return c.Member
		}
	}
	return ""
}

// isForRelay reports whether package relay answers the requests of members for a group.
func (h *handler) isForRelay(group string) bool {
	return relay.IsReserved(group) && !machine.Of(&h.cfg).LacksRelays
}

// maxRelayedBytes limits the value of a request that this node relays for a group. The target
// checks its own limit, which may be higher than this node's. This node may also lack the group.
func (h *handler) maxRelayedBytes(group string) int {
	most, _ := serviceBytes(group)
	if g, ok := h.groups.find(group); ok {
		most = g.cfg.MaxValueBytes
	}
	return max(most, DefaultMaxValueBytes)
}
