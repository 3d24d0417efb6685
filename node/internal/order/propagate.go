package order

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

// PropagationTimeout bounds the time to send a write to the other members. The writer's deadline
// does not apply, because stopping early would leave some members with the old value.
const PropagationTimeout = 2 * time.Minute

var errNewer = errors.New("cannot confirm the write: another member has a newer version of the key")

// propagateWithin runs stepPropagate. For a local caller's write, it returns as soon as ctx ends,
// and the propagation continues in the background.
func (j *job) propagateWithin(ctx context.Context) (message.Item, error) {
	item := j.item
	if j.remote { // wait for the final result, which is stored for duplicate requests
		return j.propagate(ctx, item)
	}
	own := item
	own.Data = bytes.Clone(item.Data) // the caller may reuse its data once its call returns
	done := make(chan message.Result, 1)
	run := func() {
		sent, err := j.propagate(ctx, own)
		done <- message.Result{Item: sent, Err: err}
	}
	if !j.sequencer.cfg.Tasks.Go(run) {
		run()
	}
	select {
	case result := <-done:
		item.Version = result.Version
		return item, result.Err
	case <-ctx.Done():
		return item, &message.UnreachableError{Err: ctx.Err()}
	}
}

// propagate sends a locally applied write to the members that need it, and ends the job. writer is
// the caller's context. Its cancellation does not stop the sending, and only affects j.raise.
func (j *job) propagate(writer context.Context, item message.Item) (message.Item, error) {
	defer j.end()
	ctx, cancel := context.WithTimeout(j.sequencer.cfg.Context, PropagationTimeout)
	defer cancel()
	item, err := j.sendToOthers(ctx, writer, item)
	if !j.sequencer.cfg.Near.AwaitReplaced(ctx, &j.Write) {
		err = message.Merge(err, &message.UnreachableError{Err: ctx.Err()})
	}
	if err != nil {
		return item, err
	}
	return item, j.running.AwaitQuorum(ctx)
}

// sendToOthers propagates the write, and returns the item with its final version.
//
// A member whose clock is ahead may have loaded the old value with a higher version than the
// write's, and others may have fetched that value. If a reply reports such a version, the item is
// stored and sent again with a higher version. This is skipped if the key has been written again,
// because the later write makes the same check.
func (j *job) sendToOthers(ctx, writer context.Context, item message.Item) (message.Item, error) {
	for {
		newest, err := j.sequencer.cfg.Propagate(ctx, j.propagationOf(&item))
		if newest <= item.Version || j.change.Op == message.Touch { // a Touch must not bring an old value back
			return item, err
		}
		raised, written := j.raise(ctx, writer, item)
		switch {
		case written:
			return item, err
		case raised == 0:
			return item, message.Merge(err, &message.UnreachableError{Err: errNewer})
		}
		item.Version = raised
	}
}

func (j *job) propagationOf(item *message.Item) message.Propagation {
	if j.change.Op.Removes() {
		return message.Propagation{Action: message.RemoveKey, Key: j.Key, Entry: message.Entry{Version: item.Version}}
	}
	return message.Propagation{Action: message.StoreKey, Key: j.Key, Entry: entryOf(item)}
}

func entryOf(item *message.Item) message.Entry {
	sent := expiry.Sent{TTL: item.TTL, Flags: item.Flags, Touched: item.Touched}
	return message.Entry{Data: item.Data, Version: item.Version, Sent: sent}
}

// raise stores item again under a new version, which it returns. If the key has been written since,
// it stores nothing and returns written = true. If the writer may have given up, the higher version
// that a peer reported may belong to a later write, so raise stores nothing and returns 0.
func (j *job) raise(ctx, writer context.Context, item message.Item) (version uint64, written bool) {
	cfg := &j.sequencer.cfg
	again := &job{item: item}
	again.init(j.sequencer, j.Hash, j.Key, &j.change)
	again.item.Version = 0
	again.OutOfTurn = true
	again.Writer = j.Writer
	defer cfg.Store.KeyState.Writes.End(&again.Write.Write)
	for {
		state := cfg.Store.KeyState.State(j.Hash, j.Key)
		if !state.IsAfter(item.Version) {
			return 0, true
		}
		again.DependOn(state)
		if isOver(writer) || j.HasExpired() {
			again.Action = keystate.Check
		} else if again.prepare() != nil {
			return 0, false
		}
		progress := cfg.Near.Await(ctx, &again.Write)
		if progress == keystate.Changed {
			continue
		}
		if progress == keystate.Done && again.Action != keystate.Check {
			again.record()
		}
		return again.item.Version, false
	}
}
