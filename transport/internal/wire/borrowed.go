package wire

import (
	"bytes"
	"io"
	"sync"
)

// Borrowed reads a caller's bytes on another goroutine, such as the one that writes a request. That
// goroutine may block on the network for longer than the caller waits. Its methods may be called
// concurrently.
type Borrowed struct {
	mu     sync.Mutex // guards unread
	unread []byte
}

// Borrow returns a reader of b.
func Borrow(b []byte) *Borrowed { return &Borrowed{unread: b} }

// Read implements io.Reader.
func (b *Borrowed) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.unread) == 0 {
		return 0, io.EOF
	}
	n := copy(p, b.unread)
	b.unread = b.unread[n:]
	return n, nil
}

// Return gives the bytes back to the caller, who may change them from now on. Read goes on with a
// copy of the rest: a request that stopped in the middle would cost the connection.
func (b *Borrowed) Return() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unread = bytes.Clone(b.unread)
}
