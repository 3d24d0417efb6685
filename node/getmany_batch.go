package node

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// batch asks one owner for many keys. Each key has a fetch flight, which the multiGet has begun and
// runs.
type batch struct {
	owner  *peers.Peer // if it is this member, it gets the keys in place of their owners
	tried  int         // how many owners have not answered
	view   *peers.View // that the owners are from, if some have not answered or lacked the group
	parts  int         // into how many requests it is split; 0: as few as possible
	silent atomic.Bool // the owner has not answered a request
	late   atomic.Bool // the cause was the request's deadline
	items  []batchItem
	keys   []string // of the items
}

// batchItem is one key of a batch.
type batchItem struct {
	flight *keystate.Flight // nil once it has ended
	result int              // index of the key in the multiGet
	wants  message.KeyBits  // see remoteKey
}

// take removes the item's flight, and returns it. The caller must end it or pass it on.
func (item *batchItem) take() *keystate.Flight {
	f := item.flight
	item.flight = nil
	return f
}

// batchTo returns the batch for an owner, and creates it if there is none.
func batchTo(all *[]batch, owner *peers.Peer) *batch {
	for i := range *all {
		if (*all)[i].owner == owner {
			return &(*all)[i]
		}
	}
	n := len(*all)
	*all = slices.Grow(*all, 1)[:n+1]
	(*all)[n].owner = owner
	return &(*all)[n]
}

func (b *batch) add(item batchItem) {
	b.items = append(b.items, item)
	b.keys = append(b.keys, item.flight.Key())
}

// takeFrom moves an item of another batch, with its flight, to b.
func (b *batch) takeFrom(item *batchItem) {
	b.add(*item)
	item.flight = nil
}

const (
	// minPartBytes is how long the values must be, all together, to be worth another request.
	minPartBytes = 1 << 20

	// maxParts is how many large replies package transport receives from a peer at a time. Up to
	// 64 parts were hardly faster.
	maxParts = 4
)

// partsOf returns into how many requests a batch of so many keys should be split. One goroutine
// reads a whole reply, so large values arrive sooner in several replies.
func (l *multiGet) partsOf(keys int) int {
	g := l.group
	expected, known := g.sizes.Bytes()
	if !known || g.cfg.LoadMany != nil { // the owner would call it for each request
		return 1
	}
	worthwhile := int(int64(keys) * int64(expected) / minPartBytes)
	return max(1, min(maxParts, worthwhile, l.requestsAtOnce()))
}

// requestsAtOnce returns how many requests an owner can load keys for without a queue.
func (l *multiGet) requestsAtOnce() int { return l.group.cfg.MaxLoads / l.group.loadsAtOnce() }

// splitBatches splits the batches with large values. If it returns true, clear the group's
// splitting after they have ended.
//
// One GetMany of a group is split at a time. Concurrent ones use several connections anyway, and
// more replies would only fill the owners' queues.
func (l *multiGet) splitBatches() (split bool) {
	for i := range l.batches {
		b := &l.batches[i]
		if parts := l.partsOf(len(b.items)); parts > 1 && (split || l.group.splitting.CompareAndSwap(false, true)) {
			b.parts, split = parts, true
		}
	}
	return split
}

// fetchAndLoad runs the batches, and meanwhile loads the keys that this node owns. If there are
// none, it runs the last batch itself.
func (l *multiGet) fetchAndLoad(ctx context.Context) {
	defer l.running.Wait()
	for i := range l.batches {
		b := &l.batches[i]
		if len(l.local) == 0 && i == len(l.batches)-1 {
			l.runBatch(ctx, b)
			return
		}
		l.running.Add(1)
		run := func() {
			defer l.running.Done()
			l.runBatch(ctx, b)
		}
		if !l.group.node.tasks.Go(run) {
			run() // the node is closed, so this ends at once
		}
	}
	l.load(ctx)
}

// runBatch asks the owner for all keys of a batch. If the owner does not answer, the next owners
// are asked in the same way. If the owner leaves keys out of its answer, it is asked for those
// again, and finally for each by itself.
func (l *multiGet) runBatch(ctx context.Context, b *batch) {
	defer l.abandon(b)
	g := l.group
	l.askOwner(ctx, b)
	left := b.takeLeft()
	if left == nil {
		return
	}
	defer l.abandon(left)
	switch {
	case b.late.Load() || ctx.Err() != nil:
		l.getEach(ctx, left, func(f *keystate.Fetch) {
			f.From, f.Err = keystate.FromPeerLoad, g.loadError(cmp.Or(ctx.Err(), errOwnerLate))
		})
	case b.silent.Load():
		l.askNext(ctx, left)
	case 1 < len(left.items) && len(left.items) < len(b.items):
		l.runBatch(ctx, left)
	default:
		l.getEach(ctx, left, func(f *keystate.Fetch) { g.fetch(ctx, f) })
	}
}

// askOwner sends the requests for a batch, and waits for their replies. Each has twice the timeout
// of a load, because the owner's loads may queue: see peerGetMany.load. An earlier deadline of ctx
// applies instead. The owner then answers with what it has before ctx ends.
func (l *multiGet) askOwner(ctx context.Context, b *batch) {
	keys, parts := len(b.items), max(1, b.parts)
	perRequest := min(transport.MaxKeys, (keys+parts-1)/parts)
	end, limited := ctx.Deadline()
	task.EachUpTo(l.requestsAtOnce(), (keys+perRequest-1)/perRequest, func(i int) {
		now := time.Now()
		until := now.Add(l.group.loadTimeout() + l.group.keyState.MaxTime())
		if limited && end.Before(until) {
			until = end
		}
		if b.silent.Load() || !l.ask(ctx, now, until, b, i*perRequest, min((i+1)*perRequest, keys)) {
			b.silent.Store(true)
			b.late.CompareAndSwap(false, !time.Now().Before(until))
		}
	})
	// The timer of ctx may fire after that of a request. Wait for it, because the flights are
	// restarted for other callers only if ctx has ended.
	if limited && b.late.Load() && !time.Now().Before(end) && ctx.Done() != nil {
		<-ctx.Done()
	}
}

// takeLeft moves the flights that have not ended to a new batch to the same owner. It returns nil
// if all have ended.
func (b *batch) takeLeft() (left *batch) {
	for i := range b.items {
		if b.items[i].flight != nil {
			if left == nil {
				left = &batch{owner: b.owner, tried: b.tried, view: b.view}
			}
			left.takeFrom(&b.items[i])
		}
	}
	return left
}

// askNext gets the keys of a batch from the next owners, or here: see fetch.
func (l *multiGet) askNext(ctx context.Context, b *batch) {
	var next []batch
	g, v, tried := l.group, cmp.Or(b.view, l.view), b.tried+1
	exhausted := slices.IndexFunc(b.items, func(item batchItem) bool {
		return tried >= len(holdersToAsk(v, nil, item.flight.Hash()))
	})
	hasMoved := !g.members.View().HasSamePlacement(v)
	if hasMoved || (exhausted >= 0 && g.awaitNextOwner(ctx, l.since, v, b.keys[exhausted])) {
		v, tried = g.viewForReads(ctx, l.since), 0
	}
	for i := range b.items {
		owner := peers.Self
		if holders := holdersToAsk(v, nil, b.items[i].flight.Hash()); tried < len(holders) {
			owner = holders[tried]
		}
		to := batchTo(&next, owner)
		to.tried, to.view = tried, v
		to.takeFrom(&b.items[i])
	}
	task.Each(len(next), func(i int) {
		if next[i].owner.IsSelf() {
			l.loadBatch(ctx, &next[i])
		} else {
			l.runBatch(ctx, &next[i])
		}
	})
}

// loadBatch loads the keys of a batch on this node, because their owners do not answer.
func (l *multiGet) loadBatch(ctx context.Context, b *batch) {
	defer l.abandon(b)
	g := l.group
	if g.cfg.LoadMany == nil {
		l.getEach(ctx, b, func(f *keystate.Fetch) { g.loadHere(ctx, f) })
		return
	}
	for i, r := range g.loads.LoadKeys(ctx, l.since, b.keys) {
		l.finish(ctx, &b.items[i], &keystate.Outcome{Answer: r.Answer, Err: r.Err})
		l.takeRoom(&l.results[b.items[i].result])
	}
}

// getEach gets the keys of a batch one by one. If the reply has no room for a key, its flight
// continues for other callers.
func (l *multiGet) getEach(ctx context.Context, b *batch, get func(*keystate.Fetch)) {
	task.EachUpTo(l.group.loadsAtOnce(), len(b.items), func(i int) {
		item := &b.items[i]
		if !l.room.Enter() {
			l.results[item.result].Err = errOmitted
			l.group.keyState.Fetches.Withdraw(ctx, item.take())
			return
		}
		f := l.group.keyState.Fetches.New(item.flight.Hash(), item.flight.Key(), l.since, time.Now())
		get(&f)
		l.finish(ctx, item, &f.Outcome)
		l.room.Leave(len(f.Data))
	})
}

// ask asks the owner for the items of a batch from begin to end. It returns false if another member
// should be asked.
func (l *multiGet) ask(ctx context.Context, now, until time.Time, b *batch, begin, end int) bool {
	g, items, keys := l.group, b.items[begin:end], b.keys[begin:end]
	m := message.Get{
		At: now, Waited: now.Sub(l.since), NewerThan: g.outdatedVersion(ctx, keys...),
		Nested: l.mode&keystate.IsNested != 0, Hint: keystate.HintOf(ctx),
	}
	g.leases.AddOffer(ctx, &m)
	for _, item := range items {
		m.Wants |= item.wants
	}
	borrowed := g.near.Borrow(b.owner, b.tried > 0, &m)
	route := g.routeTo(ctx, b.owner, until)
	sent := g.instant()
	var replies message.GetReplies
	m.SendMany(ctx, &route, keys, &replies)
	if replies.Status != message.StatusFound {
		return replies.Status.IsFinal() // then each key is fetched by itself
	}
	return l.finishFromReplies(items, sent, &borrowed, &replies)
}

// finishFromReplies ends the flights of the items that an owner has answered. It returns false if
// the reply is malformed.
func (l *multiGet) finishFromReplies(
	items []batchItem, sent keystate.Instant, borrowed *nearcache.Borrowing, replies *message.GetReplies,
) bool {
	g := l.group
	var few [128]keystate.Ending
	endings := few[:0]
	defer func() {
		g.keyState.Fetches.FinishAll(endings)
		for _, e := range endings {
			l.takeRoom(e.Outcome)
		}
	}()
	var reply message.GetReply
	for i := range items {
		if !replies.Next(&reply) {
			return false
		}
		f, out := items[i].flight, &l.results[items[i].result]
		*out = keystate.Outcome{} // it may hold an expired entry of the store
		if !g.accepts(f.Hash(), f.Key(), &reply) {
			continue
		}
		g.fillOutcome(f.Hash(), &reply, out)
		out.Began = loadBegan(sent, &reply)
		if items[i].take().EndsAlone(out) {
			g.near.NoteUnlent(f.Key(), out.Version)
			l.takeRoom(out)
			continue
		}
		g.takeReply(borrowed, f.Key(), &reply, out)
		endings = append(endings, keystate.Ending{Flight: f, Outcome: out})
	}
	return true
}

// finish ends the flight of an item with its outcome.
func (l *multiGet) finish(ctx context.Context, item *batchItem, out *keystate.Outcome) {
	r := &l.results[item.result]
	r.Err = l.group.keyState.Fetches.Finish(ctx, item.take(), out, &r.Answer)
}

// abandon ends the flights that are left, as after a panic.
func (l *multiGet) abandon(b *batch) {
	for i := range b.items {
		if f := b.items[i].take(); f != nil {
			l.group.keyState.Fetches.Abandon(f)
		}
	}
}

// reset empties a batch, and keeps its memory.
func (b *batch) reset() {
	clear(b.items)
	clear(b.keys)
	*b = batch{items: b.items[:0], keys: b.keys[:0]}
}
