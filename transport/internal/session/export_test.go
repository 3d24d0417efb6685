package session

import (
	"io"
	"sync/atomic"
)

// ReaderOf is readerOf.
func ReaderOf(conn io.Reader) io.Reader { return readerOf(conn, newBusyPoll(true, new(atomic.Uint64))) }

// NewPoll returns busyPoll.until for a reader that wants to poll. received is what other sessions
// have received. keys is the length of the GetMany that the reader waits for, or 0.
func NewPoll(received *atomic.Uint64, keys int) func(read func() bool) bool {
	p := newBusyPoll(true, received)
	p.keys = keys
	return p.until
}
