package peers

import (
	"fmt"
	"io"
	"net/http"

	"github.com/p2pcache/p2pcache/membership"
)

// RoundTrip implements http.RoundTripper for the pages that members ask each other for. It sends r
// to the member whose address is the host of its URL, encrypted like other requests to that member.
func (s *Set) RoundTrip(r *http.Request) (*http.Response, error) {
	m, ok := s.memberAt(r.URL.Host)
	if !ok {
		return nil, fmt.Errorf("no member has the address %s", r.URL.Host)
	}
	client, done := s.ClientOf(m)
	reply, err := client.RoundTrip(r)
	if err != nil {
		done()
		return nil, err
	}
	reply.Body = bodyThen{reply.Body, done}
	return reply, nil
}

// memberAt returns the member with the HTTP address addr. If several have it, as when one replaces
// a failed member, it returns the one that started last.
func (s *Set) memberAt(addr string) (found membership.Member, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.listed.Members {
		if m.HTTPAddr == addr && m.Boot >= found.Boot {
			found, ok = m, true
		}
	}
	return found, ok
}

// bodyThen is the body of a reply that calls done after Close.
type bodyThen struct {
	io.ReadCloser
	done func()
}

// Close implements io.Closer.
func (b bodyThen) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}
