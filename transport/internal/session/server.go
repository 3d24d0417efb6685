package session

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/workers"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/service"
)

// shutdownGrace is how long an idle session's client has to close it during Shutdown.
const shutdownGrace = 500 * time.Millisecond

// minIdle is how long a session must have been idle before it is closed to make room.
const minIdle = 5 * time.Second

// keyChangeGrace is how long a client may take to leave a session whose key is no longer accepted.
const keyChangeGrace = 5 * time.Second

// idleWorkers is how many goroutines wait for requests. A request that waits for a load keeps its
// worker, and a new worker must first grow its stack.
const idleWorkers = 32

// Server serves requests in frames. Its connections were upgraded from plain HTTP.
type Server struct {
	*service.Service
	conns    *limits.Conns
	rounds   *Rounds
	ctx      context.Context // ends with the server
	work     sync.WaitGroup  // goroutines of upgraded connections
	workers  workers.Pool    // answer the requests
	received atomic.Uint64   // see busyPoll

	mu       sync.Mutex // guards the fields below
	byID     map[string]*serverSession
	draining bool // new sessions are asked to go away
	closed   bool
}

// NewServer returns a Server for as many sessions as conns allows. ctx ends with it.
func NewServer(ctx context.Context, s *service.Service, conns *limits.Conns, rounds *Rounds) *Server {
	return &Server{Service: s, conns: conns, rounds: rounds, ctx: ctx, workers: workers.Pool{MaxIdle: idleWorkers}, byID: map[string]*serverSession{}}
}

// spawn runs f in a goroutine that close waits for. It returns false if the server is closed.
func (ss *Server) spawn(f func()) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.closed {
		return false
	}
	ss.work.Go(f)
	return true
}

// find returns the session with that id, or nil.
func (ss *Server) find(id string) *serverSession {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.byID[id]
}

// add adds a session. It returns false if the server is closed or has too many sessions.
func (ss *Server) add(s *serverSession) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.closed || len(ss.byID) >= ss.conns.MaxPlain {
		return false
	}
	ss.byID[s.id] = s
	if ss.draining {
		defer s.goAway()
	}
	return true
}

// full reports whether there is no room for another session.
func (ss *Server) full() bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return len(ss.byID) >= ss.conns.MaxPlain
}

// closeIdlest closes the session that has been idle for the longest, and reports whether there was
// one. Its client opens a new session with the next request.
func (ss *Server) closeIdlest() bool {
	since := time.Now().Add(-minIdle)
	var idlest *serverSession
	for _, s := range ss.all() {
		if at := s.lastRequestAt(); at.Before(since) && s.idle(since) {
			idlest, since = s, at
		}
	}
	if idlest == nil {
		return false
	}
	ss.remove(idlest)
	idlest.close()
	return true
}

func (ss *Server) remove(s *serverSession) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.byID, s.id)
}

func (ss *Server) all() []*serverSession {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return slices.Collect(maps.Values(ss.byID))
}

// Drain asks all clients to go away.
func (ss *Server) Drain() {
	ss.mu.Lock()
	ss.draining = true
	ss.mu.Unlock()
	for _, s := range ss.all() {
		s.goAway()
	}
}

// Wait waits within ctx until all sessions have ended. It closes idle ones after shutdownGrace.
func (ss *Server) Wait(ctx context.Context) error {
	tick := time.NewTicker(shutdownGrace / 20)
	defer tick.Stop()
	for began := time.Now(); ; {
		all := ss.all()
		if len(all) == 0 {
			return nil
		}
		for _, s := range all {
			if time.Since(began) > shutdownGrace && s.idle(time.Now().Add(-shutdownGrace)) {
				s.close()
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// ChangeKeys ends the sessions whose keys are no longer accepted. It asks their clients to go away
// first.
func (ss *Server) ChangeKeys() {
	k := ss.Verifier.Keyring.Current()
	for _, s := range ss.all() {
		if !s.acceptedBy(k) {
			s.dismiss()
		}
	}
}

// ChangeTokens is ChangeKeys for the sessions whose tokens were removed.
func (ss *Server) ChangeTokens() {
	for _, s := range ss.all() {
		if ss.Verifier.IsRevoked(s.access.sender) {
			s.dismiss()
		}
	}
}

// Close waits for all goroutines of the server. Its ctx must have ended.
func (ss *Server) Close() {
	ss.mu.Lock()
	ss.closed = true // no goroutine starts after this
	ss.mu.Unlock()
	ss.work.Wait()
	ss.workers.Close()
}

// closeWith closes conn when ctx ends. The returned func cancels that.
func closeWith(ctx context.Context, conn net.Conn) func() bool {
	return context.AfterFunc(ctx, func() { limits.CloseAbruptly(conn) })
}
