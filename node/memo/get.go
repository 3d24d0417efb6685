package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Get returns the value of a key, and loads it on a cache miss. The value is shared with other
// callers and must not be modified.
//
// Get returns [node.ErrNotFound] if the loader did not find the key, and otherwise fails like
// [node.Group.Get]. It also fails if it cannot verify that the value is current.
func (c *Cache[K, V]) Get(ctx context.Context, key K) (V, error) {
	ctx = cmp.Or(ctx, context.Background())
	if c.tags.bypasses(ctx) {
		return c.getBypassing(ctx, key)
	}
	now := c.tags.store.Now()
	by := caller{parent: dependenciesOf(ctx), began: now, passed: c.tags.deadlines.passed(now)}
	e := c.decoded.get(key)
	life, isHit := e.hit(now)
	if isHit && by.parent == nil && len(by.passed) == 0 && e.err == nil && !e.is(absent) {
		return e.value, nil
	}
	l := lookup[K, V]{key: key, entry: e, life: life}
	if !isHit {
		c.find(ctx, &l)
		c.count(&l, now)
	}
	return c.result(&l, &by)
}

// caller is what a Get or a GetMany notes at its start.
type caller struct {
	parent *dependencies // nil unless a Load has made the call
	began  time.Duration
	passed []tagDeadline
}

// hit reports whether an entry may be served without a lookup, and counts that as a Get of the
// group. It returns what is left of the value's life. e may be nil.
func (e *entry[V]) hit(now time.Duration) (life time.Duration, ok bool) {
	if e == nil || !e.tagsWatch.Load().Holds(now) {
		return 0, false
	}
	return e.valueWatch.Load().Hit(now)
}

// find ends a lookup that is no hit of both watches.
func (c *Cache[K, V]) find(ctx context.Context, l *lookup[K, V]) {
	if !c.begin(l) {
		return
	}
	var a keystate.Answer
	err := c.inner.Read(ctx, l.name, &a)
	c.take(l, &a, err)
	if !c.isCurrent(ctx, l) {
		slow := *l // so that a value which is due for a refresh allocates nothing either
		c.renew(ctx, []*lookup[K, V]{&slow})
		*l = slow
	}
}

// GetMany is like [Cache.Get] for a batch of keys, with one request to each owner. It returns the
// values that were found, together with the joined errors of the keys that failed. A key that is
// not found is left out of the map, and is not an error.
func (c *Cache[K, V]) GetMany(ctx context.Context, keys []K) (map[K]V, error) {
	ctx = cmp.Or(ctx, context.Background())
	if c.tags.bypasses(ctx) {
		return c.getManyBypassing(ctx, keys)
	}
	now := c.tags.store.Now()
	by := caller{parent: dependenciesOf(ctx), began: now, passed: c.tags.deadlines.passed(now)}
	all := make([]lookup[K, V], len(keys))
	for i, key := range keys { // a loop of its own, in which the CPU waits for many entries at once
		all[i].key, all[i].entry = key, c.decoded.get(key)
	}
	var open []*lookup[K, V]
	for i := range all {
		l := &all[i]
		life, isHit := l.entry.hit(now)
		if isHit {
			l.name, l.life = l.entry.name, life
		} else if c.begin(l) {
			open = append(open, l)
		}
	}
	c.read(ctx, open)
	c.renew(ctx, slices.DeleteFunc(slices.Clone(open), func(l *lookup[K, V]) bool { return c.isCurrent(ctx, l) }))
	for _, l := range open {
		c.count(l, now)
	}
	by.parent.expect(len(keys) + 1) // a tag for each key, and that of the cache
	values, errs := make(map[K]V, len(keys)), []error(nil)
	for i := range all {
		if v, err := c.result(&all[i], &by); err == nil {
			values[keys[i]] = v
		} else if !errors.Is(err, node.ErrNotFound) {
			errs = append(errs, keyError(keys[i], all[i].name, err))
		}
	}
	return values, errors.Join(errs...)
}

// keyError returns the error of one key of many. An invalid key has no name.
func keyError[K comparable](key K, name string, err error) error {
	if name == "" {
		name = fmt.Sprintf("%.64s", fmt.Sprint(key))
	}
	return fmt.Errorf("key %q: %w", name, err)
}

// lookup is the Get of one key.
type lookup[K comparable, V any] struct {
	key  K
	name string // the key as text

	entry *entry[V]     // the node's last one, and then what was read
	life  time.Duration // of entry, from the start of the Get at least; 0: it does not expire
	err   error

	from    keystate.Source // of the last read
	outcome outcome[V]

	renewal
}

// begin prepares a lookup that has its key and the node's last entry, and reports whether the key
// is valid.
func (c *Cache[K, V]) begin(l *lookup[K, V]) bool {
	if l.entry != nil {
		l.name, l.lastWatch = l.entry.name, l.entry.tagsWatch.Load()
		l.outcome.last = l.entry
	} else {
		l.name, l.err = c.nameOf(l.key)
	}
	return l.err == nil
}

func (c *Cache[K, V]) nameOf(key K) (string, error) {
	name, err := c.keys.name(key)
	if most := min(c.cfg.MaxKeyBytes, node.MaxMaxKeyBytes-aliasBytes); len(name) > most {
		return "", fmt.Errorf("%w: a key of %d bytes, at most %d are allowed", node.ErrTooLarge, len(name), most)
	}
	return name, err
}

// take sets the entry for what the group has answered. It decodes only a value that is new here.
func (c *Cache[K, V]) take(l *lookup[K, V], a *keystate.Answer, err error) {
	cas := a.Version - uint64(a.Touched)
	if err == nil && l.alias == "" && (l.entry == nil || l.entry.cas != cas) {
		if e := c.decoded.get(l.key); e != nil && e.cas == cas && e.ownUntil.IsZero() {
			l.entry = e // another caller of the same load has decoded it
		}
	}
	l.from = a.From
	isKeyForeign := errors.Is(err, errKey) // the owner's keys have another type
	switch e := l.entry; {
	case err != nil && !isKeyForeign:
		l.err = err
	case e != nil && !e.ownUntil.IsZero() && time.Now().Before(e.ownUntil):
		l.life, l.from = max(time.Until(e.ownUntil), minLife), keystate.FromLocal
	case isKeyForeign:
		l.entry, l.isNew = &entry[V]{name: l.name, isForeign: true}, true
	case e != nil && e.cas == cas:
		l.life = a.TTL
	default:
		c.takeNew(l, a.Data, a.TTL)
		l.entry.cas = cas
	}
	l.noteRead(c.store.Now())
}

func (c *Cache[K, V]) takeNew(l *lookup[K, V], encoded []byte, ttl time.Duration) {
	l.entry, l.isNew, l.life = c.decode(l.name, encoded), true, ttl
	if l.entry.is(unkept) {
		l.life = l.entry.life
	}
	if l.life > 0 {
		l.entry.expires = c.store.Now() + l.life
	}
}

// isCurrent reports whether a lookup has found the node's last entry, and the watch on its tags
// holds. Then it renews the watch on the value.
func (c *Cache[K, V]) isCurrent(ctx context.Context, l *lookup[K, V]) bool {
	if l.err != nil || l.isNew {
		return false
	}
	watch := l.entry.tagsWatch.Load()
	if !watch.Holds(c.tags.store.Now()) && !watch.HoldsAfterRenewal(ctx) {
		return false
	}
	c.watchValue(l.entry)
	return true
}

// watchValue watches the group's value of an entry, if that is a plain hit on this node.
func (c *Cache[K, V]) watchValue(e *entry[V]) {
	if e.ownUntil.IsZero() && !e.valueWatch.Load().Holds(c.store.Now()) {
		e.valueWatch.Store(c.store.WatchVersion(e.name, e.cas))
	}
}

// result returns the outcome of a lookup. If a Load has made it, that depends on it now.
func (c *Cache[K, V]) result(l *lookup[K, V], by *caller) (none V, _ error) {
	if l.err == nil {
		l.err = l.entry.err
	}
	if l.err == nil && c.isBehind(l.entry, by) {
		l.err = ErrBehind
	}
	if l.err != nil {
		by.parent.addUnknown(c.name)
		return none, l.err
	}
	if by.parent != nil {
		c.addTo(by.parent, l, by.began)
	}
	if l.entry.is(absent) {
		return none, node.ErrNotFound
	}
	return l.entry.value, nil
}
