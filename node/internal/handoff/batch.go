package handoff

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// held is an entry as it was read from the store.
type held struct {
	key   string
	entry lru.Entry
	read  time.Time // when entry.TTL was what is left of its life
}

func (h *held) size() int { return len(h.key) + len(h.entry.Value) }

// offer is an entry on its way to other members.
type offer struct {
	held
	checked   time.Time // when isCurrent was set; zero before that
	isCurrent bool      // the entry is still in the store, and has missed no write
	isLoose   bool      // see Loose; it is always current
	result    sendResult
}

// batch has entries of one group that are sent together, with one request for each receiver. So a
// handoff takes a round trip for each batch, and not for each entry.
type batch struct {
	offers  []offer
	bytes   int    // at least the size of a request with all of them
	routes  routes // of the next call of sendRoutes
	waiting []sent // memory for deliver
}

const (
	// maxBatchBytes bounds a batch with more than one entry. Members accept a request of this size
	// whatever their limit for values is.
	maxBatchBytes = 256 << 10

	// entryBytes is more than an entry takes in a request besides its key and its value.
	entryBytes = 64 + expiry.MaxLifeBytes
)

// batches are reused, because a handoff of a full member would otherwise double its heap.
var batches = sync.Pool{New: func() any { return new(batch) }}

func newBatch() *batch { return batches.Get().(*batch) }

// release ends the use of a batch.
func (b *batch) release() {
	clear(b.offers) // their values would keep the store's memory from being freed
	clear(b.waiting[:cap(b.waiting)])
	b.offers, b.bytes = b.offers[:0], 0
	b.routes.clear()
	batches.Put(b)
}

func (b *batch) hasRoomFor(h *held, most int) bool {
	return len(b.offers) == 0 || b.bytes+h.size()+entryBytes <= most
}

// add returns the new offer, which is valid until the next call.
func (b *batch) add(h held) *offer {
	b.offers = append(b.offers, offer{held: h})
	b.bytes += h.size() + entryBytes
	return &b.offers[len(b.offers)-1]
}

// inBatches groups a sequence of entries into batches of at most so many bytes. The caller releases
// each batch.
func inBatches(entries iter.Seq[held], most int) iter.Seq[*batch] {
	return func(yield func(*batch) bool) {
		b := newBatch()
		for h := range entries {
			if !b.hasRoomFor(&h, most) {
				if !yield(b) {
					return
				}
				b = newBatch()
			}
			b.add(h)
		}
		if len(b.offers) == 0 {
			b.release()
			return
		}
		yield(b)
	}
}

// checkValidFor is for how long a check is reused. An older one would more often be refused.
const checkValidFor = time.Second

// check sets isCurrent, unless that was done lately. now may be a little in the past.
func (rb *Rebalancer) check(o *offer, now time.Time) {
	if now.Sub(o.checked) > checkValidFor {
		o.isCurrent = o.isLoose || rb.Store.MayHandOff(o.key, o.entry.Version)
		o.checked = now
	}
}

// routes says which offers go to which members.
type routes []route

type route struct {
	to      *peers.Peer
	offers  []*offer
	results []sendResult // by the index of offers; set by sendRoutes
}

func (rs *routes) add(to *peers.Peer, o *offer) {
	for i := range *rs {
		if r := &(*rs)[i]; r.to == to {
			r.offers = append(r.offers, o)
			return
		}
	}
	*rs = slices.Grow(*rs, 1)[:len(*rs)+1]
	r := &(*rs)[len(*rs)-1]
	r.to, r.offers = to, append(r.offers[:0], o)
}

// clear removes all routes, and keeps their memory for add.
func (rs *routes) clear() {
	for i := range *rs {
		(*rs)[i].to = nil
	}
	*rs = (*rs)[:0]
}

// sendRoutes sends all members their offers at the same time, in the view with a tag, and returns
// the result of each.
func (rb *Rebalancer) sendRoutes(ctx context.Context, tag uint64, rs routes) iter.Seq2[sent, sendResult] {
	task.Each(len(rs), func(i int) { rb.Clocks.KnowClock(ctx, rs[i].to, rb.Store.Name) })
	now := time.Now()
	for _, r := range rs {
		for _, o := range r.offers {
			rb.check(o, now)
		}
	}
	task.Each(len(rs), func(i int) {
		r := &rs[i]
		to := receiver{r.to, tag}
		r.results = rb.sendMany(ctx, to, r.offers)
		rb.resendUnproven(ctx, to, r.offers, r.results)
	})
	return func(yield func(sent, sendResult) bool) {
		for _, r := range rs {
			for i, o := range r.offers {
				if !yield(sent{o, r.to}, r.results[i]) {
					return
				}
			}
		}
	}
}

// resendUnproven checks the offers whose result is unproven again, resends them at once, and
// updates their results. After order.MaxSends attempts, they are postponed.
func (rb *Rebalancer) resendUnproven(ctx context.Context, p receiver, offers []*offer, results []sendResult) {
	for sends := 1; sends < order.MaxSends; sends++ {
		if !slices.Contains(results, unproven) || !rb.Clocks.ReadClock(ctx, p.Peer, rb.Store.Name) {
			break
		}
		var indices []int
		var again []*offer // copies, because the goroutines of other routes read the offers
		now := time.Now()
		for i, result := range results {
			if result == unproven {
				o := &offer{held: offers[i].held, isLoose: offers[i].isLoose}
				rb.check(o, now)
				indices = append(indices, i)
				again = append(again, o)
			}
		}
		for n, result := range rb.sendMany(ctx, p, again) {
			results[indices[n]] = result
		}
	}
	for i := range results {
		results[i] = min(results[i], postponed)
	}
}

// sent is an offer to one member.
type sent struct {
	*offer
	to *peers.Peer
}

// The pause before a batch is sent again doubles from firstPause to longestPause.
const (
	firstPause   = 2 * time.Millisecond
	longestPause = 250 * time.Millisecond
)

// deliver sends each entry of a batch to its receivers, until they have answered, and sets its
// result to the worst of theirs. It returns false if ctx ends first, or the placement is no longer
// that of v.
func (rb *Rebalancer) deliver(ctx context.Context, b *batch, v *peers.View, receiversOf func(hash uint64) []*peers.Peer) bool {
	waiting := b.waiting[:0]
	for i := range b.offers {
		o := &b.offers[i]
		for _, p := range receiversOf(rb.Store.Space.Hash(o.key)) {
			waiting = append(waiting, sent{o, p})
		}
	}
	for pause := firstPause; len(waiting) > 0; pause = min(2*pause, longestPause) {
		now := rb.Store.Members.View()
		if !now.HasSamePlacement(v) || (pause > firstPause && !task.Sleep(ctx, pause/2)) {
			break
		}
		b.routes.clear()
		for _, s := range waiting {
			b.routes.add(s.to, s.offer)
		}
		waiting = waiting[:0]
		for s, result := range rb.sendRoutes(ctx, now.Tag, b.routes) {
			switch result {
			case postponed:
				waiting = append(waiting, s)
				continue
			case declined:
				rb.declined.Add(1)
			default:
			}
			s.result = max(s.result, result)
		}
	}
	for _, s := range waiting {
		s.result = postponed
	}
	b.waiting = waiting
	return len(waiting) == 0
}

func (m *Manager) logDeclined(rb *Rebalancer) {
	if n := rb.declined.Swap(0); n > 0 {
		m.cfg.Logger.Warn().Str("group", rb.Store.Name).Int64("entries", n).
			Msg("failed to hand off entries: their new owners or replicas rejected them; check that all members have the same key, value and memory limits")
	}
}
