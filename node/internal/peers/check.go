package peers

import (
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/transport"
)

// ClientOf returns the client for a member: the peer's, if the member is one, or a new one. Call
// done after use.
func (s *Set) ClientOf(m membership.Member) (client *transport.Client, done func()) {
	if p := s.View().Find(m.Name); p != nil && p.boot == m.Boot && p.HTTPAddr == m.HTTPAddr {
		return p.client, func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	client = s.cfg.Connect(memberOf(m), processOf(m), s.static)
	return client, client.Close
}
