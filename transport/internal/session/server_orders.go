package session

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Most writes between members wait for nothing, and waking a goroutine for them costs as much as
// making them. So the session's reader starts them itself: see wire.OrderHandler.

// openOrder is a member's Order that has not been answered yet. It counts as a running request.
type openOrder struct {
	parsed  *parsedOrder // valid until Reply
	session *serverSession
	id      uint64
	bytes   int           // of its memory
	handler wire.Canceler // or nil

	flushes atomic.Bool // no further frame has arrived, or the reader has gone on: Reply must flush
	ended   atomic.Bool // StartOrder may panic before or after it has caused a Reply
	listed  atomic.Bool // it may be in session.orders
}

// parsedOrder is the memory for the request of an openOrder. The openOrder itself is not reused,
// because a Handler may call Panicked after Reply.
type parsedOrder struct {
	request wire.Request
	change  wire.Change
}

var parsedOrders = sync.Pool{New: func() any { return new(parsedOrder) }}

func (p *parsedOrder) recycle() {
	*p = parsedOrder{}
	parsedOrders.Put(p)
}

// startOrder offers an Order to the Handler. If it returns false, the Order takes the usual way,
// which also refuses it if it is invalid or the session is busy.
func (s *serverSession) startOrder(in *wire.RequestFrame) bool {
	if len(in.Value) >= wire.MinLargeValue || s.ctx.Err() != nil || s.checkRoom(false) != nil {
		return false
	}
	both := append(append(make([]byte, 0, len(in.Key)+len(in.Value)), in.Key...), in.Value...)
	p := parsedOrders.Get().(*parsedOrder)
	p.request = in.ToRequest(s.receivedAt, s.internGroup(in.Group), borrow(both[:len(in.Key)]))
	p.request.Change = &p.change
	if p.request.Trace != "" || s.checkLength(p.request, len(in.Value)) != nil || p.change.Parse(both[len(in.Key):]) != nil {
		p.recycle()
		return false
	}
	o := &openOrder{parsed: p, session: s, id: in.ID, bytes: len(in.Value) + limits.RequestBytes}
	s.inFlight.Add(1)
	s.usage.Add(o.bytes)
	isLast := !s.in.Buffered()
	o.flushes.Store(isLast)
	if !s.server.StartOrder(&p.request, o) {
		p.recycle()
		s.inFlight.Add(-1)
		s.usage.Add(-o.bytes)
		return false
	}
	o.flushes.Store(true)
	ended := o.ended.Load()
	if !ended && o.handler != nil {
		o.list()
	}
	s.flushed = isLast && ended
	return true
}

// list lets the client cancel an Order. Reply sets ended before it reads listed, so one of the two
// keeps an answered Order out of the list.
func (o *openOrder) list() {
	s := o.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.listed.Store(true); !o.ended.Load() {
		s.orders[o.id] = o
	}
}

func (o *openOrder) unlist() {
	s := o.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.orders[o.id] == o {
		delete(s.orders, o.id)
	}
}

// cancelOrders cancels the open Orders of a session whose reader has ended.
func (s *serverSession) cancelOrders() {
	s.mu.Lock()
	open := slices.Collect(maps.Values(s.orders))
	s.mu.Unlock()
	for _, o := range open {
		o.handler.Cancel()
	}
}

// OnCancel implements wire.Replier.
func (o *openOrder) OnCancel(c wire.Canceler) { o.handler = c }

// Panicked implements wire.Replier.
func (o *openOrder) Panicked(cause any) { o.Reply(*o.session.server.LogPanic(cause)) }

// Reply implements wire.Replier.
func (o *openOrder) Reply(resp wire.Response) {
	if o.ended.Swap(true) {
		return
	}
	o.parsed.recycle()
	if o.listed.Load() {
		o.unlist()
	}
	s := o.session
	s.answering.Add(1) // so that the session is not idle until the reply is queued
	s.inFlight.Add(-1) // before the client can have the reply, and use its slot again
	if len(resp.Value) >= wire.MinLargeValue || resp.Items != nil || !s.out.lockIfRoom() {
		o.replySlowly(resp)
		return
	}
	s.out.queued = append(wire.AppendReplyTo(s.out.queued, o.id, &resp, true, len(resp.Value)), resp.Value...)
	if o.flushes.Load() || len(s.out.queued) >= flushBytes {
		s.out.unlockAndFlushSoon(false)
	} else {
		s.out.mu.Unlock()
	}
	o.release()
}

// replySlowly leaves a reply to a goroutine, which may wait for room.
func (o *openOrder) replySlowly(resp wire.Response) {
	s := o.session
	if !s.server.workers.Go(func() { defer o.release(); s.send(o.id, true, &resp) }) {
		o.release()
	}
}

// release stops counting an Order whose reply is queued or dropped.
func (o *openOrder) release() {
	o.session.usage.Add(-o.bytes)
	o.session.answering.Add(-1)
}
