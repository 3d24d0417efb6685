package peers

import (
	"slices"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/transport"
)

// WireVersion numbers the protocol between members. Members with the same number work in one
// cluster. Raise it for any change that a member with the current number cannot safely ignore.
//
// Gossip and the handshake of a connection carry the number, so they must stay compatible.
const WireVersion = 1

// Incompatible is a live member with another wire version. It is sent no request.
type Incompatible struct {
	Name        string
	WireVersion uint32
}

// Incompatible returns the members with another wire version. Those that gossip it are in no other
// list of the view. Those of a static list stay peers, but their clients refuse to connect.
func (v *View) Incompatible() []Incompatible {
	if !v.Static {
		return slices.Clip(v.incompatible)
	}
	var found []Incompatible
	for _, p := range v.Others {
		if version := p.Direct().OtherWireVersion(); version != 0 {
			found = append(found, Incompatible{p.Name, version})
		}
	}
	return found
}

// KnowsNobody reports whether gossip has shown no other member on the ring, not even an
// incompatible one.
func (v *View) KnowsNobody() bool { return len(v.Others) == 0 && len(v.incompatible) == 0 }

// Direct returns the client that connects to the peer without a relay.
func (p *Peer) Direct() *transport.Client { return p.link.Direct() }

// isIncompatibleLocked reports whether a member gossips another wire version.
func (s *Set) isIncompatibleLocked(m membership.Member) bool {
	return !s.static && m.Protocol != s.cfg.WireVersion
}
