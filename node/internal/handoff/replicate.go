package handoff

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// replicateTimeout bounds the time to copy loaded entries to the other replicas.
	replicateTimeout = 5 * time.Second

	// replicatePause follows a request that has emptied its queue. Without it, a caller that loads
	// one key after another would cause a request for each.
	replicatePause = 2 * time.Millisecond

	// waitingPerCopy is how many large entries may wait for each one that is being sent.
	waitingPerCopy = 10

	// Entries of up to smallBytes share requests. The keys of up to maxQueuedBytes of them wait for
	// each replica.
	smallBytes     = 8 << 10
	maxQueuedBytes = 8 << 20
)

// Replicator copies the entries that loads have stored to their other replicas, in the background.
// If too many are waiting, it gives up: a copy only saves a load. It is safe for concurrent use.
type Replicator struct {
	manager    *Manager
	rebalancer *Rebalancer

	sending, begun *semaphore.Weighted // of large entries

	mu     sync.Mutex             // guards queues, and their fields
	queues map[*peers.Peer]*queue // each has a goroutine
}

// queue has the small entries that wait for the end of a request to a replica.
type queue struct {
	entries []queued
	bytes   int
}

type queued struct {
	key   string
	bytes int // in a batch
}

// NewReplicator returns a Replicator that sends at most so many large entries at a time.
func (m *Manager) NewReplicator(rb *Rebalancer, most int) *Replicator {
	return &Replicator{
		manager: m, rebalancer: rb,
		sending: semaphore.NewWeighted(int64(most)),
		begun:   semaphore.NewWeighted(int64(min(most, math.MaxInt32)) * (1 + waitingPerCopy)),
	}
}

// Stored must be called after a load has stored a key.
func (r *Replicator) Stored(hash uint64, key string) {
	rb := r.rebalancer
	v := rb.Store.Members.View()
	if v.Replicas == 1 || !v.Owns(hash) {
		return
	}
	e, ok := rb.Store.Raw.Peek(key)
	switch size := len(key) + len(e.Value); {
	case !ok || e.Kind != lru.Owned || e.Absent:
	case size > smallBytes:
		r.sendAlone(key)
	default:
		for _, p := range peers.WithoutSelf(v.Holders(hash)) {
			r.enqueue(p, queued{key, size + entryBytes})
		}
	}
}

func (r *Replicator) sendAlone(key string) {
	m := r.manager
	if !r.begun.TryAcquire(1) {
		return
	}
	m.cfg.Tasks.Go(func() {
		defer r.begun.Release(1)
		ctx, cancel := context.WithTimeout(m.cfg.Context, replicateTimeout)
		defer cancel()
		if r.sending.Acquire(ctx, 1) != nil {
			return
		}
		defer r.sending.Release(1)
		r.send(ctx, []queued{{key: key}}, func(*peers.Peer) bool { return true })
	})
}

// read returns the entry of a key if that is worth a copy. A value that is never served is loaded
// for each Get, and would be sent each time.
func (r *Replicator) read(key string) (held, bool) {
	rb := r.rebalancer
	e, ok := rb.Store.Raw.Peek(key)
	h := held{key, e, time.Now()}
	isValue := ok && e.Kind == lru.Owned && !e.Absent
	return h, isValue && !rb.Store.Expiry.LifeOf(&e).IsOnlyForPrevious() && rb.Store.MayHandOff(key, e.Version)
}

func (r *Replicator) enqueue(p *peers.Peer, e queued) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[p]
	if q == nil {
		if !r.manager.cfg.Tasks.Go(func() { r.drain(p) }) {
			return
		}
		if r.queues == nil {
			r.queues = make(map[*peers.Peer]*queue)
		}
		q = new(queue)
		r.queues[p] = q
	}
	if q.bytes < maxQueuedBytes {
		q.entries, q.bytes = append(q.entries, e), q.bytes+e.bytes
	}
}

// drain sends one request at a time to a replica, until nothing waits. So the entries that were
// stored during one request, and the pause after it, share the next.
func (r *Replicator) drain(p *peers.Peer) {
	for batch, more := r.nextBatch(p); batch != nil; batch, more = r.nextBatch(p) {
		r.sendQueued(p, batch)
		if !more {
			task.Sleep(r.manager.cfg.Context, replicatePause)
		}
	}
}

// nextBatch returns nil if the queue of a peer is empty, and removes it then.
func (r *Replicator) nextBatch(p *peers.Peer) (batch []queued, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[p]
	if len(q.entries) == 0 {
		delete(r.queues, p)
		return nil, false
	}
	count, bytes := 1, q.entries[0].bytes
	for count < len(q.entries) && bytes+q.entries[count].bytes <= maxBatchBytes {
		count, bytes = count+1, bytes+q.entries[count].bytes
	}
	batch, q.entries, q.bytes = q.entries[:count], q.entries[count:], q.bytes-bytes
	return batch, len(q.entries) > 0
}

func (r *Replicator) sendQueued(p *peers.Peer, keys []queued) {
	ctx, cancel := context.WithTimeout(r.manager.cfg.Context, replicateTimeout)
	defer cancel()
	r.send(ctx, keys, func(holder *peers.Peer) bool { return holder.ID == p.ID })
}

// send sends the entries of some keys to those of their replicas that are wanted. It leaves out the
// keys that have moved since they were queued: a transfer has those.
func (r *Replicator) send(ctx context.Context, keys []queued, isWanted func(*peers.Peer) bool) {
	rb := r.rebalancer
	v := rb.Store.Members.View()
	b := newBatch()
	defer b.release()
	for _, e := range keys {
		if h, ok := r.read(e.key); ok && v.Acts(rb.Store.Space.Hash(e.key)) {
			o := b.add(h)
			o.isCurrent, o.checked = true, h.read
		}
	}
	rb.deliver(ctx, b, v, func(hash uint64) []*peers.Peer {
		return slices.DeleteFunc(v.Holders(hash), func(p *peers.Peer) bool { return p.IsSelf() || !isWanted(p) })
	})
}
