package plainhttp

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// serverListener gives net/http the TLS connections, and starts the fast path for the others.
type serverListener struct {
	net.Listener
	server *Server
	ctx    context.Context // for its requests
}

// acceptPause is how long Accept waits while the kernel lacks memory or file descriptors.
const acceptPause = 50 * time.Millisecond

var shortages = []syscall.Errno{syscall.ENOBUFS, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}

// Accept implements net.Listener. It outlasts a lack of memory, for which net/http would close the
// port. Other members would take that for the exit of this process. It also waits for descriptors
// itself: net/http gets no plain connection from here, so its pauses would only grow.
func (l serverListener) Accept() (net.Conn, error) {
	s := l.server
	warning := rate.Sometimes{Interval: time.Second}
	for {
		conn, err := l.Listener.Accept()
		if errno, _ := errors.AsType[syscall.Errno](err); slices.Contains(shortages, errno) {
			warning.Do(func() { s.Logger.Warn().Err(err).Msg("cannot accept a connection; retrying") })
			time.Sleep(acceptPause)
			continue
		}
		if err != nil {
			return nil, err
		}
		switch conn := conn.(type) {
		case *tls.Conn:
			return &secureConn{Conn: conn, counter: headerCounter{server: s}}, nil
		case interface{ ConnectionState() tls.ConnectionState }:
			return conn.(net.Conn), nil // another kind of TLS connection: net/http asks it for its state
		}
		c := &fastConn{Conn: conn, server: s}
		s.trackConn(c, http.StateNew)
		s.serving.Go(func() { c.serve(l.ctx) })
	}
}

// serveByHTTP passes an open connection to net/http. ctx is for its requests.
func (s *Server) serveByHTTP(ctx context.Context, conn net.Conn) {
	l := &connListener{conn: conn, ctx: ctx}
	_ = s.http.Serve(l) // it returns as soon as the connection has its own goroutine
	if !l.accepted {
		conn.Close()
	}
}

// connListener gives an http.Server one connection.
type connListener struct {
	conn     net.Conn
	ctx      context.Context // for its requests
	accepted bool
}

// Accept implements net.Listener.
func (l *connListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

// Close implements net.Listener.
func (*connListener) Close() error { return nil }

// Addr implements net.Listener.
func (l *connListener) Addr() net.Addr { return l.conn.LocalAddr() }

// baseContext returns the context for requests that arrive at l.
func baseContext(l net.Listener) context.Context {
	if single, ok := l.(*connListener); ok {
		return single.ctx
	}
	return l.(serverListener).ctx
}

const (
	// freeHeaderBytes is the part of a header that ConnBytes covers already.
	freeHeaderBytes = 4 << 10

	// minHeaderLimit is the limit for headers if keys are short, in bytes.
	minHeaderLimit = 64 << 10

	// otherFieldBytes is how much longer than its escaped key a header may be.
	otherFieldBytes = 16 << 10
)

// maxHeaderBytes returns the current limit for a request's header, in bytes.
func (s *Server) maxHeaderBytes() int {
	limiter, ok := s.Handler.(wire.KeyLimiter)
	if !ok || s.isHeld() { // the groups with long keys may be yet to come
		return http.DefaultMaxHeaderBytes
	}
	return max(minHeaderLimit, 3*limiter.MaxKeyBytes()+otherFieldBytes)
}

// headerCounter counts the bytes of a request's header as they arrive. net/http has a fixed limit,
// but groups with longer keys may be added later. Only the goroutine that reads the connection uses
// its fields.
type headerCounter struct {
	server   *Server
	complete bool // the header has ended, and a body follows
	bytes    int
}

// countingConn is a connection with a headerCounter.
type countingConn interface {
	net.Conn
	headerCounter() *headerCounter
}

// count takes n bytes that were read from conn, and returns n. If the header is too long, it
// refuses the request and ends the connection.
func (h *headerCounter) count(conn countingConn, n int) (int, error) {
	if h.complete {
		return n, nil
	}
	if h.bytes += n; h.bytes <= freeHeaderBytes {
		return n, nil
	}
	h.server.addPending(conn, n)
	if h.bytes <= minHeaderLimit || h.bytes <= h.server.maxHeaderBytes() {
		return n, nil
	}
	refuseHeader(conn)
	return 0, io.EOF // net/http sends no reply after it
}

// refuseHeader sends the same reply as net/http for a header that is too long, and gives the client
// time to read it.
func refuseHeader(conn countingConn) {
	const status = "431 Request Header Fields Too Large"
	conn.headerCounter().complete = true
	_ = conn.SetDeadline(time.Now().Add(lingerTime)) // if this fails, so do the calls below
	io.WriteString(conn, "HTTP/1.1 "+status+"\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"+status)
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
}

// plainConn is a connection that has left the fast path.
type plainConn struct {
	net.Conn
	in      io.Reader // what the fast path has read and not parsed, and then Conn
	counter headerCounter
	blanks  BlankLineFilter
}

func (c *plainConn) headerCounter() *headerCounter { return &c.counter }

// WithoutHTTP returns the connection that c wraps, for an upgrade. The name is one that the
// connections of another server do not have.
func (c *plainConn) WithoutHTTP() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *plainConn) Read(b []byte) (int, error) {
	n, err := c.blanks.Read(c.in, b)
	if err != nil {
		return n, err
	}
	return c.counter.count(c, n)
}

// CloseWrite lets net/http close one direction only, so that a client whose body was refused can
// still read the reply.
func (c *plainConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// secureConn is a TLS connection that net/http serves.
type secureConn struct {
	*tls.Conn
	counter headerCounter
	blanks  BlankLineFilter
}

func (c *secureConn) headerCounter() *headerCounter { return &c.counter }

// WithoutHTTP returns the connection that c wraps, for an upgrade.
func (c *secureConn) WithoutHTTP() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *secureConn) Read(b []byte) (int, error) {
	n, err := c.blanks.Read(c.Conn, b)
	if err != nil {
		return n, err
	}
	return c.counter.count(c, n)
}

// ConnectionState returns what handlers see in Request.TLS. net/http of Go 1.26 calls it before any
// handshake. Later versions call it after a successful one.
func (c *secureConn) ConnectionState() tls.ConnectionState {
	server := c.counter.server
	ctx, cancel := context.WithTimeout(server.ctx, readHeaderTimeout)
	defer cancel()
	if err := c.HandshakeContext(ctx); err != nil {
		server.http.ErrorLog.Printf("http: TLS handshake error from %s: %v", c.RemoteAddr(), err)
		if other, ok := errors.AsType[tls.RecordHeaderError](err); ok && other.Conn != nil {
			io.WriteString(other.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
		}
		limits.CloseAbruptly(c)
	}
	return c.Conn.ConnectionState()
}
