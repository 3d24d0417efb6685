package session

import (
	"context"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// DoAll sends small requests with one write, and waits for all replies. It leaves out those that it
// cannot send at once: see wire.Call.
func (c *Client) DoAll(ctx context.Context, all []wire.Call) {
	s := c.current.Load()
	if s == nil || !s.usable() || isDone(ctx) {
		return
	}
	calls, ids := make([]*call, len(all)), make([]uint64, len(all))
	for i := range all {
		calls[i], ids[i] = s.queue(ctx, &all[i].Request)
	}
	s.out.flush()
	s.startReader()
	for i := len(all) - 1; i >= 0; i-- { // replies mostly come in order, so only the last one is waited for
		if one := &all[i]; calls[i] != nil {
			one.Sent, one.Err = true, s.await(ctx, calls[i], ids[i], &one.Request, &one.Response)
		}
	}
}

// queue queues a request for the next write. It returns nil if that would have to wait. A caller
// that waited for a slot while it holds others could block all other callers.
func (s *session) queue(ctx context.Context, r *wire.Request) (*call, uint64) {
	timeout, deadline := endpoint.TimeLeft(ctx, r)
	length := wire.BodyLength(r)
	if timeout < 0 || !isSmall(r, length) || !s.mayCarry(r) {
		return nil, 0
	}
	c := s.calls.tryAcquire()
	if c == nil {
		return nil, 0
	}
	id := s.begin(c, r, deadline)
	if s.out.lockWithRoom(ctx) != nil {
		s.abandon(c, id)
		return nil, 0
	}
	s.appendLocked(id, r, timeout, length)
	s.out.mu.Unlock()
	return c, id
}

// Post sends a small request, and returns without its reply. It returns false if it cannot do that
// at once. Otherwise receive is called once, by another goroutine.
func (c *Client) Post(r *wire.Request, receive func(wire.Response, error)) bool {
	s := c.current.Load()
	timeout, deadline := endpoint.TimeLeft(c.Ctx, r)
	length := wire.BodyLength(r)
	if s == nil || !s.usable() || timeout < 0 || !isSmall(r, length) || !s.mayCarry(r) {
		return false
	}
	call := s.calls.tryAcquire()
	if call == nil {
		return false
	}
	if !s.out.lockIfRoom() {
		s.calls.release(call)
		return false
	}
	call.receive = receive
	s.appendLocked(s.begin(call, r, deadline), r, timeout, length) // under the lock, so that close finds the call
	s.out.unlockAndFlushSoon(false)
	s.posted.Store(true)
	s.startReader()
	return true
}

// isSmall reports whether a request with a body of some length goes on the first connection.
func isSmall(r *wire.Request, length int) bool {
	return length < wire.MinLargeValue && len(r.Group)+len(r.Key) <= wire.MaxFrameKey && r.Op.IsKnown()
}
