package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// maxLife bounds TTLs to 73 years, so that sums of them do not overflow.
const maxLife = math.MaxInt64 / 4

// Group is a named set of keys with one Loader, spread over the cluster's nodes. It is safe for
// concurrent use.
type Group struct {
	name        string
	node        *Node
	cfg         GroupConfig
	space       hashring.Namespace // hashes the group's keys
	store       *lru.Cache
	sampling    sampling     // of Gets
	longest     atomic.Int64 // the longest TTL of an owned entry so far, in ns: see noteLife
	flights     flight.Table
	loads       *limiter     // of calls of the Loader
	replicating *limiter     // of loads that are copied to replicas
	members     *peers.Group // that have the group
	lastRing    lastRing
	lostMember  atomic.Pointer[time.Time] // when a member last left the ring
	loans       copies.Group
	handoff     handoff.Group
	hotKeys     hotKeys
	size        typicalSize // of the group's values
	peekBudget  peekBudget
	multiGets   sync.Pool   // of *multiGet, to reuse their memory
	splitting   atomic.Bool // a GetMany is being fetched in parts: see splitBatches

	// Writes go through these: see write.go.
	owners    owners
	tenure    *tenure.Group
	order     order.Group
	local     order.Store
	broadcast broadcast.Group

	counts groupCounts
	made   time.Time // when the group was made

	ctx      context.Context // ends when the group or its node closes
	cancel   context.CancelFunc
	tasks    task.Group // the loads; they are among the node's tasks too
	closing  sync.Once
	closeErr error
}

// flightError returns the error of a flight that failed by itself, for the callers of Get.
func flightError(err error) error {
	if errors.Is(err, flight.ErrClosed) {
		return ErrClosed
	}
	return &OriginError{Err: err}
}

func newGroup(n *Node, name string, cfg GroupConfig) (*Group, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	store, err := lru.New(cfg.storeConfig())
	if err != nil {
		return nil, err
	}
	g := &Group{
		name: name, node: n, cfg: cfg, space: hashring.NewNamespace(name), store: store,
		loads: newLimiter(cfg.MaxLoads, cfg.LoadTimeout/10), replicating: newLimiter(cfg.MaxLoads, 0), made: time.Now(),
	}
	g.hotKeys.store = store
	g.noteLife(cfg.TTL)
	g.ctx, g.cancel = context.WithCancel(n.ctx)
	g.members = n.peers.NewGroup(g.ctx, name, func() { g.noteView(); n.handoff.ViewChanged() })
	g.lastRing.ring, g.lastRing.lends = g.members.View().Ring, g.members.View().Lends()
	start := func(f func()) bool { return g.tasks.GoIn(f, n.tasks.Go) }
	g.flights.Init(flight.Config{
		Context: g.ctx, Go: start, Clock: &n.clock, Timeout: cfg.LoadTimeout, Store: store,
		Hash: g.space.Hash, Fetch: g.fetch,
		StoresNothing: n.storesNothing, MayMissWrites: n.mayMissWrites,
		OriginLag: cfg.OriginLag, MissedUntil: g.missedWritesUntil, IsElsewhere: g.handoff.IsElsewhere,
		Stored: g.replicate, Panicked: g.logPanic, Error: flightError,
	})
	g.handoff = handoff.Group{
		Name: name, Space: g.space, Store: store, Flights: &g.flights,
		Replicas: cfg.Replicas, HasOrigin: cfg.Load != nil, HotTTL: g.cfg.unleasedTTL(), Members: g.members,
		IsCurrent: g.mayHandOver, RemainingTTL: g.ttlForNewOwner,
		Tenure: &n.tenure, Clock: &n.clock, StoresNothing: n.storesNothing,
	}
	g.handoff.Init()
	g.initWrites(start)
	return g, nil
}

// Close frees the group's memory and its name on this node. It waits for the loads that run, and
// refuses new ones. Then the group's methods fail with ErrClosed, and the next members that have
// the group own its keys. Nothing is handed over to them. The error says how many loads ignore the
// end of their context. Close may be called more than once, and concurrently, but not by a Loader
// of the group.
func (g *Group) Close() error {
	g.closing.Do(func() { g.closeErr = g.close() })
	return g.closeErr
}

func (g *Group) close() error {
	ctx, cancel := context.WithTimeout(g.node.ctx, closeGrace)
	defer cancel()
	g.tenure.Close(ctx)
	g.loans.Close()
	g.node.groups.remove(g)
	g.members.Close()
	g.store.Purge() // so that a scan for removed prefixes ends
	running := g.tasks.Close(g.cfg.LoadTimeout + closeGrace)
	g.cancel() // first: from now on, nothing is stored
	g.local.Purge(0)
	if running > 0 {
		return fmt.Errorf("node: close group %q: %d loads ignore the end of their context", g.name, running)
	}
	return nil
}

// closed returns ErrClosed if the group or its node was closed.
func (g *Group) closed() error {
	if g.ctx.Err() != nil {
		return ErrClosed
	}
	return nil
}

// Name returns the group's name.
func (g *Group) Name() string { return g.name }

func (g *Group) checkKey(key string) error {
	if len(key) <= g.cfg.MaxKeyBytes {
		return nil
	}
	return g.tooLong(key)
}

func (g *Group) tooLong(key string) error {
	return fmt.Errorf("%w: a key of %d bytes, at most %d are allowed", ErrTooLarge, len(key), g.cfg.MaxKeyBytes)
}

func (g *Group) checkValue(v Value) error {
	if len(v.Data) > g.cfg.MaxValueBytes {
		return fmt.Errorf("%w: a value of %d bytes, at most %d are allowed", ErrTooLarge, len(v.Data), g.cfg.MaxValueBytes)
	}
	return nil
}

// entry returns what the store keeps of a value. An owned entry lives for StaleFor longer than its
// value. One that this node keeps only for its own callers lives briefly.
func (g *Group) entry(value []byte, ttl time.Duration, kind lru.Kind) *lru.Entry {
	e := &lru.Entry{Value: value, TTL: min(ttl, maxLife), Kind: kind}
	switch {
	case kind == lru.Hot:
		e.TTL = flight.Shorter(e.TTL, g.handoff.InPlaceFor())
	case kind == lru.Owned && ttl > 0:
		g.noteLife(e.TTL)
		e.TTL += g.cfg.StaleFor
	}
	return e
}

// life returns the TTL of a value that was loaded or Set with ttl. If ttl is 0, that is the
// group's.
func (g *Group) life(ttl time.Duration) time.Duration {
	if ttl == 0 {
		return g.cfg.TTL
	}
	return ttl
}

// jittered shortens a TTL at random, by up to Jitter and by at most half.
func (g *Group) jittered(ttl time.Duration) time.Duration {
	most := min(g.cfg.Jitter, ttl/2)
	if most <= 0 {
		return ttl
	}
	return ttl - rand.N(most)
}

func (g *Group) logPanic(key string, cause string, stack []byte) {
	g.node.log.Error().Str("group", g.name).Str("key", key).Str("panic", cause).Bytes("stack", stack).Msg("loader panicked")
}
