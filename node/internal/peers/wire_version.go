package peers

import (
	"slices"
)

// WireVersion numbers the protocol between members. Members with the same number work in one
// cluster. Raise it for any change that a member with the current number cannot safely ignore.
//
// Gossip and the handshake of a connection carry the number, so they must stay compatible.
const WireVersion = 3

// Incompatible is a live member with another wire version. It is sent no request.
type Incompatible struct {
	Name        string
	WireVersion uint32
}

// Incompatible returns the members with another wire version, which are in no view of this node.
// Those of a static list show their version when they are greeted.
func (s *Set) Incompatible() []Incompatible {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.View()
	found := slices.Clone(v.incompatible)
	for _, p := range v.contacts {
		if g := s.greeters[p.HTTPAddr]; s.isStatic && g != nil && g.client.OtherWireVersion() != 0 {
			found = append(found, Incompatible{p.Name, g.client.OtherWireVersion()})
		}
	}
	return found
}
