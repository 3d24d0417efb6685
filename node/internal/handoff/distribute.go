package handoff

import (
	"context"
	"iter"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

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

// Distribute sends each entry of a source to all other holders of its key, and drops it if this
// node is none of them. This node must be restoring: see authority.Claim.HoldAnyKey. Distribute
// returns false if ctx ends, or the node loses its identity or stops, before the source ends.
func (m *Manager) Distribute(ctx context.Context, rb *Rebalancer, source Source) bool {
	bytes := max(m.heldBytes(), float64(source.Bytes+source.Entries*entryCost))
	d := &distribution{manager: m, rebalancer: rb, id: m.cfg.Authority.ID(), rate: newRate(rateFor(bytes, shareTime))}
	d.sending.SetLimit(servingWorkers)
	rb.distributions.Add(1)
	m.progress.resume(Progress{Entries: source.Len})
	defer m.progress.end()
	most := int(min(rb.Store.Raw.MaxBytes()/storeShare, int64(d.rate.Burst())))
	b := newBatch()
	for key := range source.Keys {
		m.progress.update(func(p *progress) { p.Seen++ })
		e, ok := rb.Store.Raw.Peek(key)
		if ok && e.Kind == lru.Owned && !e.Absent && len(d.receivers(rb.Store.Members.View(), rb.Store.Space.Hash(key))) > 0 {
			h := held{key, e, time.Now()}
			rb.check(b.add(h), h.read) // now, because it could be evicted during a wait
		}
		if b.bytes >= most {
			d.send(ctx, b)
			b = newBatch()
		}
		if d.hasFailed.Load() || ctx.Err() != nil {
			break
		}
	}
	d.send(ctx, b)
	_ = d.sending.Wait() // no call fails
	rb.distributions.Add(-1)
	d.sweep(ctx)
	return !d.hasFailed.Load() && ctx.Err() == nil
}

// distribution is a call of Distribute.
type distribution struct {
	manager    *Manager
	rebalancer *Rebalancer
	id         uint64 // this node's identity
	rate       *rate.Limiter
	sending    errgroup.Group
	hasFailed  atomic.Bool
}

func (d *distribution) receivers(v *peers.View, hash uint64) []*peers.Peer {
	return peers.WithoutSelf(v.Holders(hash))
}

// send has a worker send and release a batch, and then waits for the rate.
func (d *distribution) send(ctx context.Context, b *batch) {
	cost := b.cost()
	d.sending.Go(func() error {
		defer b.release()
		d.deliver(ctx, b)
		return nil
	})
	waitFor(ctx, d.rate, cost)
}

// deliver sends a batch again after each change of the placement, until it has arrived.
func (d *distribution) deliver(ctx context.Context, b *batch) {
	rb := d.rebalancer
	for {
		v, ok := d.awaitOpen(ctx)
		if !ok {
			return
		}
		for i := range b.offers {
			b.offers[i].result = taken
		}
		if !rb.deliver(ctx, b, v, func(hash uint64) []*peers.Peer { return d.receivers(v, hash) }) {
			continue
		}
		d.manager.count(rb, b)
		if v.Ring.Len() == 0 {
			return
		}
		t := transfer{rebalancer: rb}
		for i := range b.offers {
			o := &b.offers[i]
			t.drop(rb.Store.Space.Hash(o.key), o.key, o.entry.Version)
		}
		return
	}
}

func (d *distribution) awaitOpen(ctx context.Context) (*peers.View, bool) {
	for ctx.Err() == nil {
		open, ok := d.manager.cfg.Authority.AwaitOpen(ctx)
		if !ok || open.ID != d.id || d.manager.cfg.Authority.IsStopped() {
			break
		}
		if v := d.rebalancer.Store.Members.View(); v.IsOpen {
			return v, true
		}
	}
	d.hasFailed.Store(true)
	return nil, false
}

// sweep drops the entries that are left of keys which this node does not hold, because their writes
// will no longer reach it. It first lets a running transfer send those that it needs.
func (d *distribution) sweep(ctx context.Context) {
	rb := d.rebalancer
	t := transfer{rebalancer: rb}
	isSettled := func(*peers.View) bool { return !rb.Store.Members.View().HasEarlierPlacements() }
	if d.manager.IsLeaving() || rb.distributions.Load() > 0 {
		return // Leave hands off or saves them
	}
	d.manager.cfg.Authority.AwaitView(ctx, isSettled)
	for key, version := range rb.Store.Raw.Scan() {
		t.drop(rb.Store.Space.Hash(key), key, version)
	}
}
