package session

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// pingIdle is how long an idle session may be silent before the client sends a ping. The server
// closes a session after sessionIdleTimeout.
const pingIdle = 30 * time.Second

// The client closes a session that has had no requests for maxIdle, or for maxRareIdle if all of
// them were Rare. Each session takes two descriptors, three goroutines and a timer, and a member of
// a large cluster would otherwise keep one with each other member.
const (
	maxIdle     = 5 * time.Minute
	maxRareIdle = time.Second
)

// If a read has brought more than fewReplies, their callers are about to send again.
const fewReplies = 4

// With up to fewWriters calls in flight, a write does not wait for a round. In a round, the callers
// would all wait for each other, and the owner would idle meanwhile. Gets are too short for that to
// matter.
const fewWriters = 4

var errGoneAway = errors.New("the member is closing the connection")

// session is the client's side of a session with a member. Requests and small replies go on its
// first connection. If there are large values, it opens further connections for them. When one of
// its connections fails, the session ends.
type session struct {
	client *Client
	frameConn
	id  string // the session's name, which the server chose
	key []byte // the key that the server has proved to know; nil if none was needed

	notEncrypted error // why the session has neither kind of TLS; nil if it has one

	out    *coalescer
	calls  calls
	large  largeConns
	orders largeConns // see largeConnsFor

	unsentCancels struct {
		sync.Mutex          // guards ids
		ids        []uint64 // abandoned reads, which the member still serves
	}

	reading     atomic.Bool   // a goroutine reads the first connection
	callerReads atomic.Bool   // that goroutine is a caller of do
	wakeReader  chan struct{} // tells the session's own reader to read
	posted      atomic.Bool   // Post was called since the own reader last looked
	lastBatch   atomic.Int32  // how many replies the last read has brought

	reads atomic.Uint64 // counts the reads on the first connection
	pings atomic.Uint64 // counts the pings
	// draining means that no new requests may be sent. The member is closing, or a key has changed.
	draining atomic.Bool

	began time.Time
	ctx   context.Context // ends with the session
	end   context.CancelCauseFunc
	work  sync.WaitGroup // the session's goroutines
}

// newSession starts a session. first is its first connection.
func newSession(c *Client, first *endpoint.Upgraded) *session {
	s := &session{client: c, id: first.Session, key: first.Key, began: time.Now()}
	s.frameConn = newFrameConn(first.Conn, first.Early, true, newBusyPoll(false, &c.received), c.LogCorrupt)
	s.out = newCoalescer(s.conn, c.rounds, 0)
	if c.TLS == nil {
		s.notEncrypted = first.NotEncrypted
	}
	s.calls.rounds = c.rounds
	s.ctx, s.end = context.WithCancelCause(c.Ctx)
	s.wakeReader = make(chan struct{}, 1)
	s.startReader()
	s.large.init()
	s.orders.init()
	s.work.Go(func() { s.out.run(s.ctx.Done()) })
	s.out.queued = first.FirstFrame
	s.out.flush()
	s.work.Go(s.readLoop)
	s.work.Go(s.monitor)
	return s
}

// usable reports whether new requests may be sent.
func (s *session) usable() bool { return !s.draining.Load() && s.ctx.Err() == nil }

// mayCarry reports whether the session is encrypted, or r does not need that.
func (s *session) mayCarry(r *wire.Request) bool { return !r.EncryptedOnly || s.notEncrypted == nil }

// wait returns after all goroutines of the session have ended. Call it after the session's end.
func (s *session) wait() {
	s.large.forbidOpening()
	s.orders.forbidOpening()
	s.work.Wait()
}

// fail ends the session with the error of a connection. Any connection may get a TLS alert first.
func (s *session) fail(err error) { s.close(endpoint.WithPrefix(s.client.ExplainAlert(err))) }

// close ends the session, and all its calls, with an error.
func (s *session) close(why error) {
	s.end(why)
	s.out.close()
	s.conn.Close()
	s.calls.fail(context.Cause(s.ctx))
}

// do sends r and returns the reply.
func (s *session) do(ctx context.Context, r *wire.Request, resp *wire.Response) error {
	if !s.mayCarry(r) {
		return r.NotSent(s.notEncrypted)
	}
	timeout, deadline := endpoint.TimeLeft(ctx, r)
	if timeout < 0 {
		return r.NotSent(context.DeadlineExceeded)
	}
	c, err := s.calls.acquire(ctx, deadline, r.Rare)
	if err != nil {
		return r.NotSent(err)
	}
	id := s.begin(c, r, deadline)
	if err := s.send(ctx, c, id, r, timeout); err != nil {
		if s.abandon(c, id) && r.IsWrite() {
			s.cancel(id, true) // the connection may still be sending a large value
		}
		return err
	}
	// The Load spares other callers the cost of a failed CompareAndSwap.
	if !s.reading.Load() && s.reading.CompareAndSwap(false, true) {
		s.polling.keys = len(r.Keys)
		s.readUntilReply(ctx, c)
	}
	return s.await(ctx, c, id, r, resp)
}

// begin makes c wait for the reply to r, and returns the id for the request. A zero deadline means
// none.
func (s *session) begin(c *call, r *wire.Request, deadline time.Time) uint64 {
	if deadline.IsZero() {
		c.deadline.Store(0)
	} else {
		c.deadline.Store(int64(deadline.Sub(s.began)))
	}
	return s.calls.begin(c, r)
}

// await waits for the reply to a request that was sent, and frees its call.
func (s *session) await(ctx context.Context, c *call, id uint64, r *wire.Request, resp *wire.Response) (err error) {
	if !c.wait(ctx) {
		if s.abandon(c, id) {
			s.cancel(id, r.IsWrite())
		}
		return context.Cause(ctx)
	}
	*resp, err = c.resp, c.err
	s.calls.release(c)
	if r.Op == wire.GetMany && err == nil && resp.Code == wire.OK {
		return wire.ParseItems(r, resp)
	}
	return err
}

// wait waits for the end of a call. It returns false if ctx ends first. A plain receive is faster
// than a select.
func (c *call) wait(ctx context.Context) bool {
	done := ctx.Done()
	if done == nil || len(c.done) > 0 {
		<-c.done
		return true
	}
	select {
	case <-c.done:
		return true
	case <-done:
		return false
	}
}

// cancel tells the member that nobody waits for a request any more. If now is set, it does so at
// once: a write must not be carried out late. A read is cancelled a moment later. If another caller
// asks for the same key by then, the member need not load it twice.
func (s *session) cancel(id uint64, now bool) {
	if now {
		s.out.sendSignal(wire.KindCancel, id)
		return
	}
	s.unsentCancels.Lock()
	defer s.unsentCancels.Unlock()
	s.unsentCancels.ids = append(s.unsentCancels.ids, id)
}

// sendCancels sends the cancellations of reads that were abandoned lately.
func (s *session) sendCancels() {
	s.unsentCancels.Lock()
	ids := s.unsentCancels.ids
	s.unsentCancels.ids = nil
	s.unsentCancels.Unlock()
	for _, id := range ids {
		s.out.sendSignal(wire.KindCancel, id)
	}
}

// abandon gives up a call, and reports whether it was still waiting for its reply.
func (s *session) abandon(c *call, id uint64) bool {
	waited := s.calls.claim(id) != nil
	if !waited {
		<-c.done
	}
	s.calls.release(c)
	return waited
}

// send queues a request, and makes sure that it is written.
func (s *session) send(ctx context.Context, c *call, id uint64, r *wire.Request, timeout time.Duration) error {
	length := wire.BodyLength(r)
	if length >= wire.MinLargeValue {
		return s.sendLargeRequest(ctx, c, id, r, timeout)
	}
	if err := s.out.lockWithRoom(ctx); err != nil {
		return r.NotSent(err)
	}
	s.appendLocked(id, r, timeout, length)
	if r.Op == wire.Order && s.client.rounds.calls.Load() <= fewWriters {
		s.out.unlockAndFlush()
	} else {
		s.out.unlockAndFlushSoon(s.lastBatch.Load() > fewReplies)
	}
	return nil
}

// appendLocked queues the frame of a request. It needs the lock of out.
func (s *session) appendLocked(id uint64, r *wire.Request, timeout time.Duration, length int) {
	if s.out.queued = wire.AppendRequest(s.out.queued, id, r, timeout, length); length > 0 {
		s.out.queued = wire.AppendBody(s.out.queued, r)
	}
}

// handleFrame handles one frame of the first connection.
func (s *session) handleFrame(f wire.Frame) error {
	switch f.Kind {
	case wire.KindReply:
		return s.deliver(f.Message)
	case wire.KindGoAway:
		s.drain()
		return nil
	case wire.KindPing, wire.KindLarge:
		number, err := wire.ParseSignal(f.Message)
		if f.Kind == wire.KindPing {
			s.out.sendSignal(wire.KindPong, number)
		} else {
			s.openLargeConns(number)
		}
		return err
	}
	return nil
}

// deliver hands a small reply to its call.
func (s *session) deliver(message []byte) error {
	resp, id, err := wire.ParseReplyTo(message)
	if err != nil {
		return err
	}
	c := s.calls.claim(id)
	if c == nil {
		return s.drained()
	}
	// The next frames overwrite the bytes of message.
	resp.Value = append([]byte(nil), resp.Value...)
	s.calls.finish(c, resp, nil)
	return s.drained()
}

// drain makes sure that no more requests are sent on this session. The session ends after the last
// reply.
func (s *session) drain() {
	s.draining.Store(true)
	if s.calls.active.Load() == 0 {
		s.close(errGoneAway)
	}
}

// drained returns an error if the session is draining and has no calls left.
func (s *session) drained() error {
	if s.draining.Load() && s.calls.active.Load() == 0 {
		return errGoneAway
	}
	return nil
}
