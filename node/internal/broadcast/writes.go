package broadcast

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// A member that cannot order writes sends each of its own to all members. The first holder of the
// key issues its version. That member compares clocks to decide whether the write is late, and the
// writer makes the write again if any member knows a newer version.

// catchUpTime is how long a member takes to read what has arrived while it was paused.
const catchUpTime = 50 * time.Millisecond

// ServeUnordered answers a write without a version, from a member that cannot order writes. It
// takes such a write for any key.
func (a AllMembers) ServeUnordered(ctx context.Context, m message.OldWrite) message.Ack {
	w := m.Propagation
	if w.Action == message.StoreKey && a.MemberState.IsSealed() {
		return message.Ack{Err: message.ErrLeft}
	}
	clock, hash := a.Store.Clock, a.Store.Hash(w.Key)
	if clock.IsLate(m.SentAt) && a.Tenure.WasJustPaused() {
		task.Sleep(ctx, catchUpTime) // the cancellation of the write may have arrived too, or a newer write
	}
	// The sender of a late write may have given up, and a newer write may have been made since. If
	// the sender still waits, it learns the clock's version from the reply, and tries again.
	late := clock.IsLate(m.SentAt)
	switch {
	case ctx.Err() != nil:
		return message.Ack{Err: ctx.Err()}
	case w.Action == message.StoreKey && a.MemberState.IsOffRing():
		return message.Ack{Err: &message.Refusal{Code: transport.Unavailable, Text: "this member is not on the hash ring"}}
	case late && a.Store.KeyState.MinVersion(hash, w.Key) >= m.SentAt:
		return message.Ack{Version: clock.Now(), Err: message.ErrSuperseded}
	case late: // this member may not know the newer write
		w.Version = m.SentAt
	}
	a.Claim.NoteUnshared() // the sender keeps no journal
	version, first, err := a.Apply(ctx, &w)
	switch {
	case errors.Is(err, message.ErrSuperseded):
		version = clock.Now()
	case err != nil:
	case first:
		version, err = a.forwardUnordered(ctx, w, version)
	default:
		version = max(version, a.Store.KeyState.MinVersion(hash, w.Key))
	}
	return message.Ack{Version: version, Err: err}
}

// forwardUnordered is Forward for a write whose version this member has issued. The writer takes
// the version in the reply for that of the write. So if a joiner knows a newer one, the write is
// applied again with that.
func (a AllMembers) forwardUnordered(ctx context.Context, w message.Propagation, version uint64) (uint64, error) {
	w.Version = version
	newest, err := a.Forward(ctx, w, version, true, true)
	if newest == version || !w.Action.IsOfOneKey() {
		return newest, err
	}
	w.Version = newest
	_, err = a.SendOrRemove(ctx, peers.Self, w)
	_, missed := a.Forward(ctx, w, newest, true, true)
	return newest, message.Merge(err, missed)
}

// WriteAtOld sends a write to an owner that cannot order writes, as a client would. The owner then
// tells all members by itself.
func (a AllMembers) WriteAtOld(ctx context.Context, owner order.Member, key string, c message.Change) message.Result {
	r := transport.Request{Group: a.Entries.Name, Key: key, Once: true}
	switch c.Op {
	case message.Set:
		r.Op, r.Value, r.TTL = transport.Set, c.Data, c.TTL
	case message.Remove:
		r.Op = transport.Remove
	default:
		r.Op, r.Change = transport.Update, new(c.Encode(message.NewID()))
	}
	var resp transport.Response
	err := owner.Link.DoInto(ctx, &r, &resp)
	switch {
	case errors.Is(err, transport.ErrNotSent):
		err = order.NoAnswer(owner, err)
	case err != nil:
		err = &message.UnreachableError{Members: []string{owner.Name}, Err: err}
	default:
		err = oldError(owner.Name, &resp)
	}
	if err != nil {
		return message.Result{Err: err}
	}
	return message.DecodeResult(&c, &resp)
}

// oldError returns the error in the reply of an owner without orders to a client's write, if its
// code means something else there than in the reply to a message.Write.
func oldError(member string, resp *transport.Response) error {
	switch resp.Code {
	case transport.BadRequest:
		return propagation.ErrFirstRelease(member)
	case transport.UnknownGroup, transport.Unauthorized:
		return &message.Refusal{Code: message.NotOwner, Text: member + ": " + resp.Text}
	case transport.Overloaded:
		return &message.Refusal{Code: message.NotNow, Text: member + ": " + resp.Text}
	case transport.Unreachable, transport.Unavailable, transport.Timeout: // it may have applied the write
		return &message.UnreachableError{Err: errors.New(resp.Text)}
	}
	return nil
}

// ServeOldUpdate answers an update from a member that cannot order writes. This member is the owner
// of its key.
//
// The update is never refused as late. Its sender would take a second such refusal for success.
func (a AllMembers) ServeOldUpdate(ctx context.Context, m *message.Update) transport.Response {
	result := a.Order.ServeUpdate(ctx, m, func() message.Result {
		result := a.Order.OrderHere(ctx, m)
		result.Version, result.Touched = result.CAS(), 0
		return result
	})
	resp := result.Encode()
	switch {
	case resp.Code == message.NotOwner || resp.Code == message.Expired:
		resp.Code = message.NotNow
	case resp.Code == transport.Unreachable && resp.Version == 0: // the outcome is not known
		resp.Code = transport.Timeout
	}
	if resp.Version == 0 { // if the sender's clock is behind, it learns that
		resp.Version = a.Store.Clock.Now()
	}
	return resp
}
