package plainhttp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// watchAfter is how long a request on the fast path may take before a goroutine waits for the end
// of its connection. Most requests are answered sooner, and need none.
const watchAfter = 10 * time.Millisecond

var errLastReply = errors.New("the connection cannot carry another request")

// exchange is the body of a request on the fast path, and its http.ResponseWriter. It buffers only
// the header of the reply, which goes out with the first Write.
type exchange struct {
	*fastConn
	ctx    context.Context    // of the request
	cancel context.CancelFunc // ends ctx
	unread int64              // bytes of the request's body

	watch   *time.Timer    // nil while the body is being read
	watched sync.WaitGroup // the timer's goroutine

	mayHalfClose bool
	isReplying   atomic.Bool // a write has begun

	header http.Header
	reply  *fields // what is yet to be sent; nil until WriteHeader
	unsent int64   // bytes of the reply's body; negative if it is chunked
	isLast bool    // the connection ends after the reply
	err    error   // of the first write that has failed
}

// callHandler answers the current request with Server.ServeHTTP. After an error, the connection
// must end.
func (c *fastConn) callHandler() error {
	c.server.trackConn(c, http.StateActive)
	ctx, cancel := context.WithCancel(c.request.Context())
	defer cancel()
	r := c.request.WithContext(ctx)
	c.request.Header, c.lines, c.values = http.Header{}, "", nil // handlers may keep r
	c.renewedAt = time.Time{}
	e := &exchange{fastConn: c, ctx: ctx, cancel: cancel, unread: r.ContentLength, header: http.Header{}}
	e.mayHalfClose = mayHalfClose(r)
	defer e.stopWatching()
	r.Body = io.NopCloser(e)
	if e.unread == 0 {
		r.Body = http.NoBody
		e.startWatching()
	}
	giveReplyTime(e)
	c.server.ServeHTTP(e, r)
	return e.finish()
}

// Read reads the request's body. It returns io.EOF with the last bytes, because the connection is
// watched from then on.
func (e *exchange) Read(b []byte) (int, error) {
	if e.unread == 0 {
		return 0, io.EOF
	}
	n, err := e.in.Read(b[:min(int64(len(b)), e.unread)])
	e.unread -= int64(n)
	switch {
	case e.unread == 0:
		e.startWatching()
		return n, io.EOF
	case errors.Is(err, io.EOF):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// startWatching makes the end of the connection end the request's context: see package halfclose.
func (e *exchange) startWatching() {
	_ = e.SetReadDeadline(time.Time{}) // if this fails, so does reading
	e.watched.Add(1)
	e.watch = time.AfterFunc(watchAfter, func() {
		defer e.watched.Done()
		_, err := e.in.Peek(1)
		if errors.Is(err, io.EOF) && e.mayHalfClose {
			e.server.halfClosed.Await(e.ctx, &e.isReplying)
		}
		if err != nil {
			e.cancel()
		}
	})
}

func (e *exchange) stopWatching() {
	if e.watch != nil && !e.watch.Stop() {
		e.cancel()
		e.StopReading()
		e.watched.Wait()
	}
}

// Header implements http.ResponseWriter.
func (e *exchange) Header() http.Header { return e.header }

// WriteHeader implements http.ResponseWriter. It drops informational replies.
func (e *exchange) WriteHeader(status int) {
	if e.reply != nil || status < http.StatusOK {
		return
	}
	length, err := strconv.ParseUint(e.header.Get("Content-Length"), 10, 63)
	switch {
	case status == http.StatusNoContent, status == http.StatusNotModified:
	case err == nil:
		e.unsent = int64(length)
	default:
		e.unsent = -1
		e.header.Set("Transfer-Encoding", "chunked")
	}
	e.isLast = e.unread > 0 || e.header.Get("Connection") == "close" || e.server.conns.IsClosed()
	if e.isLast {
		e.header.Set("Connection", "close")
	}
	e.reply = replies.Get().(*fields)
	text := bytes.NewBuffer(e.reply.text[:0])
	fmt.Fprintf(text, "HTTP/1.1 %d %s\r\n", status, http.StatusText(status))
	_ = e.header.Write(text) // a Buffer does not fail
	if _, hasDate := e.header["Date"]; hasDate {
		e.reply.text = append(text.Bytes(), lineEnd...)
	} else {
		e.reply.text = endHeader(text.Bytes(), time.Now())
	}
}

// Write implements http.ResponseWriter.
func (e *exchange) Write(b []byte) (int, error) {
	e.WriteHeader(http.StatusOK)
	text, end := e.reply.text, []byte(nil)
	switch {
	case e.unsent < 0 && len(b) > 0:
		text, end = fmt.Appendf(text, "%x\r\n", len(b)), []byte(lineEnd)
	case e.unsent >= int64(len(b)):
		e.unsent -= int64(len(b))
	case len(b) > 0:
		return 0, http.ErrContentLength
	}
	if len(b) > maxFastValue {
		e.send(text, b, end)
	} else {
		text = append(append(text, b...), end...)
		e.send(text)
	}
	e.reply.text = text[:0]
	if e.err != nil {
		return 0, e.err
	}
	return len(b), nil
}

// send writes the parts. A failure ends the request's context, as with net/http.
func (e *exchange) send(parts ...[]byte) {
	e.isReplying.Store(true)
	for _, part := range parts {
		if e.err == nil && len(part) > 0 {
			e.err = e.write(part)
		}
	}
	if e.err != nil {
		e.cancel()
	}
}

// Flush implements http.Flusher.
func (e *exchange) Flush() { _, _ = e.Write(nil) } // finish returns the error

// finish completes the reply. After an error, the connection must end.
func (e *exchange) finish() error {
	e.Flush()
	replies.Put(e.reply)
	if e.unsent < 0 {
		e.send([]byte("0\r\n\r\n"))
	}
	if e.isLast || e.unsent > 0 { // only the end of the connection tells that a body is cut short
		return errLastReply
	}
	return e.err
}

// replies has memory for the text of replies.
var replies = sync.Pool{New: func() any { return new(fields) }}

// endHeader appends the date of a reply, and the empty line.
func endHeader(b []byte, now time.Time) []byte {
	b = now.UTC().AppendFormat(append(b, "Date: "...), http.TimeFormat)
	return append(b, lineEnd+lineEnd...)
}
