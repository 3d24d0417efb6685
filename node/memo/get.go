package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Get returns the value of a key, which the caller must not change. It fails like node.Group.Get,
// and if it cannot tell whether the value is current.
func (c *Cache[K, V]) Get(ctx context.Context, key K) (V, error) {
	ctx = cmp.Or(ctx, context.Background())
	parent, now := dependenciesOf(ctx), c.tags.store.Now()
	e := c.decoded.get(key)
	life, isHit := e.hit(now)
	if isHit && parent == nil && e.err == nil && !e.absent {
		return e.value, nil
	}
	l := lookup[K, V]{key: key, entry: e, life: life}
	if !isHit {
		c.find(ctx, &l)
	}
	return c.result(&l, parent, now)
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
	item, err := c.group.GetItem(ctx, l.name)
	c.take(l, item, err)
	if !c.isCurrent(ctx, l) {
		slow := *l // so that a value which is due for a refresh allocates nothing either
		c.renew(ctx, []*lookup[K, V]{&slow})
		*l = slow
	}
}

// GetMany is Get for many keys, with one request to each owner. It returns the values that were
// found, and the joined errors of the keys that failed. A key that is not found is no error.
func (c *Cache[K, V]) GetMany(ctx context.Context, keys []K) (map[K]V, error) {
	ctx = cmp.Or(ctx, context.Background())
	parent, now := dependenciesOf(ctx), c.tags.store.Now()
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
	c.renew(ctx, slices.DeleteFunc(open, func(l *lookup[K, V]) bool { return c.isCurrent(ctx, l) }))
	parent.expect(len(keys) + 1) // a tag for each key, and that of the cache
	values, errs := make(map[K]V, len(keys)), []error(nil)
	for i := range all {
		if v, err := c.result(&all[i], parent, now); err == nil {
			values[keys[i]] = v
		} else if !errors.Is(err, node.ErrNotFound) {
			errs = append(errs, fmt.Errorf("key %q: %w", all[i].name, err))
		}
	}
	return values, errors.Join(errs...)
}

// lookup is the Get of one key.
type lookup[K comparable, V any] struct {
	key  K
	name string // the key as text

	entry *entry[V]     // the node's last one, and then what was read
	life  time.Duration // of entry, from the start of the Get at least; 0: it does not expire
	err   error

	renewal
}

// begin prepares a lookup that has its key and the node's last entry, and reports whether the key
// is valid.
func (c *Cache[K, V]) begin(l *lookup[K, V]) bool {
	if l.entry != nil {
		l.name, l.lastWatch = l.entry.name, l.entry.tagsWatch.Load()
	} else {
		l.name, l.err = c.nameOf(l.key)
	}
	return l.err == nil
}

func (c *Cache[K, V]) nameOf(key K) (string, error) {
	name, err := keyText(key)
	if most := min(c.cfg.MaxKeyBytes, node.MaxMaxKeyBytes-aliasBytes); len(name) > most {
		return "", fmt.Errorf("%w: a key of %d bytes, at most %d are allowed", node.ErrTooLarge, len(name), most)
	}
	return name, err
}

// take sets the entry for what the group has answered. It decodes only a value that is new here.
func (c *Cache[K, V]) take(l *lookup[K, V], item node.Item, err error) {
	if err == nil && l.alias == "" && (l.entry == nil || l.entry.cas != item.CAS) {
		if e := c.decoded.get(l.key); e != nil && e.cas == item.CAS && e.ownUntil.IsZero() {
			l.entry = e // another caller of the same load has decoded it
		}
	}
	switch e := l.entry; {
	case err != nil:
		l.err = err
	case e != nil && !e.ownUntil.IsZero() && time.Now().Before(e.ownUntil):
		l.life = max(time.Until(e.ownUntil), minLife)
	case e != nil && e.cas == item.CAS:
		l.life = item.TTL
	default:
		if l.entry, l.isNew, l.life = c.decode(l.name, item), true, item.TTL; l.entry.unkept {
			l.life = l.entry.life
		}
	}
}

// decode returns an entry even for a value that it cannot decode, so that a removal replaces it. A
// value without stamps is outdated at once.
func (c *Cache[K, V]) decode(name string, item node.Item) *entry[V] {
	h, data, err := cutHead(item.Data)
	e := &entry[V]{head: h, name: name, cas: item.CAS}
	e.bytes = int64(entryBytes + 2*len(name) + len(item.Data) + stampBytes*len(h.stamps))
	switch {
	case err != nil:
		e.stamps = []stamp{{Key: cacheTag(c.name)}}
	case !h.absent:
		e.value, err = c.cfg.Codec.Unmarshal(data)
	}
	if err != nil {
		e.err = fmt.Errorf("memo: cache %q: decode the value of %q: %w", c.name, name, err)
	}
	return e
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
	store := c.inner.Store()
	if e.ownUntil.IsZero() && !e.valueWatch.Load().Holds(store.Now()) {
		e.valueWatch.Store(store.WatchVersion(e.name, e.cas))
	}
}

// result returns the outcome of a lookup. If a Load has made it, that depends on it now.
func (c *Cache[K, V]) result(l *lookup[K, V], parent *dependencies, began time.Duration) (none V, _ error) {
	from := c.tags.store.Started.Add(began)
	if l.err == nil {
		l.err = l.entry.err
	}
	if l.err != nil {
		parent.add([]stamp{{Key: cacheTag(c.name)}}, from, 0) // an error may follow from any data
		return none, l.err
	}
	parent.add(l.entry.stamps, from, l.life)
	if l.entry.absent {
		return none, node.ErrNotFound
	}
	return l.entry.value, nil
}
