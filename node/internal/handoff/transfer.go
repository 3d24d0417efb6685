package handoff

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// transfer hands over the entries of a group, hottest first. Call run, and then runStale.
type transfer struct {
	manager *Manager
	group   *Group
	change  peers.RingDiff
	refills map[string]bool // if not nil, the members that get all entries that they hold
	current func() bool     // whether to go on
	rate    *rate.Limiter
	workers int
	again   bool // holders may lack entries that have no hint

	departure *departure // only if the node leaves

	stale   []entryID // what run has left for runStale
	stopped bool      // current has ended the transfer before its last entry

	hasRefusals atomic.Bool // no member has taken some entry

	mu    sync.Mutex // guards following
	moved []entryID  // what other members hold now, and this node should not
}

func (t *transfer) isLeaving() bool { return t.departure != nil }

// entryID identifies an entry with its version. It takes only 8 bytes, because a transfer may
// remember millions. Among a million entries, two have the same ID once in 30 million times.
type entryID uint64

func (g *Group) idOf(key string, version uint64) entryID { return entryID(g.Space.Hash(key) ^ version) }

// run hands over the fresh entries that other members should get of the group.
func (t *transfer) run(ctx context.Context) {
	if !t.concernsAnyKey() {
		t.manager.progress.update(func(p *progress) { p.Seen += int64(t.group.Stats().Owned.Entries) })
		return
	}
	sendAll(ctx, t.workers, t.fresh())
}

// concernsAnyKey reports whether a node that stays has an entry to send or to demote. Often it has
// none, as when another member leaves, and a scan is much faster than a pass in the order of use.
func (t *transfer) concernsAnyKey() bool {
	g := t.group
	for key := range g.Scan() {
		hash := g.Space.Hash(key)
		concerns := !t.change.To.Holds(hash, g.Replicas) || len(t.receivers(hash)) > 0
		if !concerns {
			continue
		}
		if e, ok := g.Peek(key); ok && e.Kind == lru.Owned {
			return true
		}
	}
	return false
}

// runStale hands over the entries that were stale when run came to them.
func (t *transfer) runStale(ctx context.Context) { sendAll(ctx, t.workers, t.leftStale()) }

// entries are batches to be sent, each with its transfer.
type entries = iter.Seq2[*transfer, *batch]

// fresh returns the entries for run.
func (t *transfer) fresh() entries {
	return t.picked(func(h held) bool {
		sends := !h.entry.Absent && t.shouldSend(h)
		switch life, _ := t.group.lifeOf(&h); {
		case sends && life.IsStale():
			t.stale = append(t.stale, t.group.idOf(h.key, h.entry.Version))
			return false
		case sends, h.entry.Absent:
		case t.group.HasOrigin && !t.isLeaving():
			t.markMoved(&h)
		default:
			// Others should have the entry already. But if the ring changes fast, each of them may
			// think so, and an entry that all demote is lost.
		}
		if !sends {
			t.manager.progress.update(func(p *progress) { p.Seen++ })
		}
		return sends
	})
}

// leftStale returns the entries for runStale.
func (t *transfer) leftStale() entries {
	if len(t.stale) == 0 {
		return func(func(*transfer, *batch) bool) {}
	}
	slices.Sort(t.stale)
	return t.picked(func(h held) bool {
		_, found := slices.BinarySearch(t.stale, t.group.idOf(h.key, h.entry.Version))
		return found
	})
}

// picked returns the owned entries for which pick returns true, hottest first.
func (t *transfer) picked(pick func(held) bool) entries {
	each := func(yield func(held) bool) {
		for key, e := range t.group.All() {
			h := held{key, e, time.Now()}
			if !t.current() {
				t.stopped = true
				return
			}
			if e.Kind == lru.Owned && pick(h) && !yield(h) {
				return
			}
		}
	}
	return func(yield func(*transfer, *batch) bool) {
		for b := range inBatches(each) {
			if t.stopped {
				b.release()
				return
			}
			t.manager.progress.update(func(p *progress) { p.Seen += int64(len(b.offers)) })
			if !yield(t, b) {
				return
			}
		}
	}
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

// shouldSend reports whether an entry must be handed over.
func (t *transfer) shouldSend(h held) bool {
	hash, g := t.group.Space.Hash(h.key), t.group
	// The entry may have been handed over and demoted before: it lives no longer than such an entry
	// does.
	demoted := h.entry.TTL > 0 && h.entry.TTL <= g.LingersFor()
	// If From is a later view, a transfer for the completed one has handed over all entries from
	// before.
	between := g.completed.Load() != t.change.From
	if demoted && (between || !t.change.From.Holds(hash, g.Replicas)) {
		return false
	}
	return t.isLeaving() || len(t.receivers(hash)) > 0
}

// receivers returns the peers that should get the keys with hash from a node that stays.
func (t *transfer) receivers(hash uint64) []*peers.Peer {
	if t.refills != nil {
		return t.refilled(hash)
	}
	g := t.group
	receivers := t.change.NewOwners(hash, g.Replicas, g.HasOrigin)
	wasBackup := g.Tenure.Newcomers().NeedsBackup(t.change.From, hash, g.Replicas)
	if wasBackup && !t.again && !g.hints.isFull() { // it is not misplaced: those holders have it, or a hint
		return slices.DeleteFunc(receivers, func(p *peers.Peer) bool { return t.change.WasOwner(p, hash, g.Replicas) })
	}
	return receivers
}

// send hands over a batch, notes what has become of its entries, and releases it.
func (t *transfer) send(ctx context.Context, b *batch) {
	defer b.release()
	if t.isLeaving() {
		t.departure.place(ctx, t, b)
	} else {
		t.manager.deliver(ctx, t.group, b, t.receivers)
	}
	for i := range b.offers {
		if o := &b.offers[i]; t.hasMoved(o.result) {
			t.markMoved(&o.held)
		}
	}
	if t.manager.count(t.group, b) {
		t.hasRefusals.Store(true)
	}
}

// hasMoved reports whether an entry with a result must be demoted, or left out of a snapshot.
func (t *transfer) hasMoved(result sendResult) bool {
	if t.isLeaving() {
		return t.departure.saves && result == taken
	}
	return result != postponed
}

// count adds the results of a batch to the progress, and reports whether an entry was refused.
func (m *Manager) count(g *Group, b *batch) (hasRefusals bool) {
	var given, bytes, refused int64
	for i := range b.offers {
		o := &b.offers[i]
		if o.result == taken {
			given++
			bytes += int64(o.size())
		} else if _, lives := g.lifeOf(&o.held); lives && o.result != needless {
			refused++
		}
	}
	m.progress.update(func(p *progress) {
		p.Given += given
		p.Bytes += bytes
		p.Refused += refused
	})
	return refused > 0
}

// markMoved notes an entry that other members have now, unless this node is still one of its
// holders.
func (t *transfer) markMoved(h *held) {
	if !t.isLeaving() && (t.change.To.Holds(t.group.Space.Hash(h.key), t.group.Replicas) || t.group.hints.has(h.key)) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.moved = append(t.moved, t.group.idOf(h.key, h.entry.Version))
}

// demote makes the moved entries the first to be evicted here, and shortens their life. Call it
// after everything was handed over: if the ring turns back before that, nothing has changed here.
func (t *transfer) demote() {
	if len(t.moved) == 0 {
		return
	}
	slices.Sort(t.moved)
	g := t.group
	for key, version := range g.Scan() {
		if !t.current() {
			return
		}
		if _, gone := slices.BinarySearch(t.moved, g.idOf(key, version)); gone {
			g.demote(key, version)
		}
	}
}
