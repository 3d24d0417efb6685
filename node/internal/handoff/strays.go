package handoff

import (
	"context"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// sweepRest times the duration of a sweep passes before the next one, and at least hintPause.
const sweepRest = 9

// HoldStrays has all members tell this one of their writes, at least until release is called. Then
// the store may get an entry of any key.
func (rb *Rebalancer) HoldStrays() (release func()) {
	rb.straysHeld.Add(1)
	rb.Store.MarkStrays()
	for _, p := range rb.Store.Members.View().Others {
		rb.Store.Tenure.AnnounceMisplaced(tenure.ID(p.ID))
	}
	return func() { rb.straysHeld.Add(-1) }
}

// ExpectStray must be called before an entry is stored that may be a stray.
func (m *Manager) ExpectStray(s *visibility.Store, hash uint64) {
	if !s.IsElsewhere(hash) || s.MemberState.IsSealed() || s.MemberState.IsOffRing() {
		return
	}
	s.MarkStrays()
	for _, p := range peers.WithoutSelf(s.Members.View().Holders(hash, s.Replicas)) {
		s.Tenure.AnnounceMisplaced(tenure.ID(p.ID))
	}
	task.Signal(m.strayed)
}

// AwaitHolders waits for a moment until the holders of a key know what ExpectStray has announced.
// The sender of a stray drops its own entry once this node has taken it, so they must ask here
// then.
func (rb *Rebalancer) AwaitHolders(ctx context.Context, hash uint64) {
	if !rb.Store.IsElsewhere(hash) {
		return
	}
	for _, p := range peers.WithoutSelf(rb.Store.Members.View().Holders(hash, rb.Store.Replicas)) {
		rb.Store.Tenure.AwaitHeard(ctx, tenure.ID(p.ID))
	}
}

// sweep looks for strays in all groups. It returns when to sweep again, or nil if there are none,
// and no backups can come either.
func (m *Manager) sweep(ctx context.Context) (again <-chan time.Time) {
	began, found := time.Now(), visibility.NoStrays
	m.cfg.Tenure.CheckStrays(func() bool {
		for _, rb := range m.all() {
			found = max(found, rb.Store.CheckStrays(func() visibility.Strays { return m.sweepGroup(ctx, rb) }))
		}
		return found == visibility.AnyStrays
	})
	if found == visibility.NoStrays && !m.cfg.Tenure.Newcomers().Any() {
		return nil
	}
	return time.After(max(hintPause, sweepRest*time.Since(began)))
}

// sweepGroup returns which strays a group still has, or may get from a load or a write.
func (m *Manager) sweepGroup(ctx context.Context, rb *Rebalancer) (found visibility.Strays) {
	v, newcomers := rb.Store.Members.View(), rb.Store.Tenure.Newcomers()
	if rb.hasMovedFrom(rb.completed.Load()) || rb.straysHeld.Load() > 0 {
		return visibility.AnyStrays
	}
	if newcomers.MayNeedBackups(rb.Store.Replicas) {
		found = visibility.OnlyBackups
	}
	if found == rb.Store.Strays() && newcomers == rb.swept {
		return found
	}
	isStray := func(hash uint64) bool { return v.IsElsewhere(hash, rb.Store.Replicas) }
	if rb.Store.KeyState.Loads.HasAny(isStray) { // first: a load that ends meanwhile is in the store then
		found = visibility.AnyStrays
	}
	for key := range rb.Store.Raw.Scan() {
		if ctx.Err() != nil {
			return visibility.AnyStrays
		}
		if hash := rb.Store.Space.Hash(key); isStray(hash) {
			found = max(found, m.clearStray(rb, v, hash, key))
		}
	}
	rb.swept = newcomers
	return found
}

// clearStray drops the entry of a key that others hold, if it is of no use to them. Otherwise it
// has the entry sent to them, or keeps it as a backup. It returns what is left.
func (m *Manager) clearStray(rb *Rebalancer, v *peers.View, hash uint64, key string) (left visibility.Strays) {
	e, ok := rb.Store.Raw.Peek(key)
	if !ok || nearcache.IsCopy(&e) {
		return visibility.NoStrays
	}
	isDelivered := e.Kind == lru.Owned && !e.Absent && !rb.hints.has(key) && !rb.hints.isFull()
	wasBackup := rb.swept.NeedsBackup(v, hash, rb.Store.Replicas)
	switch {
	case isDelivered && rb.Store.NeedsBackup(hash):
		return visibility.OnlyBackups
	case rb.hasMovedFrom(v): // this node may hold the key again; the next sweep will tell
	case isDelivered && wasBackup, rb.Store.IsOutlived(key, e.Version), e.Kind == lru.Owned && e.Absent:
		rb.Store.KeyState.DropIf(hash, key, func(now lru.Entry) bool { return now.Version == e.Version })
		return visibility.NoStrays
	case e.Kind == lru.Owned && !rb.hints.has(key):
		// It goes once no holder has a hint. New hints for those that have it would put that off
		// for ever.
		m.Misplaced(rb, hash, strings.Clone(key))
	default: // it is on its way; or it is only for this node's callers, and expires
		m.ExpectStray(rb.Store, hash)
	}
	return visibility.AnyStrays
}

// demote makes an entry that other members hold now the first to be evicted here, and shortens its
// life, unless it is a backup.
func (rb *Rebalancer) demote(key string, version uint64) {
	hash, most := rb.Store.Space.Hash(key), rb.Store.LingersFor()
	if !rb.KeepAsBackup(hash, key) {
		rb.Store.KeyState.Demote(hash, key, version, func(e *lru.Entry) bool { return rb.Store.Expiry.Linger(e, most) })
	}
}

// demoteIfDelivered demotes an entry that was sent, unless this node holds its key, or a holder
// still lacks it.
func (rb *Rebalancer) demoteIfDelivered(key string, version uint64) {
	if !rb.Store.Members.View().Holds(rb.Store.Space.Hash(key), rb.Store.Replicas) && !rb.hints.has(key) {
		rb.demote(key, version)
	}
}

// KeepAsBackup reports whether the store's entry of a key is needed as a backup. It is then the
// first to be evicted, so that backups do not displace other entries.
func (rb *Rebalancer) KeepAsBackup(hash uint64, key string) bool {
	if !rb.Store.NeedsBackup(hash) {
		return false
	}
	rb.Store.Raw.SetDemoted(key, true)
	rb.hasDemoted.Store(true)
	if !rb.Store.IsElsewhere(hash) { // the ring has just changed, and restoreBackups may have run
		rb.Store.Raw.SetDemoted(key, false)
	}
	return true
}

// restoreBackups makes ordinary entries of the backups whose keys this node holds again.
func (rb *Rebalancer) restoreBackups() {
	if !rb.hasDemoted.Swap(false) {
		return
	}
	for key := range rb.Store.Raw.Scan() {
		if rb.Store.IsElsewhere(rb.Store.Space.Hash(key)) {
			rb.hasDemoted.Store(true)
		} else {
			rb.Store.Raw.SetDemoted(key, false)
		}
	}
}
