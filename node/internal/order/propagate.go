package order

import (
	"bytes"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

// PropagationTimeout bounds the time to send a write to the other members. The writer's deadline
// does not apply, because stopping early would leave some members with the old value.
const PropagationTimeout = 2 * time.Minute

// propagateWithin runs stepPropagate. For a local caller's write, it returns as soon as ctx ends,
// and the propagation continues in the background.
func (j *job) propagateWithin(ctx context.Context) (message.Item, error) {
	item := j.item
	if j.remote { // wait for the final result, which is stored for duplicate requests
		return j.propagate(item)
	}
	own := item
	own.Data = bytes.Clone(item.Data) // the caller may reuse its data once its call returns
	done := make(chan message.Result, 1)
	run := func() {
		sent, err := j.propagate(own)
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

// propagate sends a locally applied write to the members that need it, and ends the job. It then
// waits for the leases of the excluded members that may have an older value.
func (j *job) propagate(item message.Item) (message.Item, error) {
	defer j.end()
	cfg, running := &j.sequencer.cfg, j.running
	ctx, cancel := context.WithTimeout(cfg.Context, PropagationTimeout)
	defer cancel()
	err := cfg.Propagate(ctx, running.ID(), j.propagationOf(&item))
	if !cfg.Near.AwaitReplaced(ctx, &j.Write) {
		err = message.Merge(err, &message.UnreachableError{Err: ctx.Err()})
	}
	j.end()
	if err == nil && !running.AwaitComplete(ctx, j.Hash) {
		err = message.NoQuorum(cfg.Store.Authority.Err())
	}
	return item, err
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
