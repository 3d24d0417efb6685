package session

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// maxLargeConns limits a session's connections for large frames.
	maxLargeConns = 8

	// maxQueuedValues limits the values that a session has queued for its connections for large
	// frames, in bytes. Values that need memory of their own also count in the Transit, which
	// all sessions share.
	maxQueuedValues = 256 << 20
)

// largeReply is the frame of a reply with a large value.
type largeReply struct {
	id     uint64
	parts  net.Buffers
	length int                 // of the value, which is all parts but the first
	memory *limits.Reservation // for the value
}

// largeReplies are queued for the session's connections for large frames. Whichever is free sends
// the next one.
type largeReplies struct {
	pending atomic.Int64 // replies that are queued or being written; it changes under mu

	mu       sync.Mutex // guards the fields below, except consumer
	ready    sync.Cond  // signals a new reply, or the end; its lock is mu
	queue    []largeReply
	bytes    int // of the values in queue
	conns    int // connections for large frames
	closed   bool
	consumer *limits.Consumer // has a deadline while replies wait for it
}

func (q *largeReplies) init(client *limits.Consumer) { q.ready.L, q.consumer = &q.mu, client }

// expectProgressLocked sets the client's deadline to read the next part. It clears the deadline if
// no reply is queued or being written.
func (q *largeReplies) expectProgressLocked() {
	if q.idle() {
		q.consumer.ExpectProgress(0)
		return
	}
	q.consumer.ExpectProgress(limits.WriteStep)
}

// partWritten notes that a part of a value was written.
func (q *largeReplies) partWritten() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expectProgressLocked()
}

// put queues a reply. ok reports whether there was room, and hasConn whether the session has a
// connection for large frames.
func (q *largeReplies) put(r largeReply) (ok, hasConn bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes > 0 && q.bytes+r.length > maxQueuedValues || q.closed {
		return false, false
	}
	if q.queue = append(q.queue, r); q.pending.Add(1) == 1 {
		q.expectProgressLocked()
	}
	q.bytes += r.length
	q.ready.Signal()
	return true, q.conns > 0
}

// take waits for a reply to send. It returns false after close.
func (q *largeReplies) take() (largeReply, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.queue) == 0 && !q.closed {
		q.ready.Wait()
	}
	if q.closed {
		return largeReply{}, false
	}
	r := q.queue[0]
	q.queue = slices.Delete(q.queue, 0, 1)
	q.bytes -= r.length
	return r, true
}

// done notes that a reply from take was written.
func (q *largeReplies) done() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending.Add(-1)
	q.expectProgressLocked()
}

// idle reports whether no reply is queued or being written.
func (q *largeReplies) idle() bool { return q.pending.Load() == 0 }

// expire drops the reply to a request if the session still has no connection for it.
func (q *largeReplies) expire(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.conns == 0 {
		q.dropLocked(id)
	}
}

// drop removes the reply to a request from the queue.
func (q *largeReplies) drop(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.dropLocked(id)
}

func (q *largeReplies) dropLocked(id uint64) {
	i := slices.IndexFunc(q.queue, func(r largeReply) bool { return r.id == id })
	if i >= 0 {
		q.bytes -= q.queue[i].length
		q.queue[i].memory.Release()
		q.queue = slices.Delete(q.queue, i, i+1)
		q.pending.Add(-1)
		q.expectProgressLocked()
	}
}

// addConn counts another connection. It returns false if there are enough.
func (q *largeReplies) addConn() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.conns >= maxLargeConns || q.closed {
		return false
	}
	q.conns++
	return true
}

// hasConn reports whether the session has a connection for large frames.
func (q *largeReplies) hasConn() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.conns > 0
}

// close drops all queued replies.
func (q *largeReplies) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.queue {
		q.queue[i].memory.Release()
	}
	q.pending.Add(-int64(len(q.queue)))
	q.closed, q.queue, q.bytes = true, nil, 0
	q.ready.Broadcast()
}

// replyLargeMany is reply for a GetMany with large values.
func (s *serverSession) replyLargeMany(id uint64, peer bool, items []wire.Response) bool {
	parts, length, held := wire.PartsOfReplies(items, peer)
	memory := s.server.Transit.Charge(limits.Reservation{Consumer: &s.consumer, Side: limits.SideOf(peer), Bytes: length - held})
	return s.replyLarge(id, peer, &wire.Response{}, parts, memory)
}

// replyLarge queues a reply for the connections for large frames. If there is none yet, it asks the
// client to open one. value is the reply's value in parts, and memory is what they take.
func (s *serverSession) replyLarge(id uint64, peer bool, resp *wire.Response, value net.Buffers, memory *limits.Reservation) bool {
	length := 0
	for _, part := range value {
		length += len(part)
	}
	head := wire.AppendReplyTo(nil, id, resp, peer, length)
	ok, hasConn := s.large.put(largeReply{id, append(net.Buffers{head}, value...), length, memory})
	switch {
	case !ok:
		memory.Release()
		return s.reply(id, peer, wire.Refusal(wire.Overloaded, errTooManyLarge))
	case !hasConn:
		time.AfterFunc(sendTimeout, func() { s.large.expire(id) }) // some clients never open one
		return s.sendSignal(wire.KindLarge, id)
	}
	return true
}

// serveLargeConn serves a connection for large frames until the session ends. The session ends with
// any of its connections.
func (s *serverSession) serveLargeConn(c *upgradedConn, key []byte, first *wire.Frame) {
	select {
	case <-s.authenticated:
	case <-s.ctx.Done():
		return
	}
	if s.key != nil && key == nil || !s.large.addConn() {
		return
	}
	defer closeWith(s.ctx, c.socket)()
	var work sync.WaitGroup
	work.Go(func() { s.sendLargeReplies(c.conn); s.close() })
	err := c.conn.SetReadDeadline(time.Time{})
	if err == nil && first != nil {
		err = s.handleLargeFrame(c, *first)
	}
	for err == nil {
		var f wire.Frame
		if f, err = c.in.Read(); err == nil {
			err = s.handleLargeFrame(c, f)
		}
	}
	s.close()
	work.Wait()
}

// handleLargeFrame handles one frame of a connection for large frames. A large request must not
// arrive too slowly. Small frames are ignored here.
func (s *serverSession) handleLargeFrame(c *upgradedConn, f wire.Frame) error {
	if f.Kind != wire.KindRequest || f.Rest == 0 {
		return discard(c.conn, f.Rest)
	}
	if err := s.receiveLargeRequest(&pacedFrame{conn: c.conn, began: time.Now()}, f); err != nil {
		return err
	}
	return c.conn.SetReadDeadline(time.Time{})
}

// sendLargeReplies writes large replies to a connection until the session ends or a write fails.
func (s *serverSession) sendLargeReplies(conn net.Conn) {
	for {
		r, ok := s.large.take()
		if !ok {
			return
		}
		err := s.writeLargeReply(conn, r.parts)
		r.memory.Release()
		if err != nil {
			return
		}
		s.large.done()
	}
}

// writeLargeReply writes a large reply in steps. Each step has its own time limit.
func (s *serverSession) writeLargeReply(conn net.Conn, parts net.Buffers) error {
	for len(parts) > 0 {
		if err := conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
			return err
		}
		var step net.Buffers
		step, parts = split(parts, limits.WriteStep)
		if err := writeParts(conn, step); err != nil {
			return err
		}
		s.large.partWritten()
	}
	return nil
}

// split returns the first parts, up to most bytes all together, and the others. It may divide one.
func split(parts net.Buffers, most int) (first, rest net.Buffers) {
	for i, part := range parts {
		if len(part) > most {
			rest = slices.Clone(parts[i:])
			rest[0] = part[most:]
			return append(parts[:i:i], part[:most]), rest
		}
		most -= len(part)
	}
	return parts, nil
}

// receiveLargeRequest reads the rest of a request with a large value, and starts a goroutine that
// answers it.
func (s *serverSession) receiveLargeRequest(rest *pacedFrame, f wire.Frame) error {
	head, begun, length, err := wire.SplitRequest(f.Message, f.Rest)
	if err != nil {
		return err
	}
	var in wire.RequestFrame
	if err := in.Parse(head); err != nil {
		return err
	}
	r := in.ToRequest(time.Now(), string(in.Group), string(in.Key))
	sender := &limits.Consumer{Close: s.closeSlow}
	ctx, value, refused := s.admitLarge(&in, r, length, sender, rest)
	if refused != nil {
		if !s.reply(in.ID, in.Peer, refused) {
			return errConnEnded
		}
		s.out.flush()
		return discard(rest, f.Rest)
	}
	sender.ExpectProgress(length)
	defer sender.ExpectProgress(0)
	if in.Value, err = wire.ReadRestOfValue(bytes.Clone(begun), rest, length); err != nil {
		value.Release()
		s.unregister(ctx, in.ID)
		return err
	}
	if r.Op == wire.Set || r.Op.HasChange() {
		r.Value = in.Value
	}
	if !s.dispatch(ctx, &in, r, value) {
		return errConnEnded
	}
	s.out.flush()
	return nil
}

// admitLarge is admit for a request whose value has not been read yet. It waits until there is
// memory for the value. Nothing is read from the connection meanwhile.
func (s *serverSession) admitLarge(
	in *wire.RequestFrame, r wire.Request, length int, sender *limits.Consumer, rest *pacedFrame,
) (context.Context, *limits.Reservation, *wire.Response) {
	if refused := s.checkAccess(in); refused != nil {
		return nil, nil, refused
	}
	ctx, refused := s.admit(in, r, length)
	if refused != nil {
		return nil, nil, refused
	}
	began := time.Now()
	wanted := limits.Reservation{Consumer: sender, Side: limits.SideOfBody(in.Op, in.Peer)}
	value, err := s.server.Transit.Reserve(ctx, wanted, limits.ExactSize(length))
	rest.began = rest.began.Add(time.Since(began)) // the wait does not count as the sender's time
	if err != nil {
		s.unregister(ctx, in.ID)
		return nil, nil, wire.Refusal(wire.Overloaded, err)
	}
	return ctx, value, nil
}

// frameGrace is how long a large frame may take before it must arrive at a minimum rate.
const frameGrace = time.Minute

// pacedFrame reads the rest of a large frame from its connection.
type pacedFrame struct {
	conn     net.Conn
	began    time.Time
	received int64
}

// Read implements io.Reader.
func (p *pacedFrame) Read(b []byte) (int, error) {
	if err := p.conn.SetReadDeadline(p.began.Add(limits.TimeAllowed(frameGrace, p.received))); err != nil {
		return 0, err
	}
	n, err := p.conn.Read(b)
	p.received += int64(n)
	return n, err
}
