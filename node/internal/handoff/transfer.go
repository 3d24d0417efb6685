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
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// transfer hands over the entries of a group, hottest first. Call run, and then runStale.
type transfer struct {
	manager    *Manager
	rebalancer *Rebalancer
	change     peers.RingDiff
	refills    map[string]bool // if not nil, the members that get all entries that they hold
	current    func() bool     // whether to go on
	rate       *rate.Limiter
	workers    int
	again      bool // holders may lack entries that have no hint

	departure *departure // only if the node leaves

	stale   []entryID // what run has left for runStale
	stopped bool      // current has ended the transfer before its last entry

	seen        int64        // the entries that were skipped or put into a batch
	refused     atomic.Int64 // those of a batch that no member has taken
	hasDeclined atomic.Bool  // members have answered that they will not take some entry

	mu    sync.Mutex // guards following
	moved []entryID  // what other members hold now, and this node should not
}

func (t *transfer) isLeaving() bool { return t.departure != nil }

// entryID identifies an entry with its version. It takes only 8 bytes, because a transfer may
// remember millions. Among a million entries, two have the same ID once in 30 million times.
type entryID uint64

func (rb *Rebalancer) idOf(key string, version uint64) entryID {
	return entryID(rb.Store.Space.Hash(key) ^ version)
}

// run hands over the fresh entries that other members should get of the group.
func (t *transfer) run(ctx context.Context) {
	if !t.concernsAnyKey() {
		t.noteSeen(t.rebalancer.Store.Raw.Stats().Owned.Entries)
		return
	}
	sendAll(ctx, t.workers, t.fresh())
}

func (t *transfer) noteSeen(entries int) {
	t.seen += int64(entries)
	t.manager.progress.update(func(p *progress) { p.Seen += int64(entries) })
}

// concernsAnyKey reports whether a node that stays has an entry to send or to demote. Often it has
// none, as when another member leaves, and a scan is much faster than a pass in the order of use.
func (t *transfer) concernsAnyKey() bool {
	rb := t.rebalancer
	for key := range rb.Store.Raw.Scan() {
		hash := rb.Store.Space.Hash(key)
		concerns := !t.change.To.Holds(hash, rb.Store.Replicas) || len(t.receivers(hash)) > 0
		if !concerns {
			continue
		}
		if e, ok := rb.Store.Raw.Peek(key); ok && e.Kind == lru.Owned {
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
		switch life, _ := t.rebalancer.lifeOf(&h); {
		case sends && life.IsStale():
			t.stale = append(t.stale, t.rebalancer.idOf(h.key, h.entry.Version))
			return false
		case sends, h.entry.Absent:
		case t.rebalancer.Store.HasOrigin && !t.isLeaving():
			t.markMoved(&h)
		default:
			// Others should have the entry already. But if the ring changes fast, each of them may
			// think so, and an entry that all demote is lost.
		}
		if !sends {
			t.noteSeen(1)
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
		_, found := slices.BinarySearch(t.stale, t.rebalancer.idOf(h.key, h.entry.Version))
		return found
	})
}

// picked returns the owned entries for which pick returns true, hottest first.
func (t *transfer) picked(pick func(held) bool) entries {
	each := func(yield func(held) bool) {
		for key, e := range t.rebalancer.Store.Raw.All() {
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
			t.noteSeen(len(b.offers))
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
	hash, rb := t.rebalancer.Store.Space.Hash(h.key), t.rebalancer
	// The entry may have been handed over and demoted before: it lives no longer than such an entry
	// does.
	demoted := h.entry.TTL > 0 && h.entry.TTL <= rb.Store.LingersFor()
	// If From is a later view, a transfer for the completed one has handed over all entries from
	// before.
	between := rb.completed.Load() != t.change.From
	if demoted && (between || !t.change.From.Holds(hash, rb.Store.Replicas)) {
		return false
	}
	return t.isLeaving() || len(t.receivers(hash)) > 0
}

// receivers returns the peers that should get the keys with hash from a node that stays.
func (t *transfer) receivers(hash uint64) []*peers.Peer {
	if t.refills != nil {
		return t.refilled(hash)
	}
	rb := t.rebalancer
	receivers := t.change.NewHolders(hash, rb.Store.Replicas, rb.Store.HasOrigin)
	wasBackup := rb.Store.Tenure.Newcomers().NeedsBackup(t.change.From, hash, rb.Store.Replicas)
	if wasBackup && !t.again && !rb.hints.isFull() { // it is not misplaced: those holders have it, or a hint
		return slices.DeleteFunc(receivers, func(p *peers.Peer) bool { return t.change.WasHolder(p, hash, rb.Store.Replicas) })
	}
	return receivers
}

// send hands over a batch, notes what has become of its entries, and releases it.
func (t *transfer) send(ctx context.Context, b *batch) {
	defer b.release()
	if t.isLeaving() {
		t.departure.place(ctx, t, b)
	} else {
		t.manager.deliver(ctx, t.rebalancer, b, t.change.To, t.receivers)
	}
	for i := range b.offers {
		o := &b.offers[i]
		if t.hasMoved(o.result) {
			t.markMoved(&o.held)
		}
		if o.result == declined {
			t.hasDeclined.Store(true)
		}
	}
	t.refused.Add(t.manager.count(t.rebalancer, b))
}

// hasMoved reports whether an entry with a result must be demoted, or left out of a snapshot.
func (t *transfer) hasMoved(result sendResult) bool {
	if t.isLeaving() {
		return t.departure.saves && result == taken
	}
	return result != postponed
}

// count adds the results of a batch to the progress, and returns how many entries were refused.
func (m *Manager) count(rb *Rebalancer, b *batch) (refused int64) {
	var given, bytes int64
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
	return refused
}

// markMoved notes an entry that other members have now, unless this node is still one of its
// holders.
func (t *transfer) markMoved(h *held) {
	if !t.isLeaving() && (t.change.To.Holds(t.rebalancer.Store.Space.Hash(h.key), t.rebalancer.Store.Replicas) || t.rebalancer.hints.has(h.key)) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.moved = append(t.moved, t.rebalancer.idOf(h.key, h.entry.Version))
}

// demote makes the moved entries the first to be evicted here, and shortens their life. Call it
// after everything was handed over: if the ring turns back before that, nothing has changed here.
func (t *transfer) demote() {
	if len(t.moved) == 0 {
		return
	}
	slices.Sort(t.moved)
	rb := t.rebalancer
	for key, version := range rb.Store.Raw.Scan() {
		if !t.current() {
			return
		}
		if _, gone := slices.BinarySearch(t.moved, rb.idOf(key, version)); gone {
			rb.demote(key, version)
		}
	}
}

const (
	// servingWorkers is how many batches a node hands over at once while it serves, and
	// leaveWorkers while it leaves. Few requests at once do not delay the peers' Gets.
	servingWorkers = 8
	leaveWorkers   = 16

	// A node hands over everything within shareTime while it serves, and within leaveTime when it
	// leaves, but at no less than minRate and no more than maxRate. The rates are in bytes per
	// second.
	maxRate   = 64 << 20
	minRate   = 2 << 20
	shareTime = 4 * time.Second
	leaveTime = time.Second

	// entryCost is how many bytes an entry counts in addition to its key and value.
	entryCost = 64
)

// servingRate returns the rate for a node that serves.
func (m *Manager) servingRate() *rate.Limiter { return newRate(rateFor(m.heldBytes(), shareTime)) }

// leaveShare is how many times faster than necessary a node hands over when it leaves, if maxRate
// is too slow: everything should be done in half of the time.
const leaveShare = 2

// leavingRate returns the rate for a node that leaves. If the time until ctx ends is short, it may
// be above maxRate.
func (m *Manager) leavingRate(ctx context.Context) *rate.Limiter {
	held := m.heldBytes()
	pace := rateFor(held, leaveTime)
	if end, ok := ctx.Deadline(); ok {
		left := max(time.Until(end), time.Millisecond)
		pace = max(pace, leaveShare*held/left.Seconds())
	}
	return newRate(pace)
}

// heldBytes returns how many bytes count if everything that this node owns is handed over.
func (m *Manager) heldBytes() float64 {
	var held int64
	for _, rb := range m.all() {
		s := rb.Store.Raw.Stats().Owned
		held += s.Bytes + int64(s.Entries)*entryCost
	}
	return float64(held)
}

// rateFor returns the rate in bytes per second at which some bytes take the time d, within the
// bounds. Even a few batches are not sent at once: each of them costs CPU time that Gets need.
func rateFor(bytes float64, d time.Duration) float64 {
	return min(max(bytes/d.Seconds(), minRate), maxRate)
}

func newRate(perSecond float64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(perSecond), maxBatchBytes)
}

// cost returns how many bytes a batch counts for a rate.
func (b *batch) cost() int { return b.bytes - len(b.offers)*(entryBytes-entryCost) }

// waitFor waits until the rate allows to send some bytes, or until ctx ends.
func waitFor(ctx context.Context, pace *rate.Limiter, bytes int) {
	for ; bytes > 0; bytes -= pace.Burst() {
		delay := pace.ReserveN(time.Now(), min(bytes, pace.Burst())).Delay()
		if delay > 0 && !task.Sleep(ctx, delay) {
			return
		}
	}
}

// A leaving node can count on a gigabit network, and on one slow core at each end.
const (
	drainBytesPerSecond   = 120e6
	drainEntriesPerSecond = 250e3
)

// DrainTime estimates how long Leave would take at full speed.
func (m *Manager) DrainTime() time.Duration {
	var bytes, entries float64
	for _, rb := range m.all() {
		// An entry goes to its first holder, and to the one that replaces this node.
		receivers := min(rb.Store.Replicas, 2, max(rb.Store.Members.View().Ring.Len()-1, 0))
		owned := rb.Store.Raw.Stats().Owned
		bytes += float64(receivers) * float64(owned.Bytes)
		entries += float64(receivers * owned.Entries)
	}
	seconds := max(bytes/drainBytesPerSecond, entries/drainEntriesPerSecond)
	return time.Duration(seconds * float64(time.Second))
}

// TimeFor returns how long it may take to hand over a full group, up to an hour. Small entries
// take several times as long as their size suggests.
func TimeFor(maxBytes int64) time.Duration {
	const times = 4
	seconds := times * float64(maxBytes) / maxRate
	return time.Duration(min(seconds, time.Hour.Seconds()) * float64(time.Second))
}

const (
	// firstOffers is the limit at first, and the least if time runs out.
	firstOffers = 4

	// A reply is slow if it takes more than slowOffer times as long as the fastest ones, and
	// offerSlack. Then other requests are waiting too, for the processor, the network or the peer.
	// With each reply that is not faster, the time of the fastest ones grows by the factor
	// offerFade, so that old ones are forgotten.
	slowOffer  = 3
	offerSlack = time.Millisecond
	offerFade  = 1.002
)

// adaptiveLimit limits how many batches a leaving node offers at once. The limit grows as long as
// replies stay fast, and shrinks when they become slow, so that the rest of the machine is left to
// Gets. If time runs out, it doubles with each round trip until replies become slow.
type adaptiveLimit struct {
	mu      sync.Mutex // guards following
	free    sync.Cond  // signals on mu that an offer was answered
	limit   float64
	offered int           // how many offers wait for an answer
	fastest time.Duration // how long the fastest replies took
	late    func() bool   // whether the time is running out
}

func newAdaptiveLimit(late func() bool) *adaptiveLimit {
	l := &adaptiveLimit{limit: firstOffers, late: late}
	l.free.L = &l.mu
	return l
}

// enter waits until another batch may be offered. Call leave once the offer was answered.
func (l *adaptiveLimit) enter() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.offered >= int(l.limit) {
		l.free.Wait()
	}
	l.offered++
}

// leave notes that a batch of some bytes was answered after some time.
func (l *adaptiveLimit) leave(took time.Duration, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offered--
	l.free.Broadcast()
	isFull := bytes >= maxBatchBytes/2
	if isFull { // beside a small batch, all others would seem slow
		l.noteLocked(took)
	}
	isSlow := isFull && took > slowOffer*l.fastest+offerSlack
	switch late := l.late(); {
	case late && isSlow: // more batches would only make the queue longer, in which Gets wait too
		l.limit = max(l.limit-0.5, firstOffers)
	case late:
		l.limit = min(l.limit+1, leaveWorkers)
	case isSlow:
		l.limit = max(l.limit-0.5, 1)
	case isFull:
		l.limit = min(l.limit+1/l.limit, leaveWorkers)
	}
}

func (l *adaptiveLimit) noteLocked(took time.Duration) {
	fading := time.Duration(float64(l.fastest) * offerFade)
	if l.fastest == 0 || took < fading {
		l.fastest = took
	} else {
		l.fastest = fading
	}
}
