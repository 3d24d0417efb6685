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

// ClaimConfig holds the settings and dependencies of a Claim.
type ClaimConfig struct {
	Name         string
	JournalBytes int
	Replicas     int
	HasOrigin    bool
	OriginLag    time.Duration
	Store        Store
	Cache        *lru.Cache // the journal counts towards its budget

	// OnMember is called when a peer reports having the group, before this member confirms that
	// peer or counts its confirmation.
	OnMember func(name string)

	// Members is given each peer's replica count before this member orders a write.
	Members *peers.GroupRing

	// Yield drops the values loaded since version parted, when this member was cut off from the
	// others (0 if they have never met): see sides.go. It is nil for most groups.
	Yield func(parted uint64)

	// OriginID is node.GroupConfig.OriginID. PurgeHere and PurgeAll purge the group on this member
	// and on all members: see origins.go. PurgeHere must not block.
	OriginID            string
	PurgeHere, PurgeAll func()
}

// Store gives access to a group's entries on this member. Its methods are called concurrently.
type Store interface {
	// IsEmpty reports whether the member holds nothing, and is loading nothing.
	IsEmpty() bool

	// MinVersion returns the version of the last write of a key that the member remembers.
	MinVersion(key string) uint64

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

// Claim is the tenure of a member in one cache group. Its methods may be called concurrently.
type Claim struct {
	cfg     ClaimConfig
	node    *Node
	hash    uint64 // of the name
	journal *journal.Journal

	round   uint64       // its keys await it; 0 before Open and after Resign; Node.mu guards it
	running atomic.Int64 // writes that have begun, and not ended

	opened, resigned atomic.Bool

	shared    atomic.Bool // a peer has reported having the group
	passedFor time.Time   // see Node.markLackingLocked; Node.mu guards it
	vouchedAt time.Time   // see Node.noteVouchingLocked; Node.mu guards it

	origins origins

	view          atomic.Pointer[peers.View] // see NoteView
	beforeAbsence atomic.Pointer[peers.View] // the view field when the last absence began
}

// NewClaim returns a group that orders no write until Open is called.
func (n *Node) NewClaim(cfg ClaimConfig) *Claim {
	born := n.now()
	away := func() journal.Absences {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.state.missed.Absences(born, n.now())
	}
	c := &Claim{
		cfg: cfg, node: n, hash: hashOf(cfg.Name), vouchedAt: born, passedFor: born,
		journal: journal.New(cfg.JournalBytes, born, away),
	}
	if cfg.HasOrigin {
		c.origins.own.Store(uint64(tagOf(cfg.OriginID)))
	}
	return c
}

func hashOf(group string) uint64 { return xxhash.Sum64String(group) }

// Open begins to take over the group's keys. The member must already answer requests for them.
func (c *Claim) Open() {
	c.node.groups.Store(c.hash, c)
	c.node.update(func(s *state, now time.Time) {
		c.round = s.addGroup(now)
		s.sides.canYield = s.sides.canYield || c.cfg.Yield != nil
	})
	// Set opened in a second event, so that its readers also see the round in Node.settled.
	c.node.change(func(*state, time.Time) { c.opened.Store(true) })
}

// Opened returns when NewClaim created the group.
func (c *Claim) Opened() time.Time { return c.journal.Born() }

// Resign rejects further writes, and waits until the group's running writes finish or ctx ends.
// Call it before reporting the group as closed, because the next owners may then begin at once.
func (c *Claim) Resign(ctx context.Context) {
	c.resigned.Store(true)
	c.node.update(func(*state, time.Time) { c.round = 0 })
	c.node.await(ctx, func(*state) bool { return c.running.Load() == 0 })
}

// Close discards the journal, whose writes then count as lost. The Store no longer learns of missed
// writes, so it must not serve any more entries.
func (c *Claim) Close() {
	if highest, last := c.journal.Close(); highest != 0 {
		c.lose(highest, last)
	}
	// Delete last, so that readJournals finds the loss in the group or in Node.closed.
	c.node.groups.CompareAndDelete(c.hash, c)
}

// lose records that the closed group's journal has lost writes, up to the version highest.
func (c *Claim) lose(highest uint64, last time.Time) {
	c.node.closed.Add(c.hash, c.cfg.Name, highest, last)
}

// ClosedJournals returns the age of each closed group's last journaled write, by group name. The
// empty name covers the groups whose names are no longer remembered.
func (n *Node) ClosedJournals() map[string]time.Duration { return n.closed.Ages(n.now()) }

// NoteView must be called with the group's first view, and after each change of its ring.
func (c *Claim) NoteView(v *peers.View) {
	c.node.CheckPause(time.Now()) // so beforeAbsence gets the view from before the pause
	c.view.Store(v)
}

// wasStray reports whether the member did not hold a key when its last absence began.
func (c *Claim) wasStray(key string) bool {
	v := c.beforeAbsence.Load()
	return v == nil || !v.Holds(hashring.Hash(c.cfg.Name, key), c.cfg.Replicas)
}

// Record adds w, which the member has already applied, to the group's journal.
func (c *Claim) Record(w Write) { c.recordAt(w, c.node.now()) }

// NoteUnshared must be called before a write is applied or recorded, unless it comes from a peer
// whose journal others can fetch. It matters until this member joins: see missed/orderly.go.
func (c *Claim) NoteUnshared() {
	if !c.node.hasUnshared.Load() { // a store for each write would contend for the cache line
		c.node.hasUnshared.Store(true)
	}
}

func (c *Claim) recordAt(w Write, now time.Time) {
	grown, ok := c.journal.Add(w, now)
	c.reserve(grown)
	if !ok {
		c.lose(w.Version, now)
	}
}

// ResizeJournal changes ClaimConfig.JournalBytes. The oldest writes that do not fit are forgotten.
func (c *Claim) ResizeJournal(bytes int) { c.reserve(c.journal.Resize(bytes)) }

// reserve charges journal growth to the cache. It may evict, so the journal must be unlocked.
func (c *Claim) reserve(grown int) {
	if grown != 0 {
		c.cfg.Cache.Reserve(int64(grown))
	}
}

// Recent calls the function each for every write journaled in the last within, with its age. The
// keys must not be modified. If the journal has discarded writes, lost is true and lostAgo is the
// age of the newest of them.
func (c *Claim) Recent(within time.Duration, each func(key []byte, version uint64, prefix bool, ago time.Duration)) (lostAgo time.Duration, lost bool) {
	now := c.node.now()
	lostAt, lost := c.journal.Each(now.Add(-within), func(key []byte, version uint64, prefix bool, at time.Time) {
		each(key, version, prefix, now.Sub(at))
	})
	return now.Sub(lostAt), lost
}

// Missed records that w was sent to member id, and may not have arrived.
func (c *Claim) Missed(id ID, w Write) {
	now := c.node.now()
	c.recordAt(w, now) // again, as id may have fetched the journal since the write began
	c.node.update(func(s *state, _ time.Time) { s.missed.Misses.Note(id, now) })
}

// Spread applies writes that no peer has been sent, and prompts all peers to fetch the journal.
func (c *Claim) Spread(ctx context.Context, writes []Write) {
	began := c.node.now()
	c.NoteUnshared()
	c.cfg.Store.Learn(ctx, writes)
	c.node.update(func(s *state, _ time.Time) {
		for id := range s.roster.Peers {
			s.missed.Misses.Note(id, began)
		}
	})
}

// MayLend reports whether the member may now lend, and order writes of, the keys with hash. serial
// identifies the View in which it owns them; the result is false if that View is outdated.
func (c *Claim) MayLend(serial, hash uint64) bool {
	n := c.node
	if c.opened.Load() && !c.resigned.Load() && n.settled.Load() == serial {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.roster.View.Serial == serial && c.round != 0 && n.state.mayOrder(c.round, hash)
}

// IsSettled reports whether the member has taken over all its keys in the View numbered serial.
func (c *Claim) IsSettled(serial uint64) bool {
	return c.opened.Load() && c.node.settled.Load() == serial
}

// Unaware returns the names of the peers that may not know yet that this member has the group. They
// may still act as holders of this member's keys.
func (c *Claim) Unaware() (names []string) {
	n := c.node
	if c.opened.Load() && n.settled.Load() != 0 {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, p := range n.state.roster.Peers {
		if p.InView() && (!c.opened.Load() || n.state.ownership.MayBeUnaware(id, c.round)) {
			names = append(names, p.Name)
		}
	}
	return names
}

// AwaitTakeover waits until no responsive peer still acts as the owner of the keys with hash, which
// this member holds in the View numbered serial. It returns after one term at most, or when ctx
// ends.
func (c *Claim) AwaitTakeover(ctx context.Context, serial, hash uint64) {
	n := c.node
	if c.opened.Load() && n.settled.Load() >= serial {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.Term())
	defer cancel()
	n.await(ctx, func(s *state) bool {
		return s.roster.View.Serial >= serial && c.opened.Load() && s.mayLoad(c.round, hash)
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.loadUnconfirmed(c.round, hash, n.now())
}
