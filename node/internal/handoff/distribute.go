package handoff

import (
	"context"
	"iter"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// turnTime is for how long a distribution keeps other handoffs waiting.
const turnTime = time.Second

// A batch of a distribution takes at most 1/storeShare of the store. Its entries stay there until
// they are delivered, and must not evict many others.
const storeShare = 256

// Source is a sequence of entries that may be larger than the store.
type Source struct {
	// Keys yields each key right after it has stored the entry. The entry may be evicted once the
	// loop body has returned.
	Keys iter.Seq[string]

	Len int64 // at most so many keys are yielded

	// The rate is that for so many entries with so many bytes. They may include other sources.
	Entries, Bytes int64
}

// Distribute sends each entry of a source to all other holders of its key, and demotes it if this
// node is none of them. It returns false if ctx ends, or Stop is called, before the source ends.
func (m *Manager) Distribute(ctx context.Context, rb *Rebalancer, source Source) bool {
	bytes := max(m.heldBytes(), float64(source.Bytes+source.Entries*entryCost))
	d := &distribution{
		manager: m, rebalancer: rb, rate: newRate(rateFor(bytes, shareTime)),
		workers:  make(chan struct{}, servingWorkers),
		progress: Progress{Entries: source.Len},
	}
	if !d.beginTurn(ctx) {
		return false
	}
	for key := range source.Keys {
		d.offer(d.turn.ctx, key)
		if d.turn.ctx.Err() == nil && time.Since(d.turn.began) < turnTime {
			continue
		}
		d.endTurn()
		if !d.beginTurn(ctx) {
			return false
		}
	}
	d.endTurn()
	return true
}

// distribution is a call of Distribute. It works in turns, during which Manager.run waits.
type distribution struct {
	manager    *Manager
	rebalancer *Rebalancer
	rate       *rate.Limiter
	workers    chan struct{} // holds an element for each batch that is being sent or filled
	sending    sync.WaitGroup
	filling    *batch
	progress   Progress // as of the end of the last turn
	turn       turn
}

// turn is a time in which a distribution may use the fields that are otherwise for run alone.
type turn struct {
	ctx   context.Context // that of run
	began time.Time
	ended chan struct{}
}

// beginTurn waits for a turn, and reports whether it has got one.
func (d *distribution) beginTurn(ctx context.Context) bool {
	m := d.manager
	granted := make(chan turn)
	grant := func(running context.Context) {
		ended := make(chan struct{})
		granted <- turn{ctx: running, began: time.Now(), ended: ended}
		<-ended
	}
	select {
	case m.asked <- grant:
		d.turn = <-granted
	case <-m.done:
		return false
	case <-ctx.Done():
		return false
	}
	if d.turn.ctx.Err() != nil {
		close(d.turn.ended)
		return false
	}
	m.progress.resume(d.progress)
	d.rebalancer.Store.KeyState.BeginHandoff()
	d.beginBatch()
	return true
}

func (d *distribution) endTurn() {
	d.send(d.turn.ctx, d.filling)
	d.sending.Wait()
	d.rebalancer.Store.KeyState.EndHandoff()
	d.manager.progress.end()
	d.progress = d.manager.Progress()
	close(d.turn.ended)
}

// offer adds the store's entry of a key to the batch, and sends that if it is full. Only then does
// it wait for the rate and for a free worker: during a wait, the entry could be evicted.
func (d *distribution) offer(ctx context.Context, key string) {
	rb := d.rebalancer
	d.manager.progress.update(func(p *progress) { p.Seen++ })
	e, ok := rb.Store.Raw.Peek(key)
	if !ok || e.Kind != lru.Owned || e.Absent || len(d.receivers(rb.Store.Space.Hash(key))) == 0 {
		return
	}
	h := held{key, e, time.Now()}
	if d.filling.hasRoomFor(&h, int(min(rb.Store.Raw.MaxBytes()/storeShare, maxBatchBytes))) {
		rb.check(ctx, d.filling.add(h), h.read)
		return
	}
	rest := newBatch()
	rb.check(ctx, rest.add(h), h.read)
	d.send(ctx, d.filling, rest)
	d.beginBatch()
}

func (d *distribution) receivers(hash uint64) []*peers.Peer {
	return peers.WithoutSelf(d.rebalancer.Store.Members.View().Holders(hash, d.rebalancer.Store.Replicas))
}

// beginBatch waits for a free worker.
func (d *distribution) beginBatch() {
	d.workers <- struct{}{}
	d.filling = newBatch()
}

// send has the worker of beginBatch send some batches, and then waits for the rate.
func (d *distribution) send(ctx context.Context, all ...*batch) {
	cost := 0
	for _, b := range all {
		cost += b.cost()
	}
	d.sending.Go(func() {
		defer func() { <-d.workers }()
		task.Each(len(all), func(i int) { d.deliver(ctx, all[i]) })
	})
	waitFor(ctx, d.rate, cost)
}

func (d *distribution) deliver(ctx context.Context, b *batch) {
	defer b.release()
	rb := d.rebalancer
	d.manager.deliver(ctx, rb, b, rb.Store.Members.View(), d.receivers)
	d.manager.count(rb, b)
	for i := range b.offers {
		if o := &b.offers[i]; o.result != postponed {
			rb.demoteIfDelivered(o.key, o.entry.Version)
		}
	}
}
