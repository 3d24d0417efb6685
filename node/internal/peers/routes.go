package peers

import (
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/relay"
)

// Router returns the router that relays requests around cut links.
func (s *Set) Router() *relay.Router { return &s.router }

func (s *Set) initRouter() {
	s.router = relay.Router{
		Self: s.cfg.Self.Name, Tasks: s.cfg.Tasks, Logger: s.cfg.Logger, Links: s.links, Find: s.linkTo,
		EncryptedOnly: s.cfg.EncryptedOnly,
	}
}

func (s *Set) links() []*relay.Link {
	others := slices.DeleteFunc(s.View().all(), func(p *Peer) bool { return p.Unreached || p.Process == 0 })
	links := make([]*relay.Link, len(others))
	for i, p := range others {
		links[i] = p.link()
	}
	return links
}

func (s *Set) linkTo(name string) *relay.Link {
	if p := s.View().FindAny(name); p != nil && !s.cfg.NoRelays {
		return p.link()
	}
	return nil
}

// SuspectLink triggers a check of the route to the named member, if it is a peer.
func (s *Set) SuspectLink(name string) {
	if l := s.linkTo(name); l != nil {
		l.Suspect()
	}
}

// onRoute records that the peer has answered over a new route. It closes the breaker, because the
// failures were on the old route.
func (p *state) onRoute() {
	p.noteContact(nil)
	if p.breaker.succeeded() {
		p.set.onUp(p.name)
	}
}
