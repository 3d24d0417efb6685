package tenure

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
)

// GroupConfig holds the settings and dependencies of a Group.
type GroupConfig struct {
	Name         string
	JournalBytes int
	Replicas     int
	HasOrigin    bool
	Store        Store
	Cache        *lru.Cache // the journal counts towards its budget

	// OnMember is called when a peer reports having the group, before that peer is confirmed.
	OnMember func(name string)

	// Members is given each peer's replica count before this member orders a write.
	Members *peers.Group

	// Yield drops the values loaded since version parted, when this member was cut off from the
	// others (0 if they have never met): see sides.go. It is nil for most groups.
	Yield func(parted uint64)
}

// Store gives access to a group's entries on this member. Its methods are called concurrently.
type Store interface {
	// IsEmpty reports whether the member holds nothing, and is loading nothing.
	IsEmpty() bool

	// Learn applies writes that the member may have missed, and journals the new ones.
	Learn(ctx context.Context, writes []Write)

	// Drop drops all loaded values, and written values with versions up to the argument lost. It
	// spares versions below the argument kept, and keys for which the callback written is false.
	Drop(kept, lost uint64, written func(key string) bool)

	// DropBetween is Drop for the values with versions from the argument from to below until.
	DropBetween(from, until uint64)

	// DropStandIns drops the values that were loaded in place of an owner which has not heard so.
	DropStandIns(owner ID)

	// DetachFlights closes all running loads and fetches to new callers. Their results are not
	// stored.
	DetachFlights()

	// Refill sends another member all entries that it should hold. It does not block.
	Refill(member string)
}

// Group is the tenure of a member in one cache group. Its methods may be called concurrently.
type Group struct {
	cfg     GroupConfig
	node    *Node
	hash    uint64 // of the name
	journal *journal.Journal

	round   uint64       // its keys await it; 0 before Open and after Resign; Node.mu guards it
	running atomic.Int64 // writes that have begun, and not ended

	opened, resigned atomic.Bool

	shared    atomic.Bool // a peer has reported having the group
	passedFor time.Time   // see Node.markLackingLocked; Node.mu guards it
	vouchedAt time.Time   // see Node.noteVouchingLocked; Node.mu guards it

	view          atomic.Pointer[peers.View] // see NoteView
	beforeAbsence atomic.Pointer[peers.View] // the view field when the last absence began
}

// NewGroup returns a group that orders no write until Open is called.
func (n *Node) NewGroup(cfg GroupConfig) *Group {
	born := n.now()
	away := func() journal.Absences {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.state.missed.Absences(born, n.now())
	}
	return &Group{
		cfg: cfg, node: n, hash: hashOf(cfg.Name), vouchedAt: born, passedFor: born,
		journal: journal.New(cfg.JournalBytes, born, away),
	}
}

func hashOf(group string) uint64 { return xxhash.Sum64String(group) }

// Open begins to take over the group's keys. The member must already answer requests for them.
func (g *Group) Open() {
	g.node.groups.Store(g.hash, g)
	g.node.update(func(s *state, now time.Time) {
		g.round = s.addGroup(now)
		s.sides.canYield = s.sides.canYield || g.cfg.Yield != nil
	})
	// Set opened in a second event, so that its readers also see the round in Node.settled.
	g.node.change(func(*state, time.Time) { g.opened.Store(true) })
}

// Opened returns when NewGroup created the group.
func (g *Group) Opened() time.Time { return g.journal.Born() }

// Resign rejects further writes, and waits until the group's running writes finish or ctx ends.
// Call it before reporting the group as closed, because the next owners may then begin at once.
func (g *Group) Resign(ctx context.Context) {
	g.resigned.Store(true)
	g.node.update(func(*state, time.Time) { g.round = 0 })
	g.node.await(ctx, func(*state) bool { return g.running.Load() == 0 })
}

// Close discards the journal, whose writes then count as lost. The Store no longer learns of missed
// writes, so it must not serve any more entries.
func (g *Group) Close() {
	if highest, last := g.journal.Close(); highest != 0 {
		g.lose(highest, last)
	}
	// Delete last, so that readJournals finds the loss in the group or in Node.closed.
	g.node.groups.CompareAndDelete(g.hash, g)
}

// lose records that the closed group's journal has lost writes, up to the version highest.
func (g *Group) lose(highest uint64, last time.Time) {
	g.node.closed.Add(g.hash, g.cfg.Name, highest, last)
}

// ClosedJournals returns the age of each closed group's last journaled write, by group name. The
// empty name covers the groups whose names are no longer remembered.
func (n *Node) ClosedJournals() map[string]time.Duration { return n.closed.Ages(n.now()) }

// NoteView must be called with the group's first view, and after each change of its ring.
func (g *Group) NoteView(v *peers.View) {
	g.node.CheckPause(time.Now()) // so beforeAbsence gets the view from before the pause
	g.view.Store(v)
}

// wasStray reports whether the member did not hold a key when its last absence began.
func (g *Group) wasStray(key string) bool {
	v := g.beforeAbsence.Load()
	return v == nil || !v.Holds(hashring.Hash(g.cfg.Name, key), g.cfg.Replicas)
}

// Record adds w, which the member has already applied, to the group's journal.
func (g *Group) Record(w Write) { g.recordAt(w, g.node.now()) }

func (g *Group) recordAt(w Write, now time.Time) {
	grown, ok := g.journal.Add(w, now)
	g.reserve(grown)
	if !ok {
		g.lose(w.Version, now)
	}
}

// ResizeJournal changes GroupConfig.JournalBytes. The oldest writes that do not fit are forgotten.
func (g *Group) ResizeJournal(bytes int) { g.reserve(g.journal.Resize(bytes)) }

// reserve charges journal growth to the cache. It may evict, so the journal must be unlocked.
func (g *Group) reserve(grown int) {
	if grown != 0 {
		g.cfg.Cache.Reserve(int64(grown))
	}
}

// Recent calls the function each for every write journaled in the last within, with its age. The
// keys must not be modified. If the journal has discarded writes, lost is true and lostAgo is the
// age of the newest of them.
func (g *Group) Recent(within time.Duration, each func(key []byte, version uint64, prefix bool, ago time.Duration)) (lostAgo time.Duration, lost bool) {
	now := g.node.now()
	lostAt, lost := g.journal.Each(now.Add(-within), func(key []byte, version uint64, prefix bool, at time.Time) {
		each(key, version, prefix, now.Sub(at))
	})
	return now.Sub(lostAt), lost
}

// Missed records that w was sent to member id, and may not have arrived.
func (g *Group) Missed(id ID, w Write) {
	now := g.node.now()
	g.recordAt(w, now) // again, as id may have fetched the journal since the write began
	g.node.update(func(s *state, _ time.Time) { s.missed.Misses.Note(id, now) })
}

// Spread applies writes that no peer has been sent, and prompts all peers to fetch the journal.
func (g *Group) Spread(ctx context.Context, writes []Write) {
	began := g.node.now()
	g.cfg.Store.Learn(ctx, writes)
	g.node.update(func(s *state, _ time.Time) {
		for id := range s.roster.Peers {
			s.missed.Misses.Note(id, began)
		}
	})
}

// MayLend reports whether the member may now lend, and order writes of, the keys with hash. serial
// identifies the View in which it owns them; the result is false if that View is outdated.
func (g *Group) MayLend(serial, hash uint64) bool {
	n := g.node
	if g.opened.Load() && !g.resigned.Load() && n.settled.Load() == serial {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.roster.View.Serial == serial && g.round != 0 && n.state.mayOrder(g.round, hash)
}

// IsSettled reports whether the member has taken over all its keys in the View numbered serial.
func (g *Group) IsSettled(serial uint64) bool {
	return g.opened.Load() && g.node.settled.Load() == serial
}

// Unaware returns the names of the peers that may not know yet that this member has the group. They
// may still act as holders of this member's keys.
func (g *Group) Unaware() (names []string) {
	n := g.node
	if g.opened.Load() && n.settled.Load() != 0 {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, p := range n.state.roster.Peers {
		if p.InView() && (!g.opened.Load() || n.state.ownership.MayBeUnaware(id, g.round)) {
			names = append(names, p.Name)
		}
	}
	return names
}

// AwaitTakeover waits until no responsive peer still acts as the owner of the keys with hash, which
// this member holds in the View numbered serial. It returns after one term at most, or when ctx
// ends.
func (g *Group) AwaitTakeover(ctx context.Context, serial, hash uint64) {
	n := g.node
	if g.opened.Load() && n.settled.Load() >= serial {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.Term())
	defer cancel()
	n.await(ctx, func(s *state) bool {
		return s.roster.View.Serial >= serial && g.opened.Load() && s.mayLoad(g.round, hash)
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.loadUnconfirmed(g.round, hash, n.now())
}
