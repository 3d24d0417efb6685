package memo

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// A value expires with the first of its parts. Two rules keep that from multiplying its loads:
//
//   - A stale part counts as if it lived for another second. Its own origin is retried as seldom.
//   - If a load has got several parts in the last third of their lives, these are reloaded together
//     in the background. The next value then lives for at least that third. Otherwise a list would
//     be loaded once for the expiry of each of its rows.

const (
	// minLife is the life of a value that was made of an expired one. It may still be served stale.
	minLife = time.Millisecond

	staleLife = time.Second
	dueShare  = 3
)

// shorter returns the shorter one of two lives, of which 0 is the longest.
func shorter(a, b time.Duration) time.Duration { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// ownLife returns the life that a value would have without parts. Without a NegativeTTL, a missing
// key is not kept, but what is made of it lives as if it had been found.
func (c *Cache[K, V]) ownLife(h *head) time.Duration {
	times := c.store.Expiry.Times()
	if h.is(absent) {
		return cmp.Or(h.life, times.NegativeTTL, times.TTL)
	}
	return cmp.Or(h.life, times.TTL)
}

// lifeUntil returns the life of a value whose first part expires at a time. Jitter shortens only
// its own life: that of the part has been jittered already.
func (c *Cache[K, V]) lifeUntil(h *head, expires time.Time) time.Duration {
	life := c.store.Expiry.Jittered(c.ownLife(h))
	if expires.IsZero() {
		return life
	}
	return shorter(life, max(time.Until(expires), minLife))
}

// duePart is a part of a value that is in the last third of its life.
type duePart struct {
	group   inner.Group
	name    string
	version uint64
	left    time.Duration // of its life
}

// addTo makes a Load depend on the value that a lookup has found. began is when its Get did.
func (c *Cache[K, V]) addTo(parent *dependencies, l *lookup[K, V], began time.Duration) {
	e, from := l.entry, c.store.Started.Add(began)
	switch {
	case l.from == keystate.FromStale:
		times := c.store.Expiry.Times()
		brief := shorter(staleLife, max(times.StaleFor, times.StaleIfError))
		parent.add(&e.head, time.Now().Add(brief))
	case l.life == 0:
		parent.add(&e.head, time.Time{})
	default:
		parent.add(&e.head, from.Add(l.life))
		if l.life < e.life/dueShare && e.ownUntil.IsZero() {
			parent.addDue(duePart{group: c.inner, name: e.name, version: e.cas, left: l.life})
		}
	}
}

func (d *dependencies) addDue(part duePart) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.due = append(d.due, part)
}

// takeDue returns the due parts that would each cut a value's own life short, if they do not all
// expire together.
func (d *dependencies) takeDue(ownLife time.Duration) []duePart {
	d.mu.Lock()
	defer d.mu.Unlock()
	due := slices.DeleteFunc(d.due, func(p duePart) bool { return ownLife > 0 && p.left >= ownLife })
	d.due = nil
	isApart := func(p duePart) bool { return (p.left - due[0].left).Abs() > minLife }
	if !slices.ContainsFunc(due, isApart) {
		return nil
	}
	return due
}

// reloadDue reloads the due parts of a load in the background. Like a refresh, these loads get the
// values of its context.
func (c *Cache[K, V]) reloadDue(values context.Context, d *dependencies) {
	var groups []inner.Group
	versions := make(map[inner.Group]map[string]uint64)
	for _, part := range d.takeDue(c.store.Expiry.Times().TTL) {
		if versions[part.group] == nil {
			groups, versions[part.group] = append(groups, part.group), make(map[string]uint64)
		}
		versions[part.group][part.name] = part.version
	}
	for _, g := range groups {
		g.Go(func(closing context.Context) {
			ctx, cancel := context.WithCancel(keystate.Detached(values))
			defer cancel()
			defer context.AfterFunc(closing, cancel)()
			g.Reload(ctx, versions[g])
		})
	}
}
