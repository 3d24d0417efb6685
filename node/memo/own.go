package memo

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// An own entry needs no value in the store behind it. Only its stamps and its times say whether it
// may be served. All entries of a Local cache are own ones. A shared cache has them for keys whose
// owners cannot give a value that this member may use.
//
// It also has them for values that it has loaded under a lease, or has fetched in place of outdated
// ones, which saves their copies in the store. These have a version, and are served only until they
// are due. Then the member reads the group's value, so only owners refresh values and serve stale
// ones.

const (
	// failurePause is the time from a failed load of a stale entry to the next one, as in a group.
	failurePause = time.Second

	// For failureLasts after a failure, the next load will probably fail too, so nobody waits for
	// it.
	failureLasts = 2 * failurePause
)

// loadHere loads the keys of those lookups whose source is this member.
func (c *Cache[K, V]) loadHere(ctx context.Context, by *caller, all []*lookup[K, V]) {
	var loading []*lookup[K, V]
	var keys []string
	var stale *staleValues[V]
	seen := by.instant
	for _, l := range all {
		if l.source != fromHere {
			continue
		}
		if !c.canLoad(l) && !c.calls.has(l.name) { // it should not wait for a slot
			l.err = keystate.ErrNoLoader
			continue
		}
		loading = append(loading, l)
		keys = append(keys, l.asked)
		seen = max(seen, l.seen)
		if l.staleValue != nil {
			if stale == nil {
				stale = &staleValues[V]{store: c.store, byKey: make(map[string]*entry[V])}
			}
			stale.byKey[l.asked] = l.staleValue
		}
	}
	if len(keys) == 0 {
		return
	}
	for i, r := range c.inner.LoadOwn(ctx, inner.OwnCall{Since: c.since(by), Seen: seen, StaleValues: stale.orNil()}, keys) {
		l := loading[i]
		l.entry, _ = r.Decoded.(*entry[V])
		l.err, l.from, l.loadBegan = r.Err, r.From, r.Began
		l.mark, l.isPrivate = expiry.Mark(r.Mark), r.Private
		l.isRead = true
		now := c.store.Now()
		if l.entry != nil {
			l.life = l.entry.lifeAt(now)
		}
		if l.entry != nil && c.keys.needsText { // the load may have kept it under a key that is not ==
			c.keepOwn(l.key, l.entry)
		}
		l.noteRead(now)
	}
}

// ownEntries implements inner.OwnEntries.
type ownEntries[K comparable, V any] struct{ *Cache[K, V] }

func (c ownEntries[K, V]) Find(asked string, after keystate.Instant) (keystate.Answer, bool) {
	name, _ := cutName(asked)
	key, _ := c.keys.parse(name) // it comes from this member
	e := c.lastEntry(key, name)
	if e == nil || e.keptAt() <= after || e.name != name || (e.expires != 0 && c.store.Now() >= e.expires) {
		return keystate.Answer{}, false
	}
	return keystate.Answer{From: keystate.FromLocal, Decoded: e}, true
}

// Load keeps the entries itself, because a refresh has no caller.
func (c ownEntries[K, V]) Load(ctx context.Context, keys []string, each func(i int, value any, err error)) {
	began, call := c.store.KeyState.Now(), origin.CallOf(ctx)
	version := c.store.Clock.Now()
	loads := newLoads[K, V](keys)
	for _, l := range loads {
		l.isLeased = c.leases.HasHeld(l.asked)
	}
	c.load(ctx, loads)
	entries := make([]*entry[V], len(loads))
	for i, l := range loads {
		if call.IsPrivate() {
			l.head.flags |= unkept
		}
		switch {
		case l.err != nil:
		case l.isLeased:
			entries[i] = c.leasedEntryOf(l, version)
		default:
			entries[i] = c.entryOf(l)
		}
	}
	c.share(ctx, loads)
	for i, l := range loads {
		key := c.keptKey(l.name, l.key)
		if l.err != nil {
			c.noteFailure(ctx, key, l.err)
			each(i, nil, l.err)
			continue
		}
		e := entries[i]
		c.makeOwn(e, began, l.head.life, call.Stale())
		if e.isLeased {
			c.writeBack(e)
		}
		c.keepOwn(key, e)

		// A Get that has begun since makeOwn may have missed the entry, and Find must return it.
		e.kept.Store(int64(c.store.KeyState.Now()))
		each(i, e, nil)
	}
}

func (c ownEntries[K, V]) Usage() (entries int, bytes int64, evictions uint64) {
	return c.decoded.usage()
}
func (c ownEntries[K, V]) RemoveExpired() { c.decoded.removeExpired() }
func (c ownEntries[K, V]) Trim()          { c.decoded.trim() }
func (c ownEntries[K, V]) Close()         { c.decoded.close() }

// keepOwn keeps the entry of a load. Outside a cluster, its stamps are never current, while those
// of the entry that it would replace may be again.
func (c *Cache[K, V]) keepOwn(key K, e *entry[V]) {
	if e.isUnsendable {
		e = e.reminder()
	}
	if c.store.Authority.IsInCluster() {
		c.decoded.put(key, e)
	}
}

// keptKey returns the key under which the entry with a name is kept, or else key.
func (c *Cache[K, V]) keptKey(name string, key K) K {
	if kept, ok := c.decoded.keyOf(name); ok {
		return kept
	}
	return key
}

// noteFailure applies the failed load with ctx to the own entry of its key, as node.SetStale
// describes.
func (c *Cache[K, V]) noteFailure(ctx context.Context, key K, err error) {
	e, now := c.decoded.peek(key), c.store.Now()
	if e == nil || !e.isOwn || keystate.RunOf(ctx).HasCaused(err) || errors.Is(err, keystate.ErrNoLoader) {
		return
	}
	e.failed.Store(int64(now))
	stale := origin.CallOf(ctx).Stale()
	servedUntil := e.staleUntil
	if stale&^expiry.ForPrevious == expiry.NeverStale {
		servedUntil = e.expires
	}
	if c.store.Expiry.Forbids(stale) && e.expires != 0 && now >= servedUntil {
		c.decoded.drop(key, e)
	}
}

// entryOf returns the entry for the result of a load. A value that can be shared is decoded, so
// that it equals what the other members get.
func (c *Cache[K, V]) entryOf(l *load[K, V]) *entry[V] {
	if c.staysHere(&l.head) {
		e := &entry[V]{head: l.head, name: l.name, value: l.result}
		e.isUnsendable = e.is(inexact) && e.is(unkept) // so that the next Get skips the owner too
		e.bytes = c.sizeOf(e) + int64(e.stampsLength())
		if c.cfg.Size == nil { // the estimate leaves out structs with a lock
			e.bytes = max(e.bytes, int64(len(l.value.Data)))
		}
		if !e.is(unkept) && !c.decoded.fits(e) {
			e.flags |= oversized
		}
		c.audit(e)
		return e
	}
	if string(l.value.Data) != notSent {
		e := c.decode(l.name, l.value.Data)
		e.flags = l.head.flags
		e.isForeign = false // if it has an error, the codec cannot decode its own values
		if e.err == nil || c.tolerate(&l.head, noEncoding, e.err) != nil {
			return e
		}
	}
	return &entry[V]{head: l.head, name: l.name, value: l.result, isUnsendable: true}
}

// makeOwn sets the times of an entry that has a life left. began orders it among those of its key.
func (c *Cache[K, V]) makeOwn(e *entry[V], began keystate.Instant, life time.Duration, stale expiry.Mark) {
	e.isOwn, e.began, e.mark = true, began, stale
	e.kept.Store(int64(c.store.KeyState.Now()))
	if life == 0 {
		return
	}
	times := c.store.Expiry.Times()
	whileRefreshed, ifError := stale.Windows(times)
	e.expires = c.store.Now() + min(life, expiry.MaxLife)
	e.due = e.expires
	e.staleUntil, e.standsInUntil = e.expires, e.expires+ifError
	switch { // otherwise the next Get returns to the group when the entry expires
	case c.staysHere(&e.head):
		e.due -= time.Duration(max(times.RefreshAhead, 0) * float64(min(life, expiry.MaxLife)))
		e.staleUntil += whileRefreshed
	case e.isVersioned: // in the last third of its life, other values may have it reloaded
		e.due -= time.Duration(max(times.RefreshAhead, 1.0/dueShare) * float64(min(e.life, expiry.MaxLife)))
		e.standsInUntil = e.expires
	}
}

// lifeAt returns what is left of an own entry's life, or 0 if it does not expire.
func (e *entry[V]) lifeAt(now time.Duration) time.Duration {
	if e.expires == 0 {
		return 0
	}
	return max(e.expires-now, minLife)
}

// hasFailedWithin reports whether a load that was to replace an entry has failed less than d ago.
func (e *entry[V]) hasFailedWithin(d, now time.Duration) bool {
	failed := time.Duration(e.failed.Load())
	return failed != 0 && now-failed < d
}

// serveOwn reports whether a lookup may end with the member's own entry, whose stamps are current.
// If that needs a refresh, it notes so.
func (c *Cache[K, V]) serveOwn(l *lookup[K, V]) bool {
	e, now := l.entry, c.store.Now()
	l.from, l.life = e.from, e.lifeAt(now)
	isFailing := now < e.standsInUntil && e.hasFailedWithin(failureLasts, now) && c.staysHere(&e.head)
	switch {
	case !e.isDue(now):
		return true
	case e.isVersioned:
		l.entry, l.unconfirmed = nil, nil
		return false
	case now < e.expires:
		l.needsRefresh = e.wasDue.Swap(true) // a key that is read only once more is not hot
	case now < e.staleUntil || isFailing:
		l.from, l.needsRefresh = keystate.FromStale, true
	default:
		if now < e.standsInUntil {
			l.staleValue = e
		}
		l.entry, l.unconfirmed = nil, nil
		return false
	}
	l.needsRefresh = l.needsRefresh && !e.hasFailedWithin(failurePause, now)
	return true
}

// refresh starts one load in the background for the lookups that need it.
func (c *Cache[K, V]) refresh(values context.Context, all []*lookup[K, V]) {
	var keys []string
	for _, l := range all {
		if l.needsRefresh {
			keys = append(keys, l.name)
		}
	}
	if len(keys) > 0 {
		c.inner.RefreshOwn(values, keys)
	}
}

// staleValues has the expired entries that may replace the loads of one Get. Their stamps were
// current during that Get.
type staleValues[V any] struct {
	store *visibility.Store
	byKey map[string]*entry[V]
}

func (s *staleValues[V]) orNil() keystate.StaleValues {
	if s == nil {
		return nil
	}
	return s
}

// StaleValue implements keystate.StaleValues.
func (s *staleValues[V]) StaleValue(key string, failed uint64) (keystate.Answer, bool) {
	e := s.byKey[key]
	if !e.mayStandIn(s.store, expiry.Mark(failed)) {
		return keystate.Answer{}, false
	}
	return keystate.Answer{From: keystate.FromStale, Decoded: e}, true
}

// mayStandIn reports whether an expired entry may replace a load that has failed with a mark. e may
// be nil.
func (e *entry[V]) mayStandIn(store *visibility.Store, failed expiry.Mark) bool {
	return e != nil && store.Now() < e.standsInUntil && !store.Expiry.Forbids(failed)
}
