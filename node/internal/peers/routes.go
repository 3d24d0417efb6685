package peers

import "github.com/p2pcache/p2pcache/node/internal/relay"

// Router returns what relays requests around cut links.
func (s *Set) Router() *relay.Router { return &s.router }

func (s *Set) initRouter() {
	s.router = relay.Router{
		Self: s.cfg.Self.Name, Tasks: s.cfg.Tasks, Logger: s.cfg.Logger, Links: s.links, Find: s.linkTo,
		EncryptedOnly: s.cfg.EncryptedOnly,
	}
}

func (s *Set) links() []*relay.Link {
	others := s.View().Others
	links := make([]*relay.Link, len(others))
	for i, p := range others {
		links[i] = p.link
	}
	return links
}

func (s *Set) linkTo(name string) *relay.Link {
	if p := s.View().Find(name); p != nil && !s.cfg.NoRelays {
		return p.link
	}
	return nil
}

// SuspectLink has the route to a member checked, if it is a peer.
func (s *Set) SuspectLink(name string) {
	if l := s.linkTo(name); l != nil {
		l.Suspect()
	}
}

// onRoute notes that the peer has answered by a new route. The failures of the old one no longer
// count.
func (p *state) onRoute() {
	p.noteRefusal(nil)
	if p.breaker.succeeded() {
		p.set.onUp(p.name)
	}
}
