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

// GroupConfig is what a Group needs of a cache group.
type GroupConfig struct {
	Name         string
	JournalBytes int
	Replicas     int
	HasOrigin    bool
	Store        Store
	Cache        *lru.Cache // the journal counts towards its budget

	// OnMember is called if a member says that it has the group, before that member is confirmed.
	OnMember func(name string)

	// Members is told the replicas of the others, before this member orders a write.
	Members *peers.Group

	// Yield drops what the member has loaded apart from others, from a version on: see sides.go. It
	// is nil for most groups.
	Yield func(parted uint64)
}

// Store is what a member holds of a group. Its methods are called concurrently.
type Store interface {
	// IsEmpty reports whether the member holds nothing, and is loading nothing.
	IsEmpty() bool

	// Learn applies writes that may have missed the member. It records those that are new to it.
	Learn(ctx context.Context, writes []Write)

	// Drop drops all values that a write with a version up to lost may have replaced. It keeps
	// those with a version below kept, and those of keys for which written is false.
	Drop(kept, lost uint64, written func(key string) bool)

	// DetachFlights keeps further callers from joining the loads and fetches that are under way,
	// and these from storing their results.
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

	round   uint64       // that its keys wait for; 0 unless it orders writes; Node.mu guards it
	running atomic.Int64 // writes that have begun, and not ended

	opened, resigned atomic.Bool

	view          atomic.Pointer[peers.View] // see NoteView
	beforeAbsence atomic.Pointer[peers.View] // view, when the last absence began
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
		cfg: cfg, node: n, hash: xxhash.Sum64String(cfg.Name),
		journal: journal.New(cfg.JournalBytes, born, away),
	}
}

// Open begins to take over the group's keys. The member must already answer requests for them.
func (g *Group) Open() {
	g.node.groups.Store(g.hash, g)
	g.node.update(func(s *state, now time.Time) {
		g.round = s.addGroup(now)
		s.sides.canYield = s.sides.canYield || g.cfg.Yield != nil
	})
	// This is a second event, so that Node.settled includes the round before anybody sees opened.
	g.node.change(func(*state, time.Time) { g.opened.Store(true) })
}

// Opened returns when the group was made.
func (g *Group) Opened() time.Time { return g.journal.Born() }

// Resign refuses further writes, and waits for those of the group that run, or until ctx ends. The
// next owners may begin as soon as the member says that it lacks the group.
func (g *Group) Resign(ctx context.Context) {
	g.resigned.Store(true)
	g.node.update(func(*state, time.Time) { g.round = 0 })
	g.node.await(ctx, func(*state) bool { return g.running.Load() == 0 })
}

// Close gives up the journal, which then counts as lost. The store gets no more journals of others,
// so it must serve nothing any more.
func (g *Group) Close() {
	if highest, last := g.journal.Close(); highest != 0 {
		g.lose(highest, last)
	}
	g.node.groups.CompareAndDelete(g.hash, g) // last: an answer finds the loss in the group or in closed
}

// lose notes that the journal of the closed group has lost writes.
func (g *Group) lose(highest uint64, last time.Time) {
	g.node.closed.Add(g.hash, g.cfg.Name, highest, last)
}

// ClosedJournals returns for each closed group how long ago its last write was recorded. The empty
// name stands for groups whose names are forgotten.
func (n *Node) ClosedJournals() map[string]time.Duration { return n.closed.Ages(n.now()) }

// NoteView must be called with the group's first view, and after each change of its ring.
func (g *Group) NoteView(v *peers.View) {
	g.node.CheckPause(time.Now()) // first: the change may be from after a pause
	g.view.Store(v)
}

// wasStray reports whether the member did not hold a key when its last absence began.
func (g *Group) wasStray(key string) bool {
	v := g.beforeAbsence.Load()
	return v == nil || !v.Holds(hashring.Hash(g.cfg.Name, key), g.cfg.Replicas)
}

// Record adds a write that the member has applied to the journal.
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

// reserve may evict entries, so it runs without the lock of the journal.
func (g *Group) reserve(grown int) {
	if grown != 0 {
		g.cfg.Cache.Reserve(int64(grown))
	}
}

// Recent calls each with the writes that were journaled within a time, and how long ago that was.
// The keys must not be changed. If the journal has forgotten writes, it returns the age of the last
// one.
func (g *Group) Recent(within time.Duration, each func(key []byte, version uint64, prefix bool, ago time.Duration)) (lostAgo time.Duration, lost bool) {
	now := g.node.now()
	lostAt, lost := g.journal.Each(now.Add(-within), func(key []byte, version uint64, prefix bool, at time.Time) {
		each(key, version, prefix, now.Sub(at))
	})
	return now.Sub(lostAt), lost
}

// Missed notes that a member was sent a write, and may not have got it.
func (g *Group) Missed(id ID, w Write) {
	now := g.node.now()
	g.recordAt(w, now) // again: the member may have got the journal since the write began
	g.node.update(func(s *state, _ time.Time) { s.missed.Misses.Note(id, now) })
}

// Spread applies writes that no other member has been sent, and has them all ask for the journal.
func (g *Group) Spread(ctx context.Context, writes []Write) {
	began := g.node.now()
	g.cfg.Store.Learn(ctx, writes)
	g.node.update(func(s *state, _ time.Time) {
		for id := range s.roster.Peers {
			s.missed.Misses.Note(id, began)
		}
	})
}

// MayLend reports whether the member may order the writes of the keys with hash now, which it owns
// in the View with a serial.
func (g *Group) MayLend(serial, hash uint64) bool {
	n := g.node
	if g.opened.Load() && !g.resigned.Load() && n.settled.Load() == serial {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.roster.View.Serial == serial && g.round != 0 && n.state.mayOrder(g.round, hash)
}

// IsSettled reports whether the member has taken over all its keys in the View with a serial.
func (g *Group) IsSettled(serial uint64) bool {
	return g.opened.Load() && g.node.settled.Load() == serial
}

// Unaware returns the names of the members that may not know yet that this one has the group. They
// may still hold keys in its place.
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

// AwaitTakeover waits until no member that answers acts as the owner of the keys with hash any
// more, which this member holds in the View with a serial. It waits for a term at most, or until
// ctx ends.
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
