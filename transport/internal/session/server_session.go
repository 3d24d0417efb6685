package session

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/clientaddr"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// sessionIdleTimeout is how long a session may be silent before the server closes it. A client
	// that is alive sends a ping earlier.
	sessionIdleTimeout = 2*pingIdle + 30*time.Second

	// sendTimeout limits a write to a client that does not read.
	sendTimeout = 30 * time.Second

	// maxInterned limits the group names that a session remembers.
	maxInterned = 256
)

// access says which requests a session's client may send.
type access struct {
	member bool // those of members: it has proved that it knows the key, or there is no key
	// local is for those of outside clients: it runs on this machine, or has shown the token.
	local       bool
	clientsOnly bool // none of members
	sender      auth.Caller
}

// serverSession is the server's side of a session.
type serverSession struct {
	server        *Server
	id            string
	conn          net.Conn // the first connection, as it was upgraded: read it only through in
	in            *wire.FrameReader
	polling       *busyPoll // of in
	out           *coalescer
	authenticated chan struct{} // closed once access and key are set
	access        access
	key           []byte // that the client has proved to know; nil if none
	// receivedAt is when the current requests arrived. Only the goroutine that reads the first
	// connection uses it.
	receivedAt  time.Time
	groups      map[string]string   // group names, so that they are not allocated for each request
	manyBuffers manyBuffers         // used only by the first connection's reader
	gets        []wire.RequestFrame // the batch of that reader: see server_gets.go
	flushed     bool                // by the reply to the last frame of that reader
	large       largeReplies
	consumer    limits.Consumer // charged for large values that the client has yet to read
	usage       limits.Usage    // of memory, for requests and small values

	ctx context.Context // ends with the session
	end context.CancelFunc

	work sync.WaitGroup // the goroutine that writes

	// inFlight counts the requests in running, and open Orders.
	inFlight atomic.Int64

	// answering counts goroutines that answer a request, or wait for room for the reply.
	answering atomic.Int64

	mu          sync.Mutex                // guards the fields below
	running     map[uint64]runningRequest // calls of Handler.Serve, by request id
	orders      map[uint64]*openOrder     // those that wait and can be cancelled, by request id
	lastRequest time.Time                 // when one last arrived, to the second
}

// runningRequest is a call of Handler.Serve.
type runningRequest struct {
	ctx    context.Context // also distinguishes it from a later request with the same id
	cancel context.CancelFunc
}

func newServerSession(c *upgradedConn) *serverSession {
	s := &serverSession{
		server: c.server, id: c.handshake.Session, conn: c.socket,
		authenticated: make(chan struct{}), access: access{local: c.server.Verifier.Admits(c.sender), clientsOnly: c.clientsOnly, sender: c.sender},
		out:    newPausedCoalescer(c.server.rounds, sendTimeout),
		groups: map[string]string{}, running: map[uint64]runningRequest{}, orders: map[uint64]*openOrder{}, lastRequest: time.Now(),
	}
	s.receivedAt = s.lastRequest
	withClient := clientaddr.With(c.server.ctx, c.socket.RemoteAddr().String())
	s.ctx, s.end = context.WithCancel(withClient)
	s.consumer.Close, s.usage.Budget = s.closeSlow, &c.server.Requests
	s.large.init(&s.consumer)
	return s
}

// attach lets the session read and write its first connection.
func (s *serverSession) attach(first frameConn) {
	s.in, s.polling = first.in, first.polling
	s.out.resume(first.conn)
}

// run serves the session's first connection until the session ends. key is what the client has
// proved to know, or nil. member reports whether it may send members' requests.
func (s *serverSession) run(key []byte, member bool, first *wire.Frame) {
	s.receivedAt = time.Now() // requests that came with the proof count from now
	s.key, s.access.member = key, member
	close(s.authenticated)
	// The reader does not notice a failed write while it waits for room, so the session ends here.
	s.work.Go(func() { s.out.run(s.ctx.Done()); s.close() })
	open := s.awaitNext() == nil && (first == nil || s.handleFrame(*first))
	for open {
		open = s.readNext()
	}
	s.close()
	s.cancelOrders()
	s.work.Wait()
}

// readNext reads and handles a frame, and reports whether the session may continue. Requests that
// arrived together and are answered at once share one write.
func (s *serverSession) readNext() bool {
	wait := !s.in.Buffered()
	if wait {
		if !s.flushed {
			s.out.flushSoon(false)
		}
		if !s.extendDeadline() {
			return false
		}
		s.polling.on = s.large.idle() && s.server.rounds.calls.Load() == 0 // otherwise, those that send need the processor
	}
	f, err := s.in.ReadSmall()
	if s.flushed = false; wait {
		s.receivedAt = time.Now()
	}
	return err == nil && s.handleFrame(f)
}

// extendDeadline extends the deadline for the client's next request. It does so once a second at
// most, because it takes longer than to answer a small request.
func (s *serverSession) extendDeadline() bool {
	if s.receivedAt.Sub(s.lastRequest) < time.Second { // no other goroutine writes lastRequest
		return true
	}
	s.mu.Lock()
	s.lastRequest = s.receivedAt
	s.mu.Unlock()
	return s.awaitNext() == nil
}

// awaitNext sets the deadline for the client's next request. A client that may send no requests
// keeps the deadline for its proof. It can be told so, but does not take the place of others for
// long.
func (s *serverSession) awaitNext() error {
	if !s.access.member && !s.access.local {
		return nil
	}
	return s.conn.SetReadDeadline(s.receivedAt.Add(sessionIdleTimeout))
}

// handleFrame handles one frame, and reports whether the session may continue.
func (s *serverSession) handleFrame(f wire.Frame) bool {
	var in wire.RequestFrame
	if f.Kind == wire.KindRequest {
		if in.Parse(f.Message) != nil {
			return false
		}
		if s.mayBatch(&in) {
			return s.batchGet(&in)
		}
	}
	if !s.answerGets() { // first, because this frame may cancel one of them
		return false
	}
	switch f.Kind {
	case wire.KindRequest:
		return s.handleRequest(&in)
	case wire.KindCancel, wire.KindPing:
		number, err := wire.ParseSignal(f.Message)
		if f.Kind == wire.KindPing {
			return err == nil && s.sendSignal(wire.KindPong, number)
		}
		s.cancel(number)
		return err == nil
	}
	return true
}

// handleRequest answers a request at once if it can. Otherwise it starts a goroutine for it.
func (s *serverSession) handleRequest(in *wire.RequestFrame) bool {
	if refused := s.checkAccess(in); refused != nil {
		return s.reply(in.ID, in.Peer, refused)
	}
	if s.server.Cached != nil && in.Op == wire.Get {
		r := in.ToRequest(s.receivedAt, s.internGroup(in.Group), borrow(in.Key))
		if resp, ok := s.server.Cached.ServeCached(r); ok {
			s.server.CutToPart(&r, &resp)
			return s.reply(in.ID, in.Peer, &resp)
		}
	}
	if s.server.Many != nil && in.Op == wire.GetMany && in.Peer {
		return s.handleGetMany(in)
	}
	if s.server.Orders != nil && in.Op == wire.Order && in.Peer && s.startOrder(in) {
		return true
	}
	r := in.ToRequest(s.receivedAt, s.internGroup(in.Group), string(in.Key))
	if in.Op == wire.Set || in.Op.HasChange() {
		r.Value = append([]byte{}, in.Value...)
	}
	return s.start(in, r)
}

// checkAccess returns the reply that refuses a request, or nil if the request is allowed.
func (s *serverSession) checkAccess(in *wire.RequestFrame) *wire.Response {
	switch err := s.checkSender(in); {
	case in.Peer && s.access.clientsOnly:
		return wire.Refusal(wire.Unauthorized, auth.ErrClientsOnly)
	case err != nil:
		s.server.Refused.Warn().Stringer("from", s.conn.RemoteAddr()).Err(err).Msg("request refused")
		return wire.Refusal(wire.Unauthorized, err)
	case !in.Op.IsKnown():
		return wire.Refusal(wire.BadRequest, wire.ErrNoOp)
	case len(in.Group) == 0:
		return wire.Refusal(wire.BadRequest, wire.ErrNoGroup)
	}
	return nil
}

// checkSender returns why the session's client may not send a request, or nil. It is asked for each
// request, because the members change while a session lasts.
func (s *serverSession) checkSender(in *wire.RequestFrame) error {
	v := s.server.Verifier
	lacksKey := !s.access.member && v.Keyring.Current().Required()
	lacksToken := s.key == nil && v.HasToken()
	switch {
	case in.Peer && lacksKey:
		return auth.ErrUnsigned
	case in.Peer && lacksToken && v.CheckUnsignedMember(s.access.sender) != nil:
		return auth.ErrUnsigned
	case !in.Peer && !s.access.local && (lacksKey || lacksToken):
		return v.ClientError(s.access.sender)
	case !v.GuardWrites:
		return nil
	}
	r := in.ToRequest(time.Time{}, "", "")
	return v.CheckWriter(s.access.sender, &r)
}

// internGroup returns a group's name as a string.
func (s *serverSession) internGroup(name []byte) string {
	if known, ok := s.groups[string(name)]; ok {
		return known
	}
	if len(s.groups) >= maxInterned {
		clear(s.groups)
	}
	s.groups[string(name)] = string(name)
	return s.groups[string(name)]
}

// reply queues the reply to a request. It returns false if the session has ended.
func (s *serverSession) reply(id uint64, peer bool, resp *wire.Response) bool {
	if resp.Items == nil || resp.Code != wire.OK {
		return s.replyValue(id, peer, resp, resp.Value)
	}
	items := wire.OmitExcess(resp.Items)
	if wire.ValuesLength(items) >= wire.MinLargeValue {
		return s.replyLargeMany(id, peer, items)
	}
	return s.replyValue(id, peer, resp, wire.AppendReplies(nil, items, peer))
}

// replyValue is reply with an encoded value.
func (s *serverSession) replyValue(id uint64, peer bool, resp *wire.Response, value []byte) bool {
	if len(value) >= wire.MinLargeValue {
		return s.replyLarge(id, peer, resp, net.Buffers{value}, s.server.ChargeValue(&s.consumer, peer, resp, value))
	}
	if s.out.lockWithRoom(s.ctx) != nil {
		return false
	}
	s.out.queued = append(wire.AppendReplyTo(s.out.queued, id, resp, peer, len(value)), value...)
	enough := len(s.out.queued) >= flushBytes
	s.out.mu.Unlock()
	if enough {
		s.out.flush()
	}
	return true
}

// sendSignal sends a Signal once there is room. A client that reads nothing must not fill the
// memory.
func (s *serverSession) sendSignal(k wire.Kind, number uint64) bool {
	if s.out.lockWithRoom(s.ctx) != nil {
		return false
	}
	s.out.queued = wire.AppendSignal(s.out.queued, k, number)
	s.out.unlockAndFlush()
	return true
}

// goAway asks the client to send no more requests on this session.
func (s *serverSession) goAway() { s.out.sendSignal(wire.KindGoAway, 0) }

// dismiss asks the client to go away, and ends the session after keyChangeGrace.
func (s *serverSession) dismiss() {
	s.goAway()
	time.AfterFunc(keyChangeGrace, s.close)
}

// close ends the session.
func (s *serverSession) close() {
	s.end()
	limits.CloseAbruptly(s.conn)
	s.out.close()
	s.large.close()
}

// closeSlow closes the session because its client is too slow.
func (s *serverSession) closeSlow() {
	s.server.LogSlow(s.conn.RemoteAddr().String())
	s.close()
}

// lastRequestAt returns when a request last arrived, to the second.
func (s *serverSession) lastRequestAt() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastRequest
}

// idle reports whether the session has had no requests since then, and has nothing left to do.
func (s *serverSession) idle(since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isWriting := s.isAuthenticated() && !s.out.idle() // during the handshake, out is paused
	return s.inFlight.Load() == 0 && s.lastRequest.Before(since) && s.answering.Load() == 0 && !isWriting && s.large.idle()
}

// isAuthenticated reports whether the handshake is over.
func (s *serverSession) isAuthenticated() bool {
	select {
	case <-s.authenticated:
		return true
	default:
		return false
	}
}

// acceptedBy reports whether the session may continue with the keys k.
func (s *serverSession) acceptedBy(k *auth.Keys) bool {
	if !s.isAuthenticated() {
		return false
	}
	if !k.Required() {
		return s.access.member
	}
	return k.Accepts(s.key)
}
