//go:build unix

package session

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
)

// socketOf returns the socket of a plain TCP connection, and nil for any other connection.
func socketOf(conn any) syscall.RawConn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	socket, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	return socket
}

// tryWriter returns a func that writes as much to conn as its socket takes without blocking, and
// returns how many bytes that was. If conn is not a plain TCP connection, it writes nothing.
func tryWriter(conn net.Conn) func([]byte) int {
	socket := socketOf(conn)
	if socket == nil {
		return func([]byte) int { return 0 }
	}
	var b []byte
	var wrote int
	attempt := func(fd uintptr) bool {
		var err error
		if wrote, err = rawsocket.Write(fd, b); err != nil {
			wrote = 0 // the write of the rest returns the error
		}
		return true
	}
	return func(frames []byte) int {
		b, wrote = frames, 0
		_ = socket.Write(attempt)
		b = nil
		return wrote
	}
}

// socketReader reads from a socket with readSocket. Only one goroutine may use it at a time.
type socketReader struct {
	conn    net.Conn
	polling *busyPoll
	socket  syscall.RawConn
	attempt func(fd uintptr) bool
	b       []byte
	n       int
	err     error
}

// readerOf returns a socketReader if conn is a plain TCP connection, and conn otherwise.
func readerOf(conn io.Reader, polling *busyPoll) io.Reader {
	socket := socketOf(conn)
	if socket == nil {
		return conn
	}
	r := &socketReader{conn: conn.(net.Conn), polling: polling, socket: socket}
	r.attempt = r.read // only once, because a method value allocates
	return r
}

// read reads what has arrived, or arrives while the reader polls. It reports whether there was
// anything.
func (r *socketReader) read(fd uintptr) bool {
	if !r.readNow(fd) && !r.polling.until(func() bool { return r.readNow(fd) }) {
		return false
	}
	r.polling.received.Add(1)
	return true
}

// readNow reads what has arrived, and reports whether there was anything.
func (r *socketReader) readNow(fd uintptr) bool {
	for r.err = syscall.EINTR; errors.Is(r.err, syscall.EINTR); {
		r.n, r.err = rawsocket.Read(fd, r.b)
	}
	return !errors.Is(r.err, syscall.EAGAIN)
}

// Read implements io.Reader.
func (r *socketReader) Read(b []byte) (int, error) {
	r.b = b
	err := r.socket.Read(r.attempt)
	r.b = nil
	switch {
	case err != nil:
		return 0, err
	case r.err != nil:
		return 0, &net.OpError{
			Op: "read", Net: "tcp", Source: r.conn.LocalAddr(), Addr: r.conn.RemoteAddr(), Err: os.NewSyscallError("read", r.err),
		}
	case r.n == 0 && len(b) > 0:
		return 0, io.EOF
	}
	return r.n, nil
}
