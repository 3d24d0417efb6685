//go:build unix

package rawsocket

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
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

// TryWriter returns a func that writes as much to conn as its socket takes without blocking, and
// returns how many bytes that was. If conn is not a plain TCP connection, it writes nothing.
func TryWriter(conn net.Conn) func([]byte) int {
	socket := socketOf(conn)
	if socket == nil {
		return func([]byte) int { return 0 }
	}
	var b []byte
	var wrote int
	attempt := func(fd uintptr) bool {
		var err error
		if wrote, err = Write(fd, b); err != nil {
			wrote = 0 // the write of the rest returns the error
		}
		return true
	}
	return func(data []byte) int {
		b, wrote = data, 0
		_ = socket.Write(attempt)
		b = nil
		return wrote
	}
}

// socketReader reads from a socket with Read. Only one goroutine may use it at a time.
type socketReader struct {
	conn    net.Conn
	socket  syscall.RawConn
	attempt func(fd uintptr) bool
	fd      uintptr
	b       []byte
	n       int
	err     error
}

// NewReader returns a reader that uses [Read] if conn is a plain TCP connection, and conn
// otherwise. Only one goroutine may use it at a time.
//
// Unless poll is nil, it makes each attempt: it calls read until that finds something, or returns
// false to wait for the socket.
func NewReader(conn io.Reader, poll func(read func() bool) bool) io.Reader {
	socket := socketOf(conn)
	if socket == nil {
		return conn
	}
	r := &socketReader{conn: conn.(net.Conn), socket: socket}
	read := r.readNow // only once, because a method value allocates
	r.attempt = func(fd uintptr) bool {
		r.fd = fd
		if poll == nil {
			return read()
		}
		return poll(read)
	}
	return r
}

// readNow reads what has arrived, and reports whether there was anything.
func (r *socketReader) readNow() bool {
	for r.err = syscall.EINTR; errors.Is(r.err, syscall.EINTR); {
		r.n, r.err = Read(r.fd, r.b)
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
