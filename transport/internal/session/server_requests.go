package session

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/service"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var (
	errUnwantedValue   = errors.New("only Set, GetMany and Update requests may carry a payload")
	errTooManyRequests = fmt.Errorf("too many concurrent requests on this connection: the limit is %d", maxInFlight)
	errTooManyLarge    = errors.New("too many large values are queued on this connection; retry later")
	errBusy            = errors.New("the member has too many requests in progress; retry later")
	errDuplicateID     = errors.New("a request with the same ID is already in progress")
)

// start answers a request in a new goroutine. If too many are running, it refuses the request
// rather than wait, so that pings behind it are answered at once.
func (s *serverSession) start(in *wire.RequestFrame, r wire.Request) bool {
	ctx, refused := s.admit(in, r, len(in.Value))
	if refused != nil {
		return s.reply(in.ID, in.Peer, refused)
	}
	return s.dispatch(ctx, in, r, nil)
}

// admit registers a request whose value has the given length, or returns the reply that refuses it.
// From then on the request's deadline counts, and the client can cancel it.
func (s *serverSession) admit(in *wire.RequestFrame, r wire.Request, length int) (context.Context, *wire.Response) {
	if refused := s.checkLength(r, length); refused != nil {
		return nil, refused
	}
	ctx, cancel := service.WithTimeLeft(s.ctx, in.Timeout)
	if refused := s.register(in.ID, r.IsUrgent(), runningRequest{ctx, cancel}); refused != nil {
		cancel()
		return nil, refused
	}
	return ctx, nil
}

// dispatch answers an admitted request in a new goroutine. value is the memory of a large value, or
// nil. It is released after the answer.
func (s *serverSession) dispatch(ctx context.Context, in *wire.RequestFrame, r wire.Request, value *limits.Reservation) bool {
	id, small := in.ID, len(in.Value)
	if value != nil {
		small = 0
	}
	var err error
	switch in.Op {
	case wire.GetMany:
		r.Keys, err = wire.ParseKeys(in.Value)
	case wire.Update, wire.Order:
		r.Change, err = wire.ParseChange(r.Value)
		r.Value = nil
	}
	if err != nil {
		value.Release()
		return !s.unregister(ctx, id) || s.reply(id, in.Peer, wire.Refusal(wire.BadRequest, err))
	}
	s.spawn(ctx, id, small, func() { defer value.Release(); s.answer(ctx, id, r) })
	return true
}

// spawn runs answer in a new goroutine, which counts in answering until it ends. length is the
// memory of the request's value.
func (s *serverSession) spawn(ctx context.Context, id uint64, length int, answer func()) {
	length += limits.RequestBytes
	s.answering.Add(1)
	s.usage.Add(length)
	ended := func() { s.answering.Add(-1); s.usage.Add(-length) }
	if !s.server.workers.Go(func() { defer ended(); answer() }) {
		ended()
		s.unregister(ctx, id)
	}
}

// checkLength refuses a value that is too long for the group, or that the request must not have. It
// returns nil if the length is right.
func (s *serverSession) checkLength(r wire.Request, length int) *wire.Response {
	if !r.Op.HasBody() {
		if length > 0 {
			return wire.Refusal(wire.BadRequest, errUnwantedValue)
		}
		return nil
	}
	most, ok := s.server.Handler.MaxValueBytes(r.Group)
	switch {
	case !ok:
		return wire.Refusal(wire.UnknownGroup, fmt.Errorf("unknown group %q", r.Group))
	case r.Op == wire.GetMany && length > wire.MaxKeysBytes:
		return wire.Refusal(wire.TooLarge, fmt.Errorf("the list of keys exceeds the limit of %d bytes", wire.MaxKeysBytes))
	case r.Op == wire.Set && length > most, r.Op.HasChange() && length > wire.ChangeLimit(r.Op, most):
		s.server.LogLongValue(r.Group, most)
		return wire.Refusal(wire.TooLarge, fmt.Errorf("the value exceeds the limit of %d bytes", most))
	}
	return nil
}

// checkRoom returns the reply that refuses one more request, or nil. If the client reads nothing,
// replies wait for room, so the goroutines are limited as well. Their limit is twice as high: a
// client may send its next request before the goroutine of its last one has ended.
//
// An urgent request is exempt from the memory limit, or overload would cost the sender its lease.
func (s *serverSession) checkRoom(isUrgent bool) *wire.Response {
	switch {
	case s.inFlight.Load() >= maxInFlight || s.answering.Load() >= 2*maxInFlight:
		return wire.Refusal(wire.Overloaded, errTooManyRequests)
	case !isUrgent && s.usage.Full():
		return wire.Refusal(wire.Overloaded, errBusy)
	}
	return nil
}

// register adds a running request, or returns the reply that refuses it.
func (s *serverSession) register(id uint64, isUrgent bool, r runningRequest) *wire.Response {
	s.mu.Lock()
	defer s.mu.Unlock()
	if refused := s.checkRoom(isUrgent); refused != nil {
		return refused
	}
	if _, repeated := s.running[id]; repeated {
		return wire.Refusal(wire.BadRequest, errDuplicateID)
	}
	s.running[id] = r
	s.inFlight.Add(1)
	return nil
}

// unregister removes the request with that context, and reports whether it was still running.
func (s *serverSession) unregister(ctx context.Context, id uint64) bool {
	s.mu.Lock()
	r, found := s.running[id]
	if !found || r.ctx != ctx {
		s.mu.Unlock()
		return false
	}
	delete(s.running, id)
	s.inFlight.Add(-1)
	s.mu.Unlock()
	r.cancel()
	return true
}

// cancel ends a request that the client no longer waits for. If its reply waits for a connection
// for large frames, it is dropped.
func (s *serverSession) cancel(id uint64) {
	s.mu.Lock()
	r, order := s.running[id], s.orders[id]
	s.mu.Unlock()
	if order != nil {
		order.handler.Cancel()
	}
	if !s.unregister(r.ctx, id) {
		s.large.drop(id)
	}
}

// answer gets the response from the Handler, and sends it.
func (s *serverSession) answer(ctx context.Context, id uint64, r wire.Request) {
	// If a request was delayed by the network, its cancellation may follow directly. Let the reader
	// handle that first. A write that nobody waits for must not be carried out after later writes.
	// An Order expires instead.
	if r.Op != wire.Order {
		runtime.Gosched()
	}
	if deadline.Err(ctx) != nil {
		s.unregister(ctx, id)
		return
	}
	resp, expected := s.get(ctx, r, 0)
	defer expected.Release()
	s.finish(ctx, id, r.Peer || r.Op == wire.Update, &resp) // every sender of an Update gets the version
}

// get calls the Handler once there is memory for the values that it is expected to return. held is
// how many bytes of a GetMany are known already. The caller must release the reservation after the
// reply has reserved its own memory.
func (s *serverSession) get(ctx context.Context, r wire.Request, held int) (wire.Response, *limits.Reservation) {
	expected, refused := s.server.ReserveExpected(ctx, &s.consumer, &r, held)
	switch {
	case refused != nil:
		return *refused, nil
	case r.Op == wire.GetMany && len(r.Keys) == 0:
		return wire.Response{}, expected
	}
	return s.server.Serve(ctx, r), expected
}

// finish sends the reply to a request, unless the request was cancelled.
func (s *serverSession) finish(ctx context.Context, id uint64, peer bool, resp *wire.Response) {
	if s.unregister(ctx, id) {
		s.send(id, peer, resp)
	}
}

// send queues a reply, and flushes. If the client does not read, the reply has to wait, and its
// value counts as used memory.
func (s *serverSession) send(id uint64, peer bool, resp *wire.Response) {
	if n := len(resp.Value); n > 0 && n < wire.MinLargeValue && !s.out.hasRoom() {
		if s.usage.Full() {
			resp, n = wire.Refusal(wire.Overloaded, errTooManyLarge), 0
		}
		s.usage.Add(n)
		defer s.usage.Add(-n)
	}
	if s.reply(id, peer, resp) {
		s.out.flushSoon(s.answering.Load() > 1)
	}
}

// maxManyInline is the largest GetMany that a session's reader looks up itself. Requests behind it
// have to wait.
const maxManyInline = 256

// flushManyBytes is flushBytes for replies to GetMany. Each of their bytes is more work for both
// sides, so the client should begin with some while the server looks up the next ones.
const flushManyBytes = 32 << 10

// manyBuffers are buffers that a session's reader reuses for each GetMany.
type manyBuffers struct {
	keys    []string // parts of the frame, which the next frame overwrites
	items   []wire.Response
	missing []int
	replies []byte
}

// handleGetMany answers a GetMany at once if the Handler has all values in memory. Otherwise it
// starts a goroutine for the missing ones.
func (s *serverSession) handleGetMany(in *wire.RequestFrame) bool {
	m := &s.manyBuffers
	var err error
	if m.keys, err = wire.AppendParsedKeys(m.keys[:0], in.Value, borrow(in.Value), maxManyInline); err != nil {
		return s.start(in, in.ToRequest(s.receivedAt, s.internGroup(in.Group), string(in.Key)))
	}
	r := in.ToRequest(s.receivedAt, s.internGroup(in.Group), "")
	s.lookUpMany(&r)
	defer clear(m.items) // so that their values can be freed
	if len(m.missing) > 0 || wire.ValuesLength(m.items) >= wire.MinLargeValue {
		return s.startRest(in, r)
	}
	replies := wire.AppendReplies(m.replies[:0], m.items, in.Peer)
	if m.replies = replies; len(replies) >= wire.MinLargeValue {
		m.replies = nil // still in use, until it is sent
	}
	open := s.replyValue(in.ID, in.Peer, &wire.Response{}, replies)
	s.out.flushAbove(flushManyBytes)
	return open
}

// lookUpMany gives r the keys in manyBuffers, and has the Handler fill in the items that it can.
func (s *serverSession) lookUpMany(r *wire.Request) {
	m := &s.manyBuffers
	r.Keys = m.keys
	m.items = slices.Grow(m.items[:0], len(m.keys))[:len(m.keys)]
	m.missing = s.server.Many.ServeManyCached(*r, m.items, m.missing[:0])
}

// startRest starts a goroutine that gets the missing keys of a GetMany from the Handler.
func (s *serverSession) startRest(in *wire.RequestFrame, r wire.Request) bool {
	ctx, refused := s.admit(in, r, len(in.Value))
	if refused != nil {
		return s.reply(in.ID, in.Peer, refused)
	}
	rest := partialMany{slices.Clone(s.manyBuffers.items), slices.Clone(s.manyBuffers.missing)}
	r.Keys = rest.missingKeys(copyKeys(s.manyBuffers.keys, len(in.Value)))
	id := in.ID
	s.spawn(ctx, id, len(in.Value), func() { s.answerRest(ctx, id, r, rest) })
	return true
}

// partialMany is a GetMany for which some items are known.
type partialMany struct {
	items   []wire.Response
	missing []int // indices of the other items
}

// missingKeys returns those of keys whose items are missing. It overwrites keys.
func (m partialMany) missingKeys(keys []string) []string {
	for i, at := range m.missing {
		keys[i] = keys[at]
	}
	return keys[:len(m.missing)]
}

// answerRest gets the missing items from the Handler, and replies to the whole GetMany.
func (s *serverSession) answerRest(ctx context.Context, id uint64, r wire.Request, rest partialMany) {
	if runtime.Gosched(); deadline.Err(ctx) != nil { // see answer
		s.unregister(ctx, id)
		return
	}
	resp, expected := s.get(ctx, r, wire.ValuesLength(rest.items))
	defer expected.Release()
	if resp.Code == wire.OK {
		resp = rest.with(resp.Items)
	}
	s.finish(ctx, id, r.Peer, &resp)
}

// with returns the whole reply. items are those that were missing.
func (m partialMany) with(items []wire.Response) wire.Response {
	if len(items) != len(m.missing) {
		return wire.Response{Code: wire.Internal, Text: "internal error"}
	}
	for i, at := range m.missing {
		m.items[at] = items[i]
	}
	return wire.Response{Items: m.items}
}

// copyKeys copies keys into a single new string. Their total length is at most length.
func copyKeys(keys []string, length int) []string {
	all, copied := make([]byte, 0, length), make([]string, len(keys))
	for _, key := range keys {
		all = append(all, key...)
	}
	text, at := string(all), 0
	for i, key := range keys {
		copied[i] = text[at : at+len(key)]
		at += len(key)
	}
	return copied
}
