package plainhttp

import (
	"errors"
	"net/http"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var errNeverServed = errors.New("the member is shutting down")

// isHeld reports whether requests must wait: see ServerConfig.Hold.
func (s *Server) isHeld() bool {
	if s.Hold == nil {
		return false
	}
	select {
	case <-s.Hold:
		return false
	default:
		return true
	}
}

// awaitRelease waits until r may be served. If the server stops first, it refuses r and returns
// false. It waits on if the sender leaves, because the request may be a removal.
func (s *Server) awaitRelease(w http.ResponseWriter, r *http.Request) bool {
	if !s.isHeld() || auth.IsClientsOnly(r) {
		return true
	}
	select {
	case <-s.Hold:
		return true
	case <-s.stopping:
	}
	w, done := s.Verifier.SignedWriter(w, r)
	defer done()
	s.refuseEarly(w, r, wire.Refusal(wire.Unavailable, errNeverServed))
	return false
}
