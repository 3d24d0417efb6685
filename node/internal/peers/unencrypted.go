package peers

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/p2pcache/p2pcache/transport"
)

// UnencryptedLink is a member whose latest connection could not be encrypted.
type UnencryptedLink struct {
	Member  string
	Cause   string
	Refused bool // requests to the member are blocked instead of sent unencrypted
}

// unencryptedLink returns the link of a client to a member, if it is not encrypted.
func unencryptedLink(member string, c *transport.Client) (UnencryptedLink, bool) {
	cause := c.Unencrypted()
	if cause == nil {
		return UnencryptedLink{}, false
	}
	text := strings.TrimPrefix(cause.Error(), "cannot encrypt the connection: ")
	return UnencryptedLink{Member: member, Cause: text, Refused: !c.MaySendUnencrypted(cause)}, true
}

// offRingLinks remembers the unencrypted links to off-ring members, whose clients last for only one
// request. A member that is refused for lack of encryption ends up off the ring.
type offRingLinks struct {
	mu     sync.Mutex // guards following
	byName map[string]UnencryptedLink
}

// note records whether c could encrypt, and forgets members that v no longer lists as off-ring.
func (o *offRingLinks) note(v *View, member string, c *transport.Client) {
	link, found := unencryptedLink(member, c)
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.byName, func(name string, _ UnencryptedLink) bool {
		return name == member || !v.listsOffRing(name)
	})
	if !found {
		return
	}
	if o.byName == nil {
		o.byName = make(map[string]UnencryptedLink)
	}
	o.byName[member] = link
}

// appendTo appends the links to the members that v lists as off the ring.
func (o *offRingLinks) appendTo(links []UnencryptedLink, v *View) []UnencryptedLink {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name, link := range o.byName {
		if v.listsOffRing(name) {
			links = append(links, link)
		}
	}
	return links
}

// listsOffRing reports whether a member is in the view, but is no peer.
func (v *View) listsOffRing(name string) bool {
	return v.Find(name) == nil && slices.ContainsFunc(v.Members, func(m Member) bool { return m.Name == name })
}

// Unencrypted returns the members whose latest connection could not be encrypted, sorted by name.
func (s *Set) Unencrypted() []UnencryptedLink {
	v := s.View()
	links := s.offRing.appendTo(nil, v)
	for _, p := range v.all() {
		if link, ok := unencryptedLink(p.Name, p.Direct()); ok {
			links = append(links, link)
		}
	}
	s.mu.Lock()
	for _, p := range v.contacts {
		if g := s.greeters[p.HTTPAddr]; g != nil {
			if link, ok := unencryptedLink(p.Name, g.client); ok {
				links = append(links, link)
			}
		}
	}
	s.mu.Unlock()
	slices.SortStableFunc(links, func(a, b UnencryptedLink) int { return cmp.Compare(a.Member, b.Member) })
	return slices.CompactFunc(links, func(a, b UnencryptedLink) bool { return a.Member == b.Member })
}
