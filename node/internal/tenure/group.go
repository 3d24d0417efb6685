package tenure

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// GroupConfig is what a Group needs of a cache group.
type GroupConfig struct {
	Name      string
	LogBytes  int
	Replicas  int
	HasOrigin bool
	Store     Store
	Cache     *lru.Cache // the log counts towards its budget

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

	// Learn applies writes that may have missed the member. It logs those that are new to it.
	Learn(ctx context.Context, writes []Write)

	// Drop drops all values that a write with a version up to lost may have replaced. It keeps
	// those with a version below kept, and those of keys for which written is false.
	Drop(kept, lost uint64, written func(key string) bool)

	// Refill has another member sent all entries that it should hold. It does not block.
	Refill(member string)
}

// Group is the tenure of a member in one cache group. Its methods may be called concurrently.
type Group struct {
	cfg  GroupConfig
	node *Node
	hash uint64 // of the name
	log  log

	round   uint64       // that its keys wait for; 0 unless it orders writes; Node.mu guards it
	running atomic.Int64 // writes that have begun, and not ended

	opened, resigned atomic.Bool

	view          atomic.Pointer[peers.View] // see NoteView
	beforeAbsence atomic.Pointer[peers.View] // view, when the last absence began
}

// NewGroup returns a group that orders no write until Open is called.
func (n *Node) NewGroup(cfg GroupConfig) *Group {
	born := n.now()
	away := func() absences {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.state.absencesAfter(born, n.now())
	}
	return &Group{
		cfg: cfg, node: n, hash: xxhash.Sum64String(cfg.Name),
		log: log{most: cfg.LogBytes, born: born, away: away},
	}
}

// Open begins to take over the group's keys. The member must already answer requests for them.
func (g *Group) Open() {
	g.node.groups.Store(g.hash, g)
	g.node.update(func(s *state, now time.Time) {
		g.round = s.addGroup(now)
		s.canYield = s.canYield || g.cfg.Yield != nil
	})
	g.node.change(func(*state, time.Time) { g.opened.Store(true) }) // only now does Node.settled count the round
}

// Opened returns when the group was made.
func (g *Group) Opened() time.Time { return g.log.born }

// Resign refuses further writes, and waits for those of the group that run, or until ctx ends. The
// next owners may begin as soon as the member says that it lacks the group.
func (g *Group) Resign(ctx context.Context) {
	g.resigned.Store(true)
	g.node.update(func(*state, time.Time) { g.round = 0 })
	g.node.await(ctx, func(*state) bool { return g.running.Load() == 0 })
}

// Close gives up the log, which then counts as lost. The store gets no more logs of others, so it
// must serve nothing any more.
func (g *Group) Close() {
	if lost := g.log.close(); lost.highest != 0 {
		g.lose(lost.highest, g.log.born.Add(lost.last))
	}
	g.node.groups.CompareAndDelete(g.hash, g) // last: an answer must find the loss in one of the two
}

// lose notes that the log of the closed group has lost writes.
func (g *Group) lose(highest uint64, last time.Time) {
	g.node.closed.add(g.hash, closedLog{g.cfg.Name, last, highest})
}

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

// Log logs a write that the member has applied.
func (g *Group) Log(w Write) { g.logAt(w, g.node.now()) }

func (g *Group) logAt(w Write, now time.Time) {
	grown, ok := g.log.add(w, now)
	g.reserve(grown)
	if !ok {
		g.lose(w.Version, now)
	}
}

// ResizeLog changes GroupConfig.LogBytes. The log forgets the oldest writes that do not fit.
func (g *Group) ResizeLog(bytes int) { g.reserve(g.log.resize(bytes)) }

// reserve may evict entries, so it runs without the lock of the log.
func (g *Group) reserve(grown int) {
	if grown != 0 {
		g.cfg.Cache.Reserve(int64(grown))
	}
}

// Recent calls each with the writes that were logged within a time, and how long ago that was. The
// keys must not be changed. If the log has forgotten writes, it returns the age of the last one.
func (g *Group) Recent(within time.Duration, each func(key []byte, version uint64, prefix bool, ago time.Duration)) (lostAgo time.Duration, lost bool) {
	now := g.node.now()
	lostAt, lost := g.log.each(now.Add(-within), func(r record, at time.Time) { each(r.key(), r.version(), r.isPrefix(), now.Sub(at)) })
	return now.Sub(lostAt), lost
}

// Missed notes that a member was sent a write, and may not have got it.
func (g *Group) Missed(id ID, w Write) {
	now := g.node.now()
	g.logAt(w, now) // again: the member may have got the log since the write began
	g.node.update(func(s *state, _ time.Time) {
		if m := s.members[id]; m != nil {
			s.miss(m, now)
		}
	})
}

// Spread applies writes that no other member has been sent, and has them all ask for the log.
func (g *Group) Spread(ctx context.Context, writes []Write) {
	began := g.node.now()
	g.cfg.Store.Learn(ctx, writes)
	g.node.update(func(s *state, _ time.Time) {
		for _, m := range s.members {
			s.miss(m, began)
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
	return n.state.view.Serial == serial && g.round != 0 && n.state.mayOrder(g.round, hash)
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
	s := n.state
	unasked := !g.opened.Load() || s.round < g.round
	for _, m := range s.members {
		if m.inView() && (unasked || s.confirmed < g.round && m.confirmation.lacks == agreement) {
			names = append(names, m.Name)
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
	n.await(ctx, func(s *state) bool { return s.view.Serial >= serial && g.opened.Load() && s.mayLoad(g.round, hash) })
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.loadUnconfirmed(g.round, hash, n.now())
}
