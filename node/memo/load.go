package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// minLife is the life of a value that was made of an expired one. It may still be served stale.
const minLife = time.Millisecond

// shorter returns the shorter one of two lives, of which 0 is the longest.
func shorter(a, b time.Duration) time.Duration { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// load is the load of one of the group's keys.
type load[K comparable] struct {
	key     K
	asked   string // the group's key
	isAlias bool
	stamps  []stamp // of its own tags

	value node.Value
	err   error
}

// loadOne is the group's Load.
func (c *Cache[K, V]) loadOne(ctx context.Context, key string) (node.Value, error) {
	loads := []*load[K]{{asked: key}}
	c.load(ctx, loads)
	return loads[0].value, loads[0].err
}

// loadMany is the group's LoadMany.
func (c *Cache[K, V]) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	loads := make([]*load[K], len(keys))
	for i, key := range keys {
		loads[i] = &load[K]{asked: key}
	}
	c.load(ctx, loads)
	values, errs := make(map[string]node.Value, len(keys)), node.KeyErrors{}
	for _, l := range loads {
		if l.err != nil {
			errs[l.asked] = l.err
		} else {
			values[l.asked] = l.value
		}
	}
	if len(errs) > 0 {
		return values, errs
	}
	return values, nil
}

// load runs some loads. An error carries no stamps, so callers cannot tell that it is outdated. If
// a load fails and its own tags have changed meanwhile, it therefore runs once more.
func (c *Cache[K, V]) load(ctx context.Context, loads []*load[K]) {
	loads = c.prepare(ctx, loads)
	c.compute(ctx, loads)
	failed := slices.DeleteFunc(loads, func(l *load[K]) bool { return l.err == nil })
	if len(failed) == 0 {
		return
	}
	var tags []string
	for _, l := range failed {
		tags = appendTags(tags, l.stamps)
	}
	now, err := c.tags.read(ctx, tags)
	hasChanged := func(s stamp) bool { return s.Value != now[s.Key].String() }
	outdated := slices.DeleteFunc(failed, func(l *load[K]) bool { return !slices.ContainsFunc(l.stamps, hasChanged) })
	if err == nil && len(outdated) > 0 {
		c.compute(ctx, c.prepare(ctx, outdated))
	}
}

// prepare reads the own tags of some loads, and returns those that have not failed. That must come
// before the data are read: a removal that follows then changes a stamp.
func (c *Cache[K, V]) prepare(ctx context.Context, loads []*load[K]) (ready []*load[K]) {
	tags := []string{cacheTag(c.name)}
	for _, l := range loads {
		var name string
		name, l.isAlias = cutAlias(l.asked)
		if l.key, l.err = parseKey[K](name); l.err != nil {
			continue
		}
		l.stamps = []stamp{{Key: tags[0]}, {Key: keyTag(c.name, name)}}
		if c.cfg.Tags != nil {
			for _, tag := range slices.Compact(slices.Sorted(slices.Values(c.cfg.Tags(l.key)))) {
				l.stamps = append(l.stamps, stamp{Key: userTag(tag)})
			}
		}
		tags = appendTags(tags, l.stamps[1:])
	}
	now, err := c.tags.read(ctx, tags)
	for _, l := range loads {
		for i, s := range l.stamps {
			if l.stamps[i].Value = now[s.Key].String(); len(l.stamps[i].Value) != stampLength {
				l.err = cmp.Or(err, fmt.Errorf("memo: the tag %q was Set: remove it", s.Key))
			}
		}
		if l.err == nil {
			ready = append(ready, l)
		}
	}
	return ready
}

// compute calls the Config's function for some loads, and fills in their results.
func (c *Cache[K, V]) compute(ctx context.Context, loads []*load[K]) {
	if len(loads) == 0 {
		return
	}
	d := new(dependencies)
	values, err := c.call(context.WithValue(ctx, dependenciesKey{}, d), loads)
	byKey := keyErrorsOf(err, loads)
	var again []*load[K]
	for _, l := range loads {
		v, found := values[l.key]
		switch l.err = err; {
		case byKey != nil:
			l.err = byKey[fmt.Sprint(l.key)]
		case errors.Is(err, node.ErrNotFound) && !found && len(loads) > 1: // it may have stopped at another key
			again = append(again, l)
			continue
		case errors.Is(err, node.ErrNotFound):
			l.err = nil
		}
		if l.err == nil || errors.Is(l.err, node.ErrNotFound) {
			l.value, l.err = c.encode(l, d, v, found)
		}
		if errors.Is(l.err, ErrTooManyTags) && len(loads) > 1 { // most may be those of other keys
			again = append(again, l)
		}
	}
	c.compute(ctx, again[:len(again)/2])
	c.compute(ctx, again[len(again)/2:])
}

// keyErrorsOf returns the node.KeyErrors in err. It returns nil if these name other keys than those
// of the loads, because the keys that they mean would count as not found.
func keyErrorsOf[K comparable](err error, loads []*load[K]) node.KeyErrors {
	byKey, ok := errors.AsType[node.KeyErrors](err)
	if !ok {
		return nil
	}
	others := maps.Clone(byKey)
	for _, l := range loads {
		delete(others, fmt.Sprint(l.key))
	}
	if len(others) > 0 {
		return nil
	}
	return byKey
}

// call calls Load for a single key, if there is one, and else LoadMany.
func (c *Cache[K, V]) call(ctx context.Context, loads []*load[K]) (map[K]V, error) {
	if len(loads) == 1 && c.cfg.Load != nil {
		v, err := c.cfg.Load(ctx, loads[0].key)
		if err != nil {
			return nil, err
		}
		return map[K]V{loads[0].key: v}, nil
	}
	keys := make([]K, len(loads))
	for i, l := range loads {
		keys[i] = l.key
	}
	return c.cfg.LoadMany(ctx, keys)
}

// encode returns the group's value for the result of a load. A key that was not found gets a value
// too, because the callers need its stamps.
func (c *Cache[K, V]) encode(l *load[K], d *dependencies, v V, found bool) (node.Value, error) {
	stamps, expires := d.with(l.stamps)
	if len(stamps) > MaxTags {
		return node.Value{}, fmt.Errorf("%w: a value of %q has %d, and at most %d are allowed", ErrTooManyTags, c.name, len(stamps), MaxTags)
	}
	h := head{absent: !found, unkept: l.isAlias || !c.mayKeep(!found), life: c.lifeUntil(expires, found), stamps: stamps}
	var data []byte
	if found {
		var err error
		if data, err = c.cfg.Codec.Marshal(v); err != nil {
			return node.Value{}, fmt.Errorf("memo: encode a value of %q: %w", c.name, err)
		}
	}
	if h.unkept {
		return node.Value{Data: h.encode(data), TTL: -1}, nil
	}
	return node.Value{Data: h.encode(data), TTL: h.life}, nil
}

func (c *Cache[K, V]) mayKeep(absent bool) bool { return !absent || c.cfg.NegativeTTL > 0 }

// lifeUntil returns the life of a value whose dependencies expire at a time. Without a NegativeTTL,
// a missing key is not kept, but what is made of it lives as if it had been found.
func (c *Cache[K, V]) lifeUntil(expires time.Time, found bool) time.Duration {
	life := c.cfg.TTL
	if !found {
		life = cmp.Or(c.cfg.NegativeTTL, life)
	}
	if expires.IsZero() {
		return life
	}
	return shorter(life, max(time.Until(expires), minLife))
}
