package handoff

import (
	"context"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/store"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// sweepRest times the duration of a sweep passes before the next one, and at least hintPause.
const sweepRest = 9

// HoldStrays has all members tell this one of their writes, at least until release is called. Then
// the store may get an entry of any key.
func (g *Group) HoldStrays() (release func()) {
	g.straysHeld.Add(1)
	g.MarkStrays()
	for _, p := range g.Members.View().Others {
		g.Tenure.AnnounceStrays(tenure.ID(p.ID))
	}
	return func() { g.straysHeld.Add(-1) }
}

// ExpectStray must be called before an entry is stored that may be a stray.
func (m *Manager) ExpectStray(s *store.Store, hash uint64) {
	if !s.IsElsewhere(hash) || s.Standing.StoresNothing() {
		return
	}
	s.MarkStrays()
	for _, p := range s.Members.View().Holders(hash, s.Replicas) {
		if p != nil {
			s.Tenure.AnnounceStrays(tenure.ID(p.ID))
		}
	}
	signal(m.strayed)
}

// sweep looks for strays in all groups. It returns when to sweep again, or nil if there are none.
func (m *Manager) sweep(ctx context.Context) (again <-chan time.Time) {
	began, found := time.Now(), false
	m.cfg.Tenure.CheckStrays(func() bool {
		for _, g := range m.all() {
			found = g.CheckStrays(func() bool { return m.sweepGroup(ctx, g) }) || found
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
	if g.hasMovedFrom(g.completed.Load()) || g.straysHeld.Load() > 0 {
		return true
	}
	isStray := func(hash uint64) bool { return v.IsElsewhere(hash, g.Replicas) }
	found = g.Flights.IsLoading(isStray) // first: a load that ends meanwhile is in the store then
	for key := range g.Scan() {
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
	e, ok := g.Peek(key)
	if !ok || copies.IsCopy(&e) {
		return false
	}
	switch {
	case g.IsOutlived(key, e.Version), e.Kind == lru.Owned && e.Absent:
		g.Flights.DropIf(hash, key, func(now lru.Entry) bool { return now.Version == e.Version })
		return false
	case e.Kind == lru.Owned && !g.hints.has(key):
		// It goes once no holder has a hint. New hints for those that have it would put that off
		// for ever.
		m.Misplaced(g, hash, strings.Clone(key))
	default: // it is on its way; or it is only for this node's callers, and expires
		m.ExpectStray(g.Store, hash)
	}
	return true
}

// demote makes an entry that other members hold now the first to be evicted here, and shortens its
// life.
func (g *Group) demote(key string, version uint64) {
	most := g.LingersFor()
	g.Flights.Demote(g.Space.Hash(key), key, version, func(e *lru.Entry) bool { return g.Expiry.Linger(e, most) })
}
