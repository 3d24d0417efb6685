package order

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/transport"
)

// TellTimeout bounds the time to tell the other members of a write. It does not depend on the
// writer: if that gives up, some members would be left with the old value.
const TellTimeout = 2 * time.Minute

// job is a write at the member that orders it.
type job struct {
	hash   uint64
	key    string
	change *transport.Change
	remote bool      // another member has sent it
	until  time.Time // if it is not remote: it waits no longer for Cluster.Begin
	end    func()    // of Cluster.Begin

	writer, sent uint64 // the Sender and Sent of the request; else 0
}

var (
	errExpired   = &Refusal{Expired, "the request has expired"}
	errNoWrite   = &Refusal{transport.Unsupported, "no such operation"}
	errForgotten = errors.New("it is not known any more whether the write was made")
	errNewer     = errors.New("a member knows a newer version of the key")
)

// Serve answers another member's Order for a write.
func (g *Group) Serve(ctx context.Context, r *transport.Request) (resp transport.Response) {
	c, n, arrived := r.Change, g.cfg.Node, time.Now()
	defer func() { resp.Clock = n.clock.now() }()
	switch left, ok := n.clock.left(c.Expires); {
	case Op(c.Op) == AskClock:
		return transport.Response{}
	case ok:
		j := &job{hash: g.cfg.Hash(r.Key), key: r.Key, change: c, remote: true, writer: r.Sender, sent: r.Sent}
		n.orders.allow(g.cfg.Store.Cache.MaxBytes() / answerShare)
		return n.orders.once(ctx, request{c.ID, j.hash}, c.Expires, c.Repeated, func() transport.Response {
			ctx, cancel := deadline.With(ctx, arrived.Add(left))
			defer cancel()
			item, err := g.order(ctx, j)
			return Reply(c, item, err)
		})
	case c.Repeated: // an earlier process at this address may have made the write
		return unknown(errForgotten)
	}
	return Reply(c, Item{}, errExpired)
}

// ServeUpdate answers a request for an update that does not expire: that of a client, or of a
// member of an earlier release. It calls update once for each ID.
func (g *Group) ServeUpdate(ctx context.Context, r *transport.Request, update func() transport.Response) transport.Response {
	return g.cfg.Node.updates.once(ctx, request{r.Change.ID, g.cfg.Hash(r.Key)}, r.Sent, true, update)
}

// OrderHere orders a change that a member of an earlier release has sent. It fails like Write.
func (g *Group) OrderHere(ctx context.Context, key string, c *transport.Change) (Item, error) {
	return g.order(ctx, &job{hash: g.cfg.Hash(key), key: key, change: c, remote: true})
}

// order makes a write as the owner of its key. ctx ends when the writer may have given up.
func (g *Group) order(ctx context.Context, j *job) (item Item, err error) {
	op := Op(j.change.Op)
	switch {
	case !op.IsUpdate() && !op.IsPlain():
		return Item{}, errNoWrite
	case j.remote && isOver(ctx):
		return Item{}, errExpired
	}
	waiting := ctx
	if !j.remote && !g.cfg.Cluster.IsAlone() {
		var cancel context.CancelFunc
		waiting, cancel = deadline.With(ctx, j.until)
		defer cancel()
	}
	if j.end, err = g.cfg.Cluster.Begin(waiting, j.hash, op); err != nil {
		return Item{}, err
	}
	return g.applyAndSpread(ctx, j)
}

// applyAndSpread applies a write here, and then tells the other members. The key is free meanwhile:
// members tell its writes apart by their versions.
func (g *Group) applyAndSpread(ctx context.Context, j *job) (Item, error) {
	item, refused := g.applyInTurn(ctx, j)
	if item.Version == 0 {
		j.end()
		return Item{}, refused
	}
	item, err := g.spreadWithin(ctx, j, item)
	if refused != nil {
		return Item{}, refused
	}
	return item, err
}

// applyInTurn applies a write after the earlier ones of its key. If the item has no version,
// nothing was applied.
//
// A Delete of a missing key is refused, but applied as well. A load may be under way, or a replica
// may still hold what this member has evicted.
func (g *Group) applyInTurn(ctx context.Context, j *job) (Item, error) {
	if !g.queue.await(ctx, j.key) {
		return Item{}, &Refusal{NotNow, "earlier writes of the key take long"}
	}
	defer g.queue.done(j.key)
	for {
		var old Item
		var found bool
		state := g.cfg.Store.Flights.State(j.hash, j.key)
		if readsOld(j.change) {
			if old, found = g.cfg.Newest(ctx, j.hash, j.key); isOver(ctx) {
				return Item{}, errExpired // it may not have asked all who hold the key
			}
		}
		item, refused := decide(j.change, old, found)
		writes := refused == nil || !found && Op(j.change.Op) == Delete && j.change.CAS == 0
		// Copies, purges and writes of older members do not wait for their turn.
		switch same, err := g.apply(ctx, j, state, &item, writes); {
		case err != nil:
			return Item{}, err
		case same && !writes && !g.owns(j.hash):
			// The next owner serves each write as soon as it is told. It may still lack the write
			// that a refusal would reveal, so it must decide.
			return Item{}, &Refusal{NotOwner, "the key has got another owner"}
		case same:
			if found && refused == nil {
				g.cfg.Store.Cache.Get(j.key) // a change that builds on the value is a use of it
			}
			return item, refused
		}
	}
}

// owns reports whether this member owns the keys with hash by its present ring.
func (g *Group) owns(hash uint64) bool {
	owner, err := g.cfg.Cluster.Owner(hash)
	return err == nil && owner.Do == nil
}

// apply stores an item and sets its version, if the key still has a state. It reports whether the
// key has. If writes is false, it only checks that.
func (g *Group) apply(ctx context.Context, j *job, from flight.State, item *Item, writes bool) (same bool, err error) {
	if !writes {
		return g.applyRevoked(ctx, j, from, item, false)
	}
	if !g.cfg.Copies.RevokeFor(ctx, j.writer, j.sent, j.key, func() { same, err = g.applyRevoked(ctx, j, from, item, true) }) {
		return false, &Refusal{NotNow, "a member that has a copy of the key does not answer"}
	}
	return same, err
}

func (g *Group) applyRevoked(ctx context.Context, j *job, from flight.State, item *Item, writes bool) (same bool, err error) {
	if !g.holds.enter(ctx, j.key) {
		return false, &Refusal{NotNow, "a removal of many keys is under way"}
	}
	defer g.holds.leave()
	switch {
	case j.remote && isOver(ctx):
		return false, errExpired
	case g.cfg.Context.Err() != nil:
		return false, &Refusal{NotNow, "the group is closed"}
	case !writes:
		return g.cfg.Store.Flights.State(j.hash, j.key) == from, nil
	}
	return g.cfg.Store.applyIf(j.hash, from, g.request(j, item), item)
}

// request returns the write that other members get for an item.
func (g *Group) request(j *job, item *Item) *transport.Request {
	r := &transport.Request{Op: transport.Remove, Group: g.cfg.Name, Key: j.key, Version: item.Version, Peer: true}
	if !Op(j.change.Op).Removes() {
		r.Op, r.Value, r.TTL, r.Flags, r.Touched = transport.Set, item.Data, item.TTL, item.Flags, item.Touched
	}
	return r
}

// spreadWithin is spread for a caller that returns when ctx ends. spread goes on then.
func (g *Group) spreadWithin(ctx context.Context, j *job, item Item) (Item, error) {
	switch {
	case !g.cfg.MustTell(j.hash):
		j.end()
		return item, nil
	case j.remote: // the answer is kept for a request that repeats this one
		ctx.Done() // spread waits without ctx: see transport.QuickHandler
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
	if !g.cfg.Go(run) {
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

// spread tells the other members of a write that was applied here. writer is the context of order.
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
		newest, err := g.cfg.Tell(ctx, *g.request(j, &item))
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
	raised = item
	for {
		raised.Version = 0
		state := g.cfg.Store.Flights.State(j.hash, j.key)
		if !state.IsAfter(item.Version) {
			return Item{}, true
		}
		if same, err := g.apply(ctx, j, state, &raised, !isOver(writer)); same || err != nil {
			return raised, false
		}
	}
}
