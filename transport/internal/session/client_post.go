package session

import (
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Post sends a small request, and returns without its reply. It returns false if it cannot do that
// at once. Otherwise receive is called once, by another goroutine.
func (c *Client) Post(r *wire.Request, receive func(wire.Response, error)) bool {
	s := c.current.Load()
	timeout, deadline := endpoint.TimeLeft(c.Ctx, r)
	length := wire.BodyLength(r)
	isSmall := length < wire.MinLargeValue && len(r.Group)+len(r.Key) <= wire.MaxFrameKey && r.Op.IsKnown()
	if s == nil || !s.usable() || timeout < 0 || !isSmall || !s.mayCarry(r) {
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
