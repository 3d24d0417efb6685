package session

import (
	"io"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// ReaderOf returns the reader of a connection that polls.
func ReaderOf(conn io.Reader) io.Reader {
	return rawsocket.NewReader(conn, newBusyPoll(true, new(atomic.Uint64)).attempt)
}

// NewPoll returns busyPoll.until for a reader that wants to poll. received is what other sessions
// have received. keys is the length of the GetMany that the reader waits for, or 0.
func NewPoll(received *atomic.Uint64, keys int) func(read func() bool) bool {
	p := newBusyPoll(true, received)
	p.keys = keys
	return p.until
}

// AttemptsAfterEnd asks a session that has ended for connections for large frames, and returns how
// many it has tried to open. The session has no client, so an attempt would panic.
func AttemptsAfterEnd(op wire.Op) int {
	s := new(session)
	s.wait()
	conns := s.largeConnsFor(op)
	s.open(conns)
	s.work.Wait()
	return conns.tried
}
