package session

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// largeConnCount is how many connections for large frames a session opens once it needs one.
const largeConnCount = 4

// largeConns are connections of a session for large frames.
type largeConns struct {
	once  sync.Once
	queue chan largeRequest // whichever connection is free takes the next one

	failed chan struct{} // closed if none could be opened

	mu      sync.Mutex // guards the fields below
	open    int        // how many are open
	tried   int        // how many attempts have ended
	err     error      // set if none could be opened
	waiting []uint64   // requests whose replies wait for a connection
}

func (l *largeConns) init() { l.queue, l.failed = make(chan largeRequest), make(chan struct{}) }

// forbidOpening makes later calls of session.open do nothing. A caller may still hold a session
// that has ended, and must not add goroutines to its WaitGroup during or after the wait.
func (l *largeConns) forbidOpening() { l.once.Do(func() {}) }

// largeConnsFor returns the connections for a large request. Orders have their own. A member reads
// nothing from a connection while a request waits for memory, and the Orders that hold this memory
// may wait for values that this session carries to replicas.
func (s *session) largeConnsFor(op wire.Op) *largeConns {
	if op == wire.Order {
		return &s.orders
	}
	return &s.large
}

// largeRequest is the frame of a request with a large value.
type largeRequest struct {
	id      uint64
	ctx     context.Context // the caller's
	frame   io.Reader
	written chan<- error
}

// writeBytes is the size of the pieces in which a large request is copied and written.
const writeBytes = 256 << 10

var writeBuffers = sync.Pool{New: func() any { return new([writeBytes]byte) }}

// writeTo writes the request. Only the copy reads the caller's value, and never blocks.
func (r *largeRequest) writeTo(conn net.Conn) error {
	buffer := writeBuffers.Get().(*[writeBytes]byte)
	defer writeBuffers.Put(buffer)
	for {
		n, end := io.ReadFull(r.frame, buffer[:])
		if _, err := conn.Write(buffer[:n]); err != nil || end != nil {
			return err
		}
	}
}

// sendLargeRequest sends a request with a large value on a free connection. It returns after the
// request was written, or when its call has ended.
func (s *session) sendLargeRequest(ctx context.Context, c *call, id uint64, r *wire.Request, timeout time.Duration) error {
	conns := s.largeConnsFor(r.Op)
	s.open(conns)
	head, data := wire.SplitBody(wire.AppendRequest(nil, id, r, timeout, wire.BodyLength(r)), r)
	value, queue, written := wire.Borrow(data), conns.queue, make(chan error, 1)
	request := largeRequest{id, ctx, io.MultiReader(bytes.NewReader(head), value), written}
	defer func() {
		if queue == nil {
			value.Return()
		}
	}()
	for {
		select {
		case queue <- request:
			queue = nil
		case err := <-written:
			return err
		case <-c.done: // its deadline has passed, or the member refused it
			c.done <- struct{}{}
			return nil
		case <-conns.failed:
			return r.NotSent(conns.openErr())
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.ctx.Done():
			if queue != nil {
				return r.NotSent(context.Cause(s.ctx))
			}
			return context.Cause(s.ctx)
		}
	}
}

// openErr returns why there are no connections for large frames.
func (l *largeConns) openErr() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Errorf("%w (while opening a connection for large values)", endpoint.WithPrefix(l.err))
}

// openLargeConns opens the connections for large frames, because the reply to a request needs one.
func (s *session) openLargeConns(waiting uint64) {
	s.large.mu.Lock()
	failed := s.large.err != nil
	if s.large.open == 0 && !failed {
		s.large.waiting = append(s.large.waiting, waiting)
	}
	s.large.mu.Unlock()
	if failed {
		s.failWaiting([]uint64{waiting})
	}
	s.open(&s.large)
}

// open opens connections, unless it has done so before.
func (s *session) open(conns *largeConns) {
	conns.once.Do(func() {
		for range largeConnCount {
			s.work.Go(func() { s.runLargeConn(conns) })
		}
	})
}

// runLargeConn opens a connection for large frames, and serves it until the session ends.
func (s *session) runLargeConn(conns *largeConns) {
	u, err := s.client.JoinSession(s.ctx, s.id)
	waiting, failed := conns.finishOpening(err)
	switch {
	case failed:
		s.drain() // the next request opens a new session, and tries again
		close(conns.failed)
		s.failWaiting(waiting)
	case err == nil:
		s.serveLargeConn(u, conns.queue)
	}
}

// finishOpening records an attempt to open a connection. failed reports that it was the last one
// and none has succeeded. The replies to the waiting requests cannot arrive then.
func (l *largeConns) finishOpening(err error) (waiting []uint64, failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tried++
	if err == nil {
		l.open++
		l.waiting = nil
	}
	if l.tried < largeConnCount || l.open > 0 {
		return nil, false
	}
	l.err = err
	return l.waiting, true
}

// failWaiting ends calls whose replies cannot arrive.
func (s *session) failWaiting(ids []uint64) {
	for _, id := range ids {
		if c := s.calls.claim(id); c != nil {
			s.out.sendSignal(wire.KindCancel, id)
			s.calls.finish(c, wire.Response{}, s.large.openErr())
			s.interruptCaller()
		}
	}
}

// serveLargeConn reads and writes a connection for large frames. An error ends the session.
func (s *session) serveLargeConn(u *endpoint.Upgraded, queue <-chan largeRequest) {
	lc := newFrameConn(u.Conn, u.Early, false, newBusyPoll(false, &s.client.received), s.client.LogCorrupt)
	defer context.AfterFunc(s.ctx, func() { lc.conn.Close() })()
	defer lc.conn.Close()
	if u.FirstFrame != nil {
		if _, err := lc.conn.Write(u.FirstFrame); err != nil {
			s.fail(err)
			return
		}
	}
	s.work.Go(func() { s.writeLargeRequests(lc.conn, queue) })
	for {
		f, err := lc.in.Read()
		if err == nil {
			err = s.receiveLargeReply(lc, f)
		}
		if err != nil {
			s.fail(err)
			return
		}
	}
}

// writeLargeRequests writes large requests to a connection until the session ends.
func (s *session) writeLargeRequests(conn net.Conn, queue <-chan largeRequest) {
	for {
		select {
		case <-s.ctx.Done():
			return
		case r := <-queue:
			err := r.writeTo(conn)
			if err != nil {
				err = fmt.Errorf("transport: %w", err)
				s.close(err)
			}
			r.written <- err
			// If the caller gave up during the write, its cancel may have overtaken the request.
			if _, waited := s.calls.limit(r.id); !waited || isDone(r.ctx) {
				s.cancel(r.id, true)
			}
		}
	}
}

// receiveLargeReply reads a reply, and its value directly from the connection. The caller that gets
// it may be reading the first connection.
func (s *session) receiveLargeReply(lc frameConn, f wire.Frame) error {
	defer s.interruptCaller()
	if f.Kind != wire.KindReply || f.Rest == 0 {
		if f.Rest > 0 {
			return discard(lc.conn, f.Rest)
		}
		return s.handleFrame(f)
	}
	head, begun, length, err := wire.SplitReply(f.Message, f.Rest)
	if err != nil {
		return err
	}
	resp, id, err := wire.ParseReplyTo(head)
	if err != nil {
		return err
	}
	limit, waited := s.calls.limit(id)
	if !waited || length > limit {
		if c := s.calls.claim(id); c != nil {
			s.calls.finish(c, wire.Response{}, fmt.Errorf("transport: failed to read the value: %w", wire.ErrTooLong))
		}
		return discard(lc.conn, f.Rest)
	}
	if resp.Value, err = wire.ReadRestOfValue(begun, lc.conn, length); err != nil {
		return err
	}
	if c := s.calls.claim(id); c != nil {
		s.calls.finish(c, resp, nil)
	}
	return s.drained()
}

// discard reads n bytes and drops them.
func discard(conn io.Reader, n int) error {
	_, err := io.CopyN(io.Discard, conn, int64(n))
	return err
}
