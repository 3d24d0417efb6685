package handoff

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// transfer moves the entries of a group for one placement, hottest first.
type transfer struct {
	manager    *Manager
	rebalancer *Rebalancer
	view       *peers.View

	ctx           context.Context
	rate          *rate.Limiter
	limit         *adaptiveLimit // nil unless the node shuts down
	keepsLeftover bool           // entries that no member takes stay, for a snapshot

	stale   []entryID   // what fresh has left for leftStale
	stopped atomic.Bool // the placement has changed, or ctx has ended

	mu   sync.Mutex // guards following
	sent []entryID  // the entries that were sent, but are still in the store although they have moved
	left []entryID  // those of them that no member has taken
}

// entryID identifies an entry with its version. It takes only 8 bytes, because a transfer may
// remember millions. Among a million entries, two have the same ID once in 30 million times.
type entryID uint64

func (rb *Rebalancer) idOf(key string, version uint64) entryID {
	return entryID(rb.Store.Space.Hash(key) ^ version)
}

func (t *transfer) noteSeen(entries int) {
	t.manager.progress.update(func(p *progress) { p.Seen += int64(entries) })
}

// entries are batches to be sent, each with its transfer.
type entries = iter.Seq2[*transfer, *batch]

// leftStale returns the entries for the second pass.
func (t *transfer) leftStale() entries {
	if len(t.stale) == 0 {
		return func(func(*transfer, *batch) bool) {}
	}
	slices.Sort(t.stale)
	return t.picked(func(h held) bool {
		_, found := slices.BinarySearch(t.stale, t.rebalancer.idOf(h.key, h.entry.Version))
		return found
	})
}

// sendAll hands over batches at their rate, as many at once as there are workers.
func sendAll(ctx context.Context, workers int, all entries) {
	var sending errgroup.Group
	sending.SetLimit(workers)
	for t, b := range all {
		waitFor(ctx, t.rate, b.cost())
		sending.Go(func() error {
			t.send(ctx, b)
			return nil
		})
	}
	_ = sending.Wait() // no call fails
}

// count adds the results of a batch to the progress.
func (m *Manager) count(rb *Rebalancer, b *batch) {
	var given, refused, bytes int64
	for i := range b.offers {
		o := &b.offers[i]
		if o.result == taken {
			given++
			bytes += int64(o.size())
		} else if _, lives := rb.lifeOf(&o.held); lives && o.result != needless {
			refused++
		}
	}
	m.progress.update(func(p *progress) {
		p.Given += given
		p.Bytes += bytes
		p.Refused += refused
	})
}

// isCurrent reports whether the transfer goes on. It does across views with the same placement.
func (t *transfer) isCurrent() bool {
	if t.ctx.Err() != nil || !t.rebalancer.Store.Members.View().HasSamePlacement(t.view) {
		t.stopped.Store(true)
	}
	return !t.stopped.Load()
}

func (t *transfer) hasMoved(hash uint64) bool { return !t.view.Holds(hash) }

// fresh returns the entries for the first pass.
func (t *transfer) fresh() entries {
	if !t.concernsAnyKey() {
		t.noteSeen(t.rebalancer.Store.Raw.Stats().Owned.Entries)
		return func(func(*transfer, *batch) bool) {}
	}
	return t.picked(func(h held) bool {
		sends := !h.entry.Absent && len(t.view.Receivers(t.rebalancer.Store.Space.Hash(h.key))) > 0
		if life, _ := t.rebalancer.lifeOf(&h); sends && life.IsStale() {
			t.stale = append(t.stale, t.rebalancer.idOf(h.key, h.entry.Version))
			return false
		}
		if !sends {
			t.noteSeen(1)
		}
		return sends
	})
}

// concernsAnyKey reports whether the node has an entry to send. Often it has none, as when another
// member leaves, and a scan is much faster than a pass in the order of use.
func (t *transfer) concernsAnyKey() bool {
	rb := t.rebalancer
	for key := range rb.Store.Raw.Scan() {
		if len(t.view.Receivers(rb.Store.Space.Hash(key))) == 0 {
			continue
		}
		if e, ok := rb.Store.Raw.Peek(key); ok && e.Kind == lru.Owned {
			return true
		}
	}
	return false
}

// loadsPatience is how long transfers wait for the running loads of keys that have moved.
const (
	loadsPatience = time.Second
	loadsPoll     = 5 * time.Millisecond
)

// awaitLoads lets the loads of keys that have moved end, so that their values are handed off too,
// or their callers get stale values. Those that take longer will store nothing. A leaving node
// spends at most half of its time on that.
func (m *Manager) awaitLoads(ctx context.Context, transfers []*transfer) {
	began := time.Now()
	for _, t := range transfers {
		patience, state := t.patience(), t.rebalancer.Store.KeyState
		if d := m.departure.Load(); d != nil {
			patience = min(patience, d.end.Sub(began)/2)
		}
		for state.Loads.HasCaching(t.hasMoved) && t.isCurrent() && time.Since(began) < patience {
			task.Sleep(ctx, loadsPoll)
		}
		if t.isCurrent() {
			state.DetachLoads(t.hasMoved)
		}
	}
}

// patience returns how long to wait for loads. If entries were kept for their callers, that is
// until these have fallen back to them. No batch may be on its way.
func (t *transfer) patience() time.Duration {
	if len(t.sent) == len(t.left) {
		return loadsPatience
	}
	times := t.rebalancer.Store.Expiry.Times()
	return loadsPatience + cmp.Or(times.SoftTimeout, times.LoadTimeout/2)
}

// late returns the entries of moved keys that were stored during the earlier passes.
func (t *transfer) late() entries {
	rb := t.rebalancer
	slices.Sort(t.sent)
	sent := slices.Clone(t.sent)
	return t.batched(func(yield func(held) bool) {
		for key, version := range rb.Store.Raw.Scan() {
			hash := rb.Store.Space.Hash(key)
			if _, isSent := slices.BinarySearch(sent, rb.idOf(key, version)); isSent || !t.hasMoved(hash) {
				continue
			}
			e, ok := rb.Store.Raw.Peek(key)
			sends := ok && e.Kind == lru.Owned && !e.Absent && len(t.view.Receivers(hash)) > 0
			if sends && (!t.isCurrent() || !yield(held{strings.Clone(key), e, time.Now()})) {
				return
			}
		}
	})
}

// picked returns the owned entries for which pick returns true, hottest first.
func (t *transfer) picked(pick func(held) bool) entries {
	return t.batched(func(yield func(held) bool) {
		for key, e := range t.rebalancer.Store.Raw.All() {
			h := held{key, e, time.Now()}
			if !t.isCurrent() || (e.Kind == lru.Owned && pick(h) && !yield(h)) {
				return
			}
		}
	})
}

func (t *transfer) batched(all iter.Seq[held]) entries {
	return func(yield func(*transfer, *batch) bool) {
		for b := range inBatches(all, t.rate.Burst()) {
			if t.stopped.Load() {
				b.release()
				return
			}
			t.noteSeen(len(b.offers))
			if !yield(t, b) {
				return
			}
		}
	}
}

// send hands over a batch, drops the entries that have moved, and releases the batch.
func (t *transfer) send(ctx context.Context, b *batch) {
	defer b.release()
	rb := t.rebalancer
	if t.limit != nil {
		isFull := b.bytes >= t.rate.Burst()/2
		t.limit.enter()
		defer func(began time.Time) { t.limit.leave(time.Since(began), isFull) }(time.Now())
	}
	if !rb.deliver(ctx, b, t.view, t.view.Receivers) {
		t.stopped.Store(true)
	}
	t.manager.count(rb, b)
	for i := range b.offers {
		o := &b.offers[i]
		hash, id := rb.Store.Space.Hash(o.key), rb.idOf(o.key, o.entry.Version)
		isLeft := t.keepsLeftover && o.result == declined
		switch {
		case o.result == postponed || !t.hasMoved(hash):
		case isLeft || rb.Store.KeyState.Loads.Has(hash, o.key): // its callers may need a stale value
			t.keep(id, isLeft)
		default:
			t.drop(hash, o.key, o.entry.Version)
		}
	}
}

func (t *transfer) keep(id entryID, isLeft bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sent = append(t.sent, id)
	if isLeft {
		t.left = append(t.left, id)
	}
}

// drop drops an entry of a key that has moved, unless the key may have come back.
func (t *transfer) drop(hash uint64, key string, version uint64) {
	t.rebalancer.Store.KeyState.DropIf(hash, key, func(e lru.Entry) bool {
		return !nearcache.IsCopy(&e) && e.Version == version && !t.rebalancer.Store.Members.View().Holds(hash)
	})
}

// finish drops the remaining entries of keys that have moved, because writes will no longer reach
// them. It returns false if the transfer has stopped.
func (t *transfer) finish() bool {
	rb := t.rebalancer
	slices.Sort(t.left)
	keepsAll := t.keepsLeftover && t.view.Ring.Len() == 0
	for key, version := range rb.Store.Raw.Scan() {
		if keepsAll || !t.isCurrent() {
			break
		}
		hash := rb.Store.Space.Hash(key)
		_, isLeft := slices.BinarySearch(t.left, rb.idOf(key, version))
		if !isLeft && t.hasMoved(hash) && rb.distributions.Load() == 0 {
			t.drop(hash, key, version)
		}
	}
	if !t.isCurrent() {
		return false
	}
	rb.completed = t.view.PlacementID()
	return true
}
