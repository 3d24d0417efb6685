package plainhttp

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// The fast path answers the simplest GETs of values in memory without net/http. net/http would
// spend half of its time for a small reply on things that such a request does not need: a goroutine
// that waits for the connection's end, a context, and maps of header fields. With the
// fast path, the same processor time serves about twice as many Gets: see BenchmarkFastGet in
// package transport. Below a third more, a second parser would not be worth its upkeep.
//
// A plain connection takes the fast path only while net/http has handled everything that it was
// given, and waits for a request. All other requests go to net/http unchanged. As soon as it is no
// longer certain that net/http waits, net/http gets everything that arrives.

// fastConn is a connection that net/http serves, except for requests on the fast path. Only the
// goroutine that reads the connection uses its fields.
type fastConn struct {
	net.Conn
	server *Server
	local  bool

	counter headerCounter

	state fastState
	// renewedAt is when the fast path last set the deadlines. It is zero if they are net/http's.
	renewedAt  time.Time
	usedByHTTP bool // net/http has replied to a request
	// firstDeadline replaces the deadline that net/http sets for its first request. It is zero if
	// net/http's own is right.
	firstDeadline time.Time
}

type fastState uint8

const (
	betweenRequests fastState = iota // net/http waits for a request, and has no byte of it
	inRequest                        // net/http has one whole request without a body
	aheadByOne                       // and the first byte of the next, read while it replies
	handedOver                       // net/http got anything else: it gets all that follows
)

const (
	// maxFastValue is the longest value on the fast path, in bytes. A socket takes that much at
	// once, unless the client reads nothing. Shutdown waits for requests in net/http only, and a
	// longer reply may take a while.
	maxFastValue = 16 << 10

	// renewDeadlineAfter is how old a deadline may be before a fast request renews it.
	renewDeadlineAfter = time.Second
)

func (c *fastConn) headerCounter() *headerCounter { return &c.counter }

// Read implements net.Conn. It answers fast requests, and returns the bytes that are for net/http.
func (c *fastConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if n == 0 || err != nil {
			return n, err
		}
		if c.state == handedOver {
			return c.counter.count(c, n)
		}
		answered, err := c.answerFast(b[:n])
		switch {
		case err != nil:
			return 0, err
		case !answered:
			return c.counter.count(c, n)
		}
	}
}

// answerFast answers b if it is a fast request, and reports whether it did. If not, b is for
// net/http.
func (c *fastConn) answerFast(b []byte) (bool, error) {
	switch c.state {
	case inRequest:
		c.state = handedOver
		if string(b) == "G" {
			c.state = aheadByOne
		}
		return false, nil
	case aheadByOne:
		c.state = handedOver
		if _, ok := parseFastRequest(append([]byte("G"), b...)); ok {
			c.state = inRequest
		}
		return false, nil
	}
	head, ok := parseFastRequest(b)
	if !ok {
		c.state = handedOver
		return false, c.restoreDeadline()
	}
	req, resp, ok := c.server.answerFast(head, c.local)
	if !ok {
		c.state = inRequest
		return false, nil
	}
	if err := c.renewDeadlines(req.At); err != nil {
		return false, err
	}
	return true, c.server.writeFast(c.Conn, req, resp)
}

// restoreDeadline gives the rest of a request as much time as net/http would have given it without
// the fast requests before.
func (c *fastConn) restoreDeadline() error {
	if c.renewedAt.IsZero() {
		return nil
	}
	now := time.Now()
	if !c.usedByHTTP {
		c.firstDeadline = now.Add(ReadTimeout)
	}
	return c.Conn.SetReadDeadline(now.Add(readHeaderTimeout))
}

// SetReadDeadline implements net.Conn. The deadline that net/http sets for its first request counts
// from when the connection was accepted. If fast requests came first, that may be long ago.
func (c *fastConn) SetReadDeadline(t time.Time) error {
	if !c.firstDeadline.IsZero() {
		t, c.firstDeadline = c.firstDeadline, time.Time{}
	}
	return c.Conn.SetReadDeadline(t)
}

// renewDeadlines makes the connection's deadlines count from a fast request.
func (c *fastConn) renewDeadlines(now time.Time) error {
	if now.Sub(c.renewedAt) < renewDeadlineAfter {
		return nil
	}
	c.renewedAt = now
	c.server.conns.MarkIdle(c)
	c.server.pending.Remove(c)
	err := errors.Join(c.Conn.SetReadDeadline(now.Add(idleTimeout)), c.SetWriteDeadline(now.Add(WriteTimeout)))
	if c.server.conns.IsClosed() { // perhaps since before the deadline was set
		c.StopReading()
	}
	return err
}

// StopReading makes net/http close the connection, after a reply that is being sent.
func (c *fastConn) StopReading() { _ = c.Conn.SetReadDeadline(endpoint.LongAgo) } // if this fails, so does reading

// httpReplied notes that net/http has replied to everything, and waits for a request. Only the
// goroutine that reads the connection calls it.
func (c *fastConn) httpReplied() {
	c.renewedAt, c.usedByHTTP = time.Time{}, true
	if c.state == inRequest {
		c.state = betweenRequests
	}
}

// WithoutHTTP returns the connection that c wraps. An upgraded connection needs no fast path.
// The name is one that the connections of another server do not have.
func (c *fastConn) WithoutHTTP() net.Conn { return c.Conn }

// CloseWrite lets net/http close one direction only, so that a client whose body was refused can
// still read the reply.
func (c *fastConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// answerFast returns the reply to a fast request. It returns false if the request needs a
// signature or the token, or the Handler cannot answer at once.
func (s *Server) answerFast(head fastRequest, local bool) (wire.Request, wire.Response, bool) {
	t, err := wire.ParsePath(string(head.path), false)
	isAdmitted := (local && s.Verifier.TrustsLocal()) || s.Verifier.AdmitsAll()
	if err != nil || !t.HasKey || !isAdmitted || s.isHeld() {
		return wire.Request{}, wire.Response{}, false
	}
	req := wire.Request{Op: wire.Get, Group: t.Group, Key: t.Key, MaxReply: maxFastValue, At: time.Now()}
	resp, ok := s.Cached.ServeCached(req)
	return req, resp, ok && resp.Code == wire.OK
}

// fastReply is reusable memory for a reply.
type fastReply struct{ values, text []byte }

// writeFast writes the same reply as net/http would, in a single write.
func (s *Server) writeFast(w io.Writer, req wire.Request, resp wire.Response) error {
	m, ok := s.replies.Get().(*fastReply)
	if !ok {
		m = &fastReply{}
	}
	f := fields{text: m.values[:0]}
	s.describeValue(&f, req, resp, wire.TypeRaw, len(resp.Value))
	m.text = f.appendLines(append(m.text[:0], "HTTP/1.1 200 OK\r\n"...))
	m.text = req.At.UTC().AppendFormat(append(m.text, "Date: "...), http.TimeFormat)
	m.text = append(append(m.text, "\r\n\r\n"...), resp.Value...)
	m.values = f.text
	_, err := w.Write(m.text)
	s.replies.Put(m)
	return err
}

// fastRequest is a request on the fast path: see parseFastRequest. Its fields are parts of the
// bytes that were read.
type fastRequest struct {
	path []byte // escaped, without Prefix
	host []byte
}

const lineEnd = "\r\n"

// parseFastRequest parses b if it is exactly one request of the simplest kind: a GET under Prefix
// without a body, whose fields cannot change the reply. It is strict, because everything that it
// rejects goes to net/http. It must reject any byte that could be read in two ways.
func parseFastRequest(b []byte) (h fastRequest, ok bool) {
	line, rest, found := bytes.Cut(b, []byte(lineEnd))
	line, started := bytes.CutPrefix(line, []byte("GET "+wire.Prefix))
	path, ended := bytes.CutSuffix(line, []byte(" HTTP/1.1"))
	if !found || !started || !ended || !allBytes(path, isPathByte) {
		return fastRequest{}, false
	}
	h.path = path
	for {
		line, rest, found = bytes.Cut(rest, []byte(lineEnd))
		if len(line) == 0 { // the end of the header, which must be the end of b
			return h, found && len(rest) == 0 && len(h.host) > 0
		}
		name, value, colon := bytes.Cut(line, []byte(": "))
		if !found || !colon || !h.field(string(name), value) {
			return fastRequest{}, false
		}
	}
}

// field takes a header field, and reports whether the request may still take the fast path.
func (h *fastRequest) field(name string, value []byte) bool {
	switch name {
	case "Host", "host":
		first := h.host == nil
		h.host = value
		return first && allBytes(value, isHostByte)
	// Accept-Language is missing here: see mayBeBrowser.
	case "User-Agent", "user-agent", "Accept-Encoding", "accept-encoding":
		return allBytes(value, isFieldByte)
	case "Traceparent", "traceparent", "Tracestate", "tracestate": // only loads need them
		return allBytes(value, isFieldByte)
	case "Accept", "accept":
		return string(value) == "*/*" || string(value) == wire.TypeRaw
	case wire.HeaderTimeout:
		return string(value) == longestTimeout
	case "Connection", "connection":
		return string(value) == "keep-alive"
	}
	return false
}

func allBytes(b []byte, is func(byte) bool) bool {
	for _, c := range b {
		if !is(c) {
			return false
		}
	}
	return true
}

// isPathByte reports whether net/http leaves this byte of a path as it is.
func isPathByte(c byte) bool { return wire.Unreserved(c) || c == '%' || c == '/' || c == ':' }

func isHostByte(c byte) bool { return wire.Unreserved(c) || c == ':' || c == '[' || c == ']' }

func isFieldByte(c byte) bool { return ' ' <= c && c <= '~' }
