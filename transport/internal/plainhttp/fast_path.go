package plainhttp

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// The fast path serves a plain connection without net/http's server, which would spend half of the
// CPU time of a small request on a goroutine that waits for the connection's end, on deadlines and
// on buffers: see BenchmarkFastGet in package transport. It only parses requests and writes
// replies. Server.ServeHTTP answers them, except for simple hits, which pass the same checks.
//
// The first request that the fast path cannot parse goes to net/http unchanged, and so does all
// that follows it on the connection.

const (
	// maxFastValue is the longest body that is copied to share a write with its header, in bytes.
	maxFastValue = 16 << 10

	// renewDeadlineAfter is how old a deadline may be before a hit renews it.
	renewDeadlineAfter = time.Second

	lineEnd = "\r\n"
)

// fastConn is a connection on the fast path. Only its own goroutine uses its fields.
type fastConn struct {
	net.Conn
	server   *Server
	in       *bufio.Reader
	tryWrite func([]byte) int // see rawsocket.TryWriter

	request  *http.Request // the current one, with the connection's context; hits reuse its memory
	lines    string        // its fields as they were sent; empty unless request still has them
	values   []string      // memory for their values
	isSimple bool          // none of its fields can change the reply to a hit

	renewedAt time.Time // when the deadlines were set; zero if a handler may have changed them
}

// serve answers requests until the connection ends, or net/http must take it. ctx is that of the
// listener.
func (c *fastConn) serve(ctx context.Context) {
	s := c.server
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	c.in = bufio.NewReaderSize(rawsocket.NewReader(c.Conn, nil), freeHeaderBytes)
	c.tryWrite = rawsocket.TryWriter(c.Conn)
	c.request = new(http.Request).WithContext(context.WithValue(ctx, http.LocalAddrContextKey, c.LocalAddr()))
	c.request.Proto, c.request.ProtoMajor, c.request.ProtoMinor = "HTTP/1.1", 1, 1
	c.request.RemoteAddr, c.request.Header = c.RemoteAddr().String(), http.Header{}
	unparsed := c.answerAll()
	s.trackConn(c, http.StateClosed)
	if unparsed == nil {
		c.Close()
		return
	}
	in := io.MultiReader(bytes.NewReader(unparsed), c.Conn)
	s.serveByHTTP(ctx, &plainConn{Conn: c.Conn, in: in, counter: headerCounter{server: s}})
}

// answerAll returns the bytes that it has read and cannot parse, or nil if the connection must end.
func (c *fastConn) answerAll() (unparsed []byte) {
	defer func() {
		if cause := recover(); cause != nil {
			c.server.LogPanic(cause)
		}
	}()
	for err := c.awaitRequest(time.Now().Add(readHeaderTimeout)); err == nil; {
		if _, err = c.in.Peek(len("GET ")); err != nil { // net/http ignores fewer bytes too
			return nil
		}
		arrived, _ := c.in.Peek(c.in.Buffered())
		if isLineEnd(arrived[0]) { // see BlankLineFilter
			_, _ = c.in.Discard(1)
			continue
		}
		length, ok := c.parse(arrived)
		if !ok {
			return bytes.Clone(arrived)
		}
		_, _ = c.in.Discard(length) // these bytes are buffered
		err = c.answer()
	}
	return nil
}

// answer answers the current request. After an error, the connection must end.
func (c *fastConn) answer() error {
	req, resp, ok := c.lookUp()
	if !ok {
		if err := c.callHandler(); err != nil {
			return err
		}
		return c.renewDeadlines(time.Now())
	}
	if err := c.renewDeadlines(req.At); err != nil {
		return err
	}
	return c.writeHit(req, resp)
}

// lookUp returns the reply to a simple hit. It returns false for all other requests, including
// those that must be refused.
func (c *fastConn) lookUp() (req wire.Request, resp wire.Response, ok bool) {
	s, r := c.server, c.request
	if !c.isSimple || r.Method != http.MethodGet || r.URL.RawQuery != "" || r.URL.ForceQuery {
		return req, resp, false
	}
	if s.Cached == nil || s.isGroupcache(r) || s.isHeld() {
		return req, resp, false
	}
	t, err := wire.ParsePath(r.RequestURI[len(wire.Prefix):], s.Groupcached)
	if err != nil || !t.HasKey || s.checkReceiver(r) != nil {
		return req, resp, false
	}
	req = wire.Request{Op: wire.Get, Group: t.Group, Key: t.Key, MaxReply: maxFastValue, At: time.Now()}
	if sig, err := s.checkSender(r, &req); sig != nil || err != nil {
		return req, resp, false
	}
	resp, ok = s.Cached.ServeCached(req)
	return req, resp, ok && resp.Code == wire.OK
}

// writeHit writes the same reply as Server.replyValue.
func (c *fastConn) writeHit(req wire.Request, resp wire.Response) error {
	reply := replies.Get().(*fields)
	defer replies.Put(reply)
	reply.text = append(reply.text[:0], "HTTP/1.1 200 OK"...)
	c.server.describeValue(reply, req, resp, wire.TypeRaw, len(resp.Value))
	reply.text = endHeader(append(reply.text, lineEnd...), req.At)
	reply.text = append(reply.text, resp.Value...)
	return c.write(reply.text)
}

func (c *fastConn) write(b []byte) (err error) {
	if rest := b[c.tryWrite(b):]; len(rest) > 0 {
		_, err = c.Write(rest)
	}
	return err
}

// renewDeadlines notes that the connection is idle, and makes its deadlines count from now.
func (c *fastConn) renewDeadlines(now time.Time) error {
	if now.Sub(c.renewedAt) < renewDeadlineAfter {
		return nil
	}
	c.renewedAt = now
	c.server.conns.MarkIdle(c)
	c.server.pending.Remove(c)
	return errors.Join(c.SetWriteDeadline(now.Add(WriteTimeout)), c.awaitRequest(now.Add(idleTimeout)))
}

// awaitRequest sets the deadline for the next request.
func (c *fastConn) awaitRequest(until time.Time) error {
	err := c.SetReadDeadline(until)
	if c.server.conns.IsClosed() { // perhaps since before the deadline was set
		c.StopReading()
	}
	return err
}

// StopReading ends the connection after a reply that is being sent.
func (c *fastConn) StopReading() { _ = c.SetReadDeadline(endpoint.LongAgo) } // if this fails, so does reading

// parse reads the header at the start of b into c.request, and returns its length. It takes only a
// whole header of a request for a key or group. It is strict, because everything that it rejects
// goes to net/http. It must reject any byte that could be read in two ways.
func (c *fastConn) parse(b []byte) (length int, ok bool) {
	header, _, isWhole := bytes.Cut(b, []byte(lineEnd+lineEnd))
	first, lines, hasFields := bytes.Cut(header, []byte(lineEnd))
	ok = isWhole && hasFields && parseRequestLine(c.request, string(first))
	if ok && string(lines) != c.lines { // most clients send the same fields each time
		ok = c.parseFields(string(lines))
	}
	return len(header) + 2*len(lineEnd), ok
}

// parseFields reads the fields of a header, and reports whether they may take the fast path.
func (c *fastConn) parseFields(lines string) bool {
	r := c.request
	clear(r.Header)
	r.Host, r.ContentLength = "", 0
	c.lines, c.values, c.isSimple = lines, c.values[:0], true
	for line := range strings.SplitSeq(lines, lineEnd) {
		name, value, found := strings.Cut(line, ": ")
		if !found || !consistsOf(name, wire.Unreserved) || !consistsOf(value, isFieldByte) {
			return false
		}
		if !c.addField(http.CanonicalHeaderKey(name), strings.Trim(value, " ")) {
			return false
		}
	}
	return r.Host != ""
}

// parseRequestLine reads the first line of a request into r, and reports whether it may take the
// fast path.
func parseRequestLine(r *http.Request, line string) bool {
	method, rest, _ := strings.Cut(line, " ")
	target, proto, _ := strings.Cut(rest, " ")
	isUsual := method == http.MethodGet || method == http.MethodPut || method == http.MethodDelete
	if !isUsual || proto != r.Proto || !strings.HasPrefix(target, wire.Prefix) {
		return false
	}
	u, err := url.ParseRequestURI(target)
	r.Method, r.RequestURI, r.URL = method, target, u
	return err == nil
}

// addField adds a field to the request, and reports whether that may still take the fast path.
func (c *fastConn) addField(name, value string) bool {
	r := c.request
	ok, isSimple := true, true
	switch name {
	case "Host":
		isFirst := r.Host == ""
		r.Host = value
		return isFirst && consistsOf(value, isHostByte)
	case "Transfer-Encoding", "Expect", "Upgrade", "Pragma": // net/http acts on these
		return false
	case "Connection":
		ok = strings.EqualFold(value, "keep-alive")
	case "Content-Length":
		length, err := strconv.ParseUint(value, 10, 63)
		r.ContentLength = int64(length)
		ok, isSimple = err == nil, false
	case "Accept":
		isSimple = value == "*/*" || value == wire.TypeRaw
	case wire.HeaderTimeout:
		isSimple = value == longestTimeout
	case "Authorization", "User-Agent", "Accept-Encoding", "Accept-Language", "Traceparent", "Tracestate":
	default:
		isSimple = false
	}
	c.isSimple = c.isSimple && isSimple
	fields := len(r.Header)
	c.values = append(c.values, value)
	r.Header[name] = slices.Clip(c.values[len(c.values)-1:])
	return ok && len(r.Header) > fields // a field must not be repeated
}

// consistsOf reports whether s is not empty, and has only bytes of one kind.
func consistsOf(s string, is func(byte) bool) bool {
	for i := range len(s) {
		if !is(s[i]) {
			return false
		}
	}
	return s != ""
}

func isHostByte(c byte) bool { return wire.Unreserved(c) || c == ':' || c == '[' || c == ']' }

func isFieldByte(c byte) bool { return ' ' <= c && c <= '~' }
