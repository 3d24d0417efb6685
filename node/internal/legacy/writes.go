package legacy

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// In earlier releases, the writer itself sends a write to all members. The first holder of the key
// issues its version. That member compares clocks to decide whether the write is late, and the
// writer makes the write again if any member knows a newer version.

// catchUpTime is how long a member takes to read what has arrived while it was paused.
const catchUpTime = 50 * time.Millisecond

// ServeUnordered answers a write without a version, which a member of an earlier release has sent.
// It takes such a write for any key.
func (g Group) ServeUnordered(ctx context.Context, r transport.Request) transport.Response {
	if r.Op == transport.Set && g.Standing.IsSealed() {
		return broadcast.Reply(0, broadcast.ErrLeft)
	}
	clock, hash := g.Store.Clock, g.Store.Hash(r.Key)
	if clock.IsLate(r.Sent) && g.Tenure.WasJustPaused() {
		task.Sleep(ctx, catchUpTime) // the cancellation of the write may have arrived too, or a newer write
	}
	// The sender of a late write may have given up, and a newer write may have been made since. If
	// the sender still waits, it learns the clock's version from the reply, and tries again.
	late := clock.IsLate(r.Sent)
	switch {
	case ctx.Err() != nil:
		return broadcast.Reply(0, ctx.Err())
	case r.Op == transport.Set && g.Standing.IsOffRing():
		return transport.Response{Code: transport.Unavailable, Text: "this member is not on the ring"}
	case late && g.Store.KeyState.MinVersion(hash, r.Key) >= r.Sent:
		return broadcast.Reply(clock.Now(), order.ErrSuperseded)
	case late: // this member may not know the newer write
		r.Version = r.Sent
	}
	version, first, err := g.Apply(ctx, &r)
	switch {
	case errors.Is(err, order.ErrSuperseded):
		version = clock.Now()
	case err != nil:
	case first:
		version, err = g.forwardUnordered(ctx, r, version)
	default:
		version = max(version, g.Store.KeyState.MinVersion(hash, r.Key))
	}
	return broadcast.Reply(version, err)
}

// forwardUnordered is Forward for a write whose version this member has issued. The writer takes
// the version in the reply for that of the write. So if a joiner knows a newer one, the write is
// made again with that.
func (g Group) forwardUnordered(ctx context.Context, r transport.Request, version uint64) (uint64, error) {
	r.Version = version
	newest, err := g.Forward(ctx, r, version, true, true)
	if newest == version || r.Op != transport.Set && r.Op != transport.Remove {
		return newest, err
	}
	r.Version = newest
	_, err = g.SendOrRemove(ctx, peers.Self, r)
	_, missed := g.Forward(ctx, r, newest, true, true)
	return newest, order.Merge(err, missed)
}

// WriteAtOld sends a write to an owner of an earlier release, as a client would. The owner then
// tells all members by itself. WriteAtOld fails like order.Group.Write.
func (g Group) WriteAtOld(ctx context.Context, owner order.Member, key string, c *transport.Change) (order.Item, error) {
	r := transport.Request{Group: g.Cache.Name, Key: key, Once: true}
	switch order.Op(c.Op) {
	case order.Set:
		r.Op, r.Value, r.TTL = transport.Set, c.Data, c.TTL
	case order.Remove:
		r.Op = transport.Remove
	default:
		update := *c
		update.ID = order.NewID()
		r.Op, r.Change = transport.Update, &update
	}
	resp, err := owner.Do(ctx, &r)
	switch {
	case errors.Is(err, transport.ErrNotSent):
		return order.Item{}, order.NoAnswer(owner, err)
	case err != nil:
		return order.Item{}, &order.UnreachableError{Members: []string{owner.Name}, Err: err}
	}
	return oldOutcome(owner.Name, c, &resp)
}

// oldOutcome returns what the reply of a member of an earlier release to a client's write means.
func oldOutcome(member string, c *transport.Change, resp *transport.Response) (order.Item, error) {
	switch resp.Code {
	case transport.BadRequest:
		return order.Item{}, broadcast.ErrFirstRelease(member)
	case transport.UnknownGroup, transport.Unauthorized:
		return order.Item{}, &order.Refusal{Code: order.NotOwner, Text: member + ": " + resp.Text}
	case transport.Overloaded:
		return order.Item{}, &order.Refusal{Code: order.NotNow, Text: member + ": " + resp.Text}
	case transport.Unreachable, transport.Unavailable, transport.Timeout: // it may have made the write
		return order.Item{}, &order.UnreachableError{Err: errors.New(resp.Text)}
	}
	return order.Outcome(c, resp)
}

// ServeOldUpdate answers an update that a member of an earlier release has sent to this one, as the
// owner of its key.
//
// The update is never refused as late. Its sender would take a second such refusal for success.
func (g Group) ServeOldUpdate(ctx context.Context, r *transport.Request) transport.Response {
	resp := g.Order.ServeUpdate(ctx, r, func() transport.Response {
		item, err := g.Order.OrderHere(ctx, r.Key, r.Change)
		item.Version, item.Touched = item.CAS(), 0
		return order.Reply(r.Change, item, err)
	})
	switch {
	case resp.Code == order.NotOwner || resp.Code == order.Expired:
		resp.Code = order.NotNow
	case resp.Code == transport.Unreachable && resp.Version == 0: // the outcome is not known
		resp.Code = transport.Timeout
	}
	if resp.Version == 0 { // if the sender's clock is behind, it learns that
		resp.Version = g.Store.Clock.Now()
	}
	return resp
}
