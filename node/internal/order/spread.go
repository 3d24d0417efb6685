package order

import (
	"bytes"
	"context"
	"errors"
	"time"
)

// TellTimeout bounds the time to tell the other members of a write. It does not depend on the
// writer: if that gives up, some members would be left with the old value.
const TellTimeout = 2 * time.Minute

var errNewer = errors.New("a member knows a newer version of the key")

// spreadWithin is spread for a caller that returns when ctx ends. spread goes on then.
func (g *Group) spreadWithin(ctx context.Context, j *job, item Item) (Item, error) {
	switch {
	case !g.cfg.MustTell(j.Hash):
		j.end()
		return item, nil
	case j.remote: // the answer is kept for a request that repeats this one
		return g.spread(ctx, j, item)
	}
	type outcome struct {
		version uint64
		err     error
	}
	own, spread := item, make(chan outcome, 1)
	own.Data = bytes.Clone(item.Data) // the caller may reuse them after its return
	run := func() {
		told, err := g.spread(ctx, j, own)
		spread <- outcome{told.Version, err}
	}
	if !g.cfg.Tasks.Go(run) {
		run()
	}
	select {
	case out := <-spread:
		item.Version = out.version
		return item, out.err
	case <-ctx.Done():
		return item, &UnreachableError{Err: ctx.Err()}
	}
}

// spread tells the other members of a write that was applied here. The writer may have given up
// once writer has ended, or the job has expired.
//
// If a clock is ahead, a member may have loaded the key with a higher version than the write's.
// Others may have fetched that value since, and taken it for newer. Then spread raises the version
// of the item, and tells all again. It does not if the key was written since, because that write
// does the same.
func (g *Group) spread(writer context.Context, j *job, item Item) (Item, error) {
	defer j.end()
	ctx, cancel := context.WithTimeout(g.cfg.Context, TellTimeout)
	defer cancel()
	for {
		newest, err := g.cfg.Tell(ctx, g.request(j, &item))
		if newest <= item.Version || Op(j.change.Op) == Touch { // a Touch must not bring an old value back
			return item, err
		}
		raised, written := g.raise(ctx, writer, j, item)
		switch {
		case written:
			return item, err
		case raised.Version == 0:
			return item, Merge(err, &UnreachableError{Err: errNewer})
		}
		item = raised
	}
}

// raise applies an item again, with a new version, unless its key was written since. If the writer
// may have given up, the higher version may be that of a later write. Then raise applies nothing,
// and the result has no version.
func (g *Group) raise(ctx, writer context.Context, j *job, item Item) (raised Item, written bool) {
	again := newJob(j.Hash, j.Key, j.change)
	again.OutOfTurn, again.Writer = true, j.Writer
	defer g.cfg.Store.KeyState.End(&again.Write.Write)
	for raised = item; ; {
		raised.Version = 0
		state := g.cfg.Store.KeyState.State(j.Hash, j.Key)
		if !state.IsAfter(item.Version) {
			return Item{}, true
		}
		again.DependOn(state)
		if err := g.apply(ctx, again, &raised, !isOver(writer) && !j.HasExpired()); !errors.Is(err, errChanged) {
			return raised, false
		}
	}
}
