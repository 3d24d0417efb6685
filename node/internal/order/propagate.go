package order

import (
	"bytes"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

// PropagationTimeout bounds the time to send a write to the other members. The writer's deadline
// does not apply, because stopping early would leave some members with the old value.
const PropagationTimeout = 2 * time.Minute

// propagate runs stepPropagate, and ends the job. It then waits for the leases of the excluded
// members that may have an older value. For a local caller's write, it returns as soon as ctx ends,
// and the propagation continues in the background.
func (j *job) propagate(ctx context.Context) error {
	cfg, running := &j.sequencer.cfg, j.running
	if j.remote { // wait for the final result, which is stored for duplicate requests
		ctx = context.Background()
	}
	within, cancel := context.WithTimeout(cfg.Context, PropagationTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, cancel)
	defer stop()
	err := j.send(within, running.ID(), &j.item)
	if err != nil && ctx.Err() != nil {
		j.sendInBackground()
	}
	j.end()
	if err == nil && !running.AwaitComplete(within, j.Hash) {
		err = message.NoQuorum(cfg.Store.Authority.Err())
	}
	if err != nil && ctx.Err() != nil {
		return &message.UnreachableError{Err: ctx.Err()}
	}
	return err
}

// send sends a locally applied write to the members that need it.
func (j *job) send(ctx context.Context, id uint64, item *message.Item) error {
	cfg := &j.sequencer.cfg
	err := cfg.Propagate(ctx, id, j.propagationOf(item))
	if !cfg.Near.AwaitReplaced(ctx, &j.Write) {
		err = message.Merge(err, &message.UnreachableError{Err: ctx.Err()})
	}
	return err
}

// sendInBackground repeats send for a caller that has given up. It takes over j.running.
func (j *job) sendInBackground() {
	cfg, running, item := &j.sequencer.cfg, j.running, j.item
	item.Data = bytes.Clone(item.Data) // the caller may reuse its data once its call returns
	repeat := func() {
		defer running.End()
		ctx, cancel := context.WithTimeout(cfg.Context, PropagationTimeout)
		defer cancel()
		_ = j.send(ctx, running.ID(), &item) // no caller waits for the outcome
	}
	if cfg.Tasks.Go(repeat) {
		j.running = authority.Running{}
	}
}

func (j *job) propagationOf(item *message.Item) message.Propagation {
	m := message.Propagation{Action: message.StoreKey, Key: j.Key, Entry: entryOf(item)}
	if j.change.Op.Removes() {
		m.Action, m.Entry = message.RemoveKey, message.Entry{Version: item.Version}
	}
	m.Checked = j.appliedAt
	return m
}

func entryOf(item *message.Item) message.Entry {
	sent := expiry.Sent{TTL: item.TTL, Flags: item.Flags, Touched: item.Touched}
	return message.Entry{Data: item.Data, Version: item.Version, Sent: sent}
}
