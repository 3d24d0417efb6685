package handoff

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A stray is an entry of a key that this node does not hold by its ring, and has no lease for. The
// node has owned the key before, or has loaded it because the owner did not answer. It serves a
// stray only to callers that cannot reach the owner.
//
// As long as there may be one, each hit must look at the ring, and other members must send their
// writes here: see tenure.Audience. So a sweep finds out when the last one is gone.

// maxInPlace bounds for how long a value is served that was loaded in place of its owner.
const maxInPlace = 5 * time.Second

// sweepRest times the duration of a sweep passes before the next one, and at least hintPause.
const sweepRest = 9

// strays says whether a group may have strays.
type strays struct {
	some     atomic.Bool  // changes while mu is held
	expected atomic.Int64 // counts the callers of HoldStrays

	mu    sync.Mutex // guards marks
	marks uint64     // counts the calls of MarkStrays
}

// MayHaveStrays reports whether the store may have a stray.
func (g *Group) MayHaveStrays() bool { return g.strays.some.Load() }

// MarkStrays must be called before the store has a stray, and after each change of the ring.
func (g *Group) MarkStrays() {
	g.strays.mu.Lock()
	defer g.strays.mu.Unlock()
	g.strays.marks++
	g.strays.some.Store(true)
}

// HoldStrays has all members tell this one of their writes, at least until release is called. Then
// the store may get an entry of any key.
func (g *Group) HoldStrays() (release func()) {
	g.strays.expected.Add(1)
	g.MarkStrays()
	for _, p := range g.Members.View().Others {
		g.Tenure.AnnounceStrays(tenure.ID(p.ID))
	}
	return func() { g.strays.expected.Add(-1) }
}

// check calls find, and notes the result unless strays were marked meanwhile. It reports whether
// there may be some.
func (s *strays) check(find func() bool) bool {
	s.mu.Lock()
	before := s.marks
	s.mu.Unlock()
	found := s.some.Load() && find()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.some.Store(found || s.marks != before)
	return s.some.Load()
}

// IsElsewhere reports whether others hold the keys with hash, and tell this node of their writes
// only if it asks for that.
func (g *Group) IsElsewhere(hash uint64) bool {
	v := g.Members.View()
	return v.Lends() && !v.Holds(hash, g.Replicas)
}

// IsStray reports whether the store's entry of a key is a stray. If the cluster lends nothing, each
// write reaches each member, and no entry is.
func (g *Group) IsStray(key string, e *lru.Entry) bool {
	return g.MayHaveStrays() && !copies.IsCopy(e) && g.IsElsewhere(g.Space.Hash(key))
}

// ExpectStray must be called before an entry is stored that may be a stray.
func (m *Manager) ExpectStray(g *Group, hash uint64) {
	if !g.IsElsewhere(hash) || g.StoresNothing() {
		return
	}
	g.MarkStrays()
	for _, p := range g.Members.View().Holders(hash, g.Replicas) {
		if p != nil {
			g.Tenure.AnnounceStrays(tenure.ID(p.ID))
		}
	}
	signal(m.strayed)
}

// InPlaceFor returns for how long a value may be served that was loaded in place of its owner.
func (g *Group) InPlaceFor() time.Duration {
	most := g.Expiry.Times().UnleasedTTL()
	if !g.Members.View().Lends() {
		return max(most, flight.NearlyOver) // copies may just have been turned off, and 0 is for ever
	}
	return flight.Shorter(most, maxInPlace)
}

// IsOutlived reports whether a value that was loaded in place of the owner is too old. The owner
// has not answered, so it may have taken writes without telling this node. If it is dead, it leaves
// the ring before the time is over, and the value is not loaded again.
func (g *Group) IsOutlived(key string, version uint64) bool {
	if !g.MayHaveStrays() || !g.HasOrigin || hlc.IsWrite(version) {
		return false
	}
	hash, most := g.Space.Hash(key), g.InPlaceFor()
	owner := g.Members.View().Owner(hash)
	return owner != nil && g.IsElsewhere(hash) && g.Clock.Since(version) > most && g.Tenure.Unheard(tenure.ID(owner.ID)) > most
}

// sweep looks for strays in all groups. It returns when to sweep again, or nil if there are none.
func (m *Manager) sweep(ctx context.Context) (again <-chan time.Time) {
	began, found := time.Now(), false
	m.cfg.CheckStrays(func() bool {
		for _, g := range m.cfg.Groups() {
			found = g.strays.check(func() bool { return m.sweepGroup(ctx, g) }) || found
		}
		return found
	})
	if !found {
		return nil
	}
	return time.After(max(hintPause, sweepRest*time.Since(began)))
}

// sweepGroup reports whether a group still has strays, or may get one from a load.
func (m *Manager) sweepGroup(ctx context.Context, g *Group) (found bool) {
	v := g.Members.View()
	if !v.Lends() || g.hasMovedFrom(g.completed.Load()) || g.strays.expected.Load() > 0 {
		return v.Lends()
	}
	isStray := func(hash uint64) bool { return !v.Holds(hash, g.Replicas) }
	found = g.Flights.IsLoading(isStray) // first: a load that ends meanwhile is in the store then
	for key := range g.Store.Scan() {
		if ctx.Err() != nil {
			return true
		}
		if hash := g.Space.Hash(key); isStray(hash) && m.clearStray(g, hash, key) {
			found = true
		}
	}
	return found
}

// clearStray drops the entry of a key that others hold, if it is of no use to them. Otherwise it
// has the entry sent to them. It reports whether a stray is left.
func (m *Manager) clearStray(g *Group, hash uint64, key string) (left bool) {
	e, ok := g.Store.Peek(key)
	if !ok || copies.IsCopy(&e) {
		return false
	}
	switch {
	case g.IsOutlived(key, e.Version), e.Kind == lru.Owned && e.Absent:
		g.Flights.DropIf(hash, key, func(now lru.Entry) bool { return now.Version == e.Version })
		return false
	case e.Kind == lru.Owned && !g.hints.has(key):
		// It goes once no holder has a hint. New hints for those that have it would put that off for
		// ever.
		m.Misplaced(g, hash, strings.Clone(key))
	default: // it is on its way; or it is only for this node's callers, and expires
		m.ExpectStray(g, hash)
	}
	return true
}

// demote makes an entry that other members hold now the first to be evicted here, and shortens its
// life to lingersFor.
func (g *Group) demote(key string, version uint64) {
	most := g.lingersFor()
	g.Flights.Demote(g.Space.Hash(key), key, version, func(e *lru.Entry) bool { return g.Expiry.Linger(e, most) })
}

// lingersFor returns how long an entry lives here after it was handed over. If members lend copies,
// it goes at once: it could not be served, and would need the writes of its key.
func (g *Group) lingersFor() time.Duration {
	if g.Members.View().Lends() {
		return 0
	}
	return g.Expiry.Times().UnleasedTTL()
}
