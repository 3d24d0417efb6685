//go:build unix

package memcached

import (
	"errors"
	"os"
	"syscall"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
)

// socket is a connection without TLS. It is read and written without blocking, so that a
// connection needs no buffer while it waits.
type socket struct {
	raw   syscall.RawConn
	read  func(fd uintptr) bool // conn.tryRead
	write func(fd uintptr) bool // conn.tryWrite
	wrote int                   // by the last write, in bytes
	err   error                 // of the last read
}

// newSocket returns nil if the connection is not a socket of the system.
func newSocket(c *conn) *socket {
	plain, ok := c.plain.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := plain.SyscallConn()
	if err != nil {
		return nil
	}
	return &socket{raw: raw, read: c.tryRead, write: c.tryWrite} // a method value allocates, so each is made once
}

// readNext waits for data, and reads them into a new workspace.
func (c *conn) readNext() error {
	if err := c.socket.raw.Read(c.socket.read); err != nil {
		return err
	}
	return c.socket.err
}

// tryRead reads what has arrived, and reports whether there was anything.
func (c *conn) tryRead(fd uintptr) bool {
	c.acquire()
	n, err := 0, error(syscall.EINTR)
	for errors.Is(err, syscall.EINTR) {
		n, err = rawsocket.Read(fd, c.in)
	}
	if errors.Is(err, syscall.EAGAIN) {
		c.release()
		return false
	}
	c.end, c.socket.err = n, os.NewSyscallError("read", err)
	return true
}

// readNow reads into the rest of the buffer without waiting, and returns how many bytes it has
// read. The next read that waits returns any error.
func (c *conn) readNow() (n int) {
	_ = c.socket.raw.Read(func(fd uintptr) bool {
		if read, err := rawsocket.Read(fd, c.in[c.end:]); err == nil {
			n = read
		}
		return true
	})
	return n
}

// writeNow writes as much of the replies as the socket takes at once, and returns how many bytes
// that was.
func (c *conn) writeNow() int {
	c.socket.wrote = 0
	_ = c.socket.raw.Write(c.socket.write) // the write of the rest returns the error
	return c.socket.wrote
}

func (c *conn) tryWrite(fd uintptr) bool {
	if n, err := rawsocket.Write(fd, c.out); err == nil {
		c.socket.wrote = n
	}
	return true
}
