package session

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// maxInFlight limits the requests in flight on a session. Further ones wait for a free slot.
	maxInFlight = 4096

	slotBits  = 12 // of a request's id: the call's slot. The other bits count up.
	slotMask  = maxInFlight - 1
	blockSize = 64
)

// call is one request in flight on a session, and receives its reply. A call keeps its slot for the
// session's life and is reused, so a reply finds its call without a lock.
type call struct {
	slot  uint64
	uses  uint64       // counts the requests that have used this call
	limit atomic.Int64 // of the reply's value, in bytes

	// deadline is when the session ends this call, in ns since the session began. 0 means none. The
	// session does so because the caller's context need not have a timer.
	deadline atomic.Int64

	// awaited is the id of the request whose reply this call waits for, or 0. Both the session's
	// reader and a caller that gives up set it to 0. The one that succeeds owns the call from then
	// on.
	awaited atomic.Uint64

	receive func(wire.Response, error) // nil unless the request was posted

	done chan struct{} // receives a value once resp and err are set
	resp wire.Response
	err  error
}

// calls are the calls of one session.
type calls struct {
	blocks [maxInFlight / blockSize]atomic.Pointer[[blockSize]call]
	active atomic.Int64 // in flight
	rounds *Rounds      // counts them too

	// parked is a free call that is not in free, so that a single caller needs no lock. Taking it
	// does not count in use. So mayPark is set only if use is regular already, and no caller can
	// be waiting for a slot.
	parked  atomic.Pointer[call]
	mayPark atomic.Bool

	mu      sync.Mutex // guards the fields below
	free    []*call
	made    uint64       // slots created so far
	waiting []chan *call // callers that wait for a slot, in order
	use     usage
	retired error // if not nil, no further call is handed out
}

// usage says how a session was used.
type usage struct {
	requests uint64
	regular  bool // at least one of them was not Rare
}

// acquire takes a free call. If there is none, it waits for one until ctx ends or the deadline
// passes. A zero deadline means none.
func (cs *calls) acquire(ctx context.Context, deadline time.Time, rare bool) (*call, error) {
	if c := cs.unpark(); c != nil {
		return c, nil
	}
	cs.mu.Lock()
	if err := cs.retired; err != nil {
		cs.mu.Unlock()
		return nil, err
	}
	if c := cs.takeLocked(rare); c != nil {
		cs.mu.Unlock()
		return c, nil
	}
	slot := make(chan *call, 1)
	cs.waiting = append(cs.waiting, slot)
	cs.mu.Unlock()
	return cs.awaitSlot(ctx, deadline, slot)
}

// tryAcquire is acquire for a caller that does not wait. It returns nil if there is no free call.
func (cs *calls) tryAcquire() *call {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.retired != nil {
		return nil
	}
	return cs.takeLocked(false)
}

// takeLocked counts a request, and returns a free call. It returns nil if all are in use.
func (cs *calls) takeLocked(rare bool) *call {
	cs.use = usage{cs.use.requests + 1, cs.use.regular || !rare}
	if may := cs.use.regular && cs.made < maxInFlight; may != cs.mayPark.Load() {
		cs.mayPark.Store(may)
	}
	if c := cs.unpark(); c != nil {
		return c
	}
	return cs.freeLocked()
}

// unpark takes the parked call. It returns nil if there is none.
func (cs *calls) unpark() *call {
	if cs.parked.Load() == nil { // cheaper than a Swap
		return nil
	}
	return cs.parked.Swap(nil)
}

func (cs *calls) awaitSlot(ctx context.Context, deadline time.Time, slot chan *call) (*call, error) {
	ctx, stop := endpoint.WithDeadline(ctx, deadline)
	defer stop()
	select {
	case c := <-slot:
		return c, nil
	case <-ctx.Done():
		cs.abandonSlot(slot)
		return nil, context.Cause(ctx)
	}
}

// usage returns how the session was used so far, and whether a caller holds a call now. If none
// does, no call is parked, so the next request changes use.
func (cs *calls) usage() (use usage, busy bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c := cs.unpark(); c != nil {
		cs.releaseLocked(c)
	}
	return cs.use, uint64(len(cs.free)) < cs.made
}

// retire makes acquire fail from now on, unless it was called since usage returned use. It reports
// whether it has done so. end must end the session's ctx, so that a caller that is refused tries
// another session.
func (cs *calls) retire(use usage, end context.CancelCauseFunc) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.use != use {
		return false
	}
	cs.retired = errGoneAway
	end(cs.retired)
	return true
}

// abandonSlot stops waiting for a call. If one was handed over in the meantime, it goes to the next
// caller.
func (cs *calls) abandonSlot(slot chan *call) {
	cs.mu.Lock()
	i := slices.Index(cs.waiting, slot)
	if i >= 0 {
		cs.waiting = slices.Delete(cs.waiting, i, i+1)
	}
	cs.mu.Unlock()
	if i < 0 {
		cs.release(<-slot)
	}
}

// freeLocked returns the free call that was used last, or a new one. It returns nil if all are in
// use.
func (cs *calls) freeLocked() *call {
	if n := len(cs.free); n > 0 {
		c := cs.free[n-1]
		cs.free = cs.free[:n-1]
		return c
	}
	if cs.made == maxInFlight {
		return nil
	}
	slot := cs.made
	cs.made++
	block := &cs.blocks[slot/blockSize]
	if block.Load() == nil {
		block.Store(new([blockSize]call))
	}
	c := &block.Load()[slot%blockSize]
	c.slot, c.done = slot, make(chan struct{}, 1)
	return c
}

// release hands a call to the next caller that waits, or marks it as free.
func (cs *calls) release(c *call) {
	c.resp, c.err = wire.Response{}, nil
	if cs.mayPark.Load() && cs.parked.Load() == nil && cs.parked.CompareAndSwap(nil, c) {
		if cs.mayPark.Load() {
			return
		}
		if c = cs.unpark(); c == nil { // a caller may have begun to wait just before it was parked
			return
		}
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.releaseLocked(c)
}

func (cs *calls) releaseLocked(c *call) {
	if len(cs.waiting) > 0 {
		cs.waiting[0] <- c
		cs.waiting = slices.Delete(cs.waiting, 0, 1)
		return
	}
	cs.free = append(cs.free, c)
}

// begin makes c wait for the reply to r, and returns the id for the request.
func (cs *calls) begin(c *call, r *wire.Request) uint64 {
	c.uses++
	limit := wire.ReplyLimit(*r)
	if r.Op == wire.GetMany {
		limit = wire.MaxReplies(*r)
	}
	c.limit.Store(int64(limit))
	id := c.uses<<slotBits | c.slot
	cs.active.Add(1)
	cs.rounds.calls.Add(1)
	c.awaited.Store(id)
	return id
}

// claim returns the call that waits for the reply to request id, and ends its waiting. It returns
// nil if no call waits for that reply any more.
func (cs *calls) claim(id uint64) *call {
	slot := id & slotMask
	block := cs.blocks[slot/blockSize].Load()
	if block == nil || id == 0 {
		return nil
	}
	c := &block[slot%blockSize]
	if !c.awaited.CompareAndSwap(id, 0) {
		return nil
	}
	cs.active.Add(-1)
	cs.rounds.calls.Add(-1)
	return c
}

// finish ends a call that was claimed.
func (cs *calls) finish(c *call, resp wire.Response, err error) {
	if err == nil && int64(len(resp.Value)) > c.limit.Load() {
		resp, err = wire.Response{}, fmt.Errorf("transport: failed to read the value: %w", wire.ErrTooLong)
	}
	if receive := c.receive; receive != nil {
		c.receive = nil
		cs.release(c)
		receive(resp, err)
		return
	}
	c.resp, c.err = resp, err
	c.done <- struct{}{}
}

// limit returns the longest value that request id accepts, in bytes, and whether a call still waits
// for the reply.
func (cs *calls) limit(id uint64) (int, bool) {
	block := cs.blocks[id&slotMask/blockSize].Load()
	if block == nil || id == 0 {
		return 0, false
	}
	c := &block[id&slotMask%blockSize]
	return int(c.limit.Load()), c.awaited.Load() == id
}

// expired returns the ids of the requests whose deadlines have passed.
func (cs *calls) expired(now int64) []uint64 {
	var ids []uint64
	for i := range cs.blocks {
		block := cs.blocks[i].Load()
		if block == nil {
			break
		}
		for j := range block {
			c := &block[j]
			if id := c.awaited.Load(); id != 0 && c.deadline.Load() > 0 && c.deadline.Load() < now {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// fail ends all calls in flight with err.
func (cs *calls) fail(err error) {
	for i := range cs.blocks {
		block := cs.blocks[i].Load()
		if block == nil {
			return
		}
		for j := range block {
			if c := cs.claim(block[j].awaited.Load()); c != nil {
				cs.finish(c, wire.Response{}, err)
			}
		}
	}
}
