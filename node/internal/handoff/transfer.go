package handoff

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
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

// held is an entry as it was read from the store.
type held struct {
	key   string
	entry lru.Entry
	read  time.Time // when entry.TTL was what is left of its life
}

func (h held) size() int { return len(h.key) + len(h.entry.Value) }

func (t *transfer) isLeaving() bool { return t.departure != nil }

// entryID identifies an entry with its version. It takes only 8 bytes, because a transfer may
// remember millions. Among a million entries, two have the same ID once in 30 million times.
type entryID uint64

func (g *Group) idOf(key string, version uint64) entryID { return entryID(g.Space.Hash(key) ^ version) }

// run hands over the fresh entries that other members should get of the group.
func (t *transfer) run(ctx context.Context) { sendAll(ctx, t.workers, t.fresh()) }

// runStale hands over the entries that were stale when run came to them.
func (t *transfer) runStale(ctx context.Context) { sendAll(ctx, t.workers, t.leftStale()) }

// entries are entries to be sent, each with its transfer.
type entries = iter.Seq2[*transfer, held]

// fresh returns the entries for run.
func (t *transfer) fresh() entries {
	return t.picked(func(h held) bool {
		sends := !h.entry.Absent && t.shouldSend(h)
		switch life, _ := t.group.lifeOf(h); {
		case sends && life.IsStale():
			t.stale = append(t.stale, t.group.idOf(h.key, h.entry.Version))
			return false
		case sends, h.entry.Absent:
		case t.group.HasOrigin && !t.isLeaving():
			t.markMoved(h)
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
		return func(func(*transfer, held) bool) {}
	}
	slices.Sort(t.stale)
	return t.picked(func(h held) bool {
		_, found := slices.BinarySearch(t.stale, t.group.idOf(h.key, h.entry.Version))
		return found
	})
}

// picked returns the owned entries for which pick returns true, hottest first.
func (t *transfer) picked(pick func(held) bool) entries {
	return func(yield func(*transfer, held) bool) {
		for key, e := range t.group.All() {
			h := held{key, e, time.Now()}
			if !t.current() {
				t.stopped = true
				return
			}
			if e.Kind != lru.Owned || !pick(h) {
				continue
			}
			t.manager.progress.update(func(p *progress) { p.Seen++ })
			if !yield(t, h) {
				return
			}
		}
	}
}

// sendAll hands over entries, as many at once as there are workers.
func sendAll(ctx context.Context, workers int, all entries) {
	type job struct {
		transfer *transfer
		held     held
	}
	queue := make(chan job)
	var running sync.WaitGroup
	started := 0
	for t, h := range all {
		if started < workers {
			started++
			running.Go(func() {
				for j := range queue {
					j.transfer.send(ctx, j.held)
				}
			})
		}
		queue <- job{t, h}
	}
	close(queue)
	running.Wait()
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

// send hands over an entry, and notes what has become of it.
func (t *transfer) send(ctx context.Context, h held) {
	result := postponed
	if waitFor(ctx, t.rate, h) {
		result = t.offer(ctx, h)
	}
	if result == taken || result != postponed && !t.isLeaving() {
		t.markMoved(h)
	}
	if t.manager.count(t.group, h, result) {
		t.hasRefusals.Store(true)
	}
}

// count adds what has become of an entry to the progress, and reports whether it was refused.
func (m *Manager) count(g *Group, h held, result sendResult) (isRefused bool) {
	if result == taken {
		m.progress.update(func(p *progress) { p.Given, p.Bytes = p.Given+1, p.Bytes+int64(h.size()) })
	} else if _, lives := g.lifeOf(h); lives && result != needless {
		m.progress.update(func(p *progress) { p.Refused++ })
		return true
	}
	return false
}

// offer sends an entry to the members that should hold it.
func (t *transfer) offer(ctx context.Context, h held) sendResult {
	current := t.group.mayOffer(ctx, h)
	switch {
	case !t.isLeaving():
		return t.manager.deliverToAll(ctx, t.group, t.receivers(t.group.Space.Hash(h.key)), h, current)
	case !current:
		return postponed
	}
	return t.departure.place(ctx, t, h)
}

// deliverToAll sends an entry to some holders of its key, and returns the worst result. If that is
// postponed, some get the entry later. So do all if the entry is not known to be current.
func (m *Manager) deliverToAll(ctx context.Context, g *Group, holders []*peers.Peer, h held, current bool) (worst sendResult) {
	for _, p := range holders {
		result := postponed
		if current {
			result = g.deliver(ctx, p, h)
		}
		worst = max(worst, result)
		if result == postponed {
			m.hint(g, p, h.key)
		}
	}
	return worst
}

// declineFor is for how long after a change of the ring entries are sent again that their holders
// decline. An operator may correct a limit meanwhile.
const declineFor = 2 * time.Minute

// deliver sends an entry to a holder. It needs a further attempt only if the result is postponed.
// After declineFor, an entry that the holder declines counts as evicted there. Otherwise it would
// stay here as a stray, and be sent again for ever.
func (g *Group) deliver(ctx context.Context, p *peers.Peer, h held) sendResult {
	result := g.send(ctx, p, h)
	if result == declined {
		if time.Since(g.changed) <= declineFor {
			return postponed
		}
		g.declined.Add(1)
	}
	return result
}

func (m *Manager) logDeclined(g *Group) {
	if n := g.declined.Swap(0); n > 0 {
		m.cfg.Logger.Warn().Str("group", g.Name).Int64("entries", n).
			Msg("failed to hand off entries: their new owners or replicas rejected them; check that all members have the same key, value and memory limits")
	}
}

// sendResult is what has become of an entry that was sent to a peer. A lower one is better.
type sendResult int

const (
	taken     sendResult = iota // the peer has it now, or something newer
	needless                    // it has expired or was removed, so it was not sent
	unwanted                    // it is stale, and the peer is full or of an older release
	declined                    // the peer will not take it, for example because of its limits
	postponed                   // the peer may take it later
)

// send sends an entry to a peer.
func (g *Group) send(ctx context.Context, p *peers.Peer, h held) sendResult {
	r, result := g.handoffOf(p, h)
	if r == nil {
		return result
	}
	code, err := r.Send(ctx, p, g.Name)
	if err != nil {
		return postponed
	}
	return g.resultOf(ctx, p, h, code)
}

// handoffOf returns the request that gives an entry to a peer, or else why none is sent.
func (g *Group) handoffOf(p *peers.Peer, h held) (*message.Handoff, sendResult) {
	life, lives := g.lifeOf(h)
	if !lives || g.KeyState.Prefixes.HasInvalidated(h.key, h.entry.Version) { // a peer that joined later would not know
		return nil, needless
	}
	if !g.Tenure.MayGiveTo(tenure.ID(p.ID)) {
		return nil, postponed
	}
	entry := message.Entry{Data: h.entry.Value, Version: h.entry.Version, Sent: g.Expiry.Send(life)}
	return &message.Handoff{Key: h.key, Entry: entry}, taken
}

// resultOf acts on the code with which a peer has answered the handoff of an entry.
func (g *Group) resultOf(ctx context.Context, p *peers.Peer, h held, code transport.Code) sendResult {
	switch code {
	case transport.OK, transport.Superseded:
		return taken
	case transport.TooLarge:
		g.dropOlder(ctx, p, h)
		return declined
	case transport.NotCached:
		return unwanted
	case transport.BadRequest, transport.Unsupported:
		return declined
	default:
		return postponed
	}
}

// dropOlder makes a peer drop what it has from before a loaded value that is too large for it. It
// would serve that again if this node failed. The owner of a write has done so already.
func (g *Group) dropOlder(ctx context.Context, p *peers.Peer, h held) {
	if !hlc.IsWrite(h.entry.Version) {
		removal := message.Propagation{Action: message.RemoveKey, Key: h.key}
		removal.Version = hlc.PreviousWrite(h.entry.Version)
		removal.Offer(ctx, p, g.Name) // if it is lost, the value stays until it expires
	}
}

// lifeOf returns the present Life of an entry that may have been read long ago, and false if that
// is over.
func (g *Group) lifeOf(h held) (expiry.Life, bool) {
	return g.Expiry.LifeOf(&h.entry).Aged(time.Since(h.read))
}

// markMoved notes an entry that other members have now, unless this node is still one of its
// holders.
func (t *transfer) markMoved(h held) {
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
	for key, e := range g.All() {
		if !t.current() {
			return
		}
		if _, gone := slices.BinarySearch(t.moved, g.idOf(key, e.Version)); gone {
			g.demote(key, e.Version)
		}
	}
}
