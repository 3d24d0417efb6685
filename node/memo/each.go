package memo

import (
	"context"
	"fmt"
	"maps"
	"slices"
)

// DependEach is like [Depend], but gives each value of a [Config.LoadMany] only the tags of its own
// key. An invalidation then reloads one value instead of all that were loaded with it. A key needs
// the tags of all data that its value is built from, also if it is not found.
//
// tagsByKey is indexed by fmt.Sprint(key), like [node.KeyErrors]. Keys that print alike share their
// tags. The tags of an index that is no key of the batch apply to all values. In [Config.Load], all
// tags therefore apply to the one value.
//
// If DependEach fails, no value of the batch is cached. Like Depend, it returns [ErrNoLoad] outside
// of a loader, and does nothing in a Get that bypasses the cache.
func DependEach(ctx context.Context, tagsByKey map[string][]string) error {
	d, ok := ctx.Value(dependenciesKey{}).(*dependencies)
	if !ok {
		return ErrNoLoad
	}
	if d == nil {
		return nil
	}
	var indexes []string // one for each stamp
	var stamps []stamp
	for _, index := range slices.Sorted(maps.Keys(tagsByKey)) { // see dependencies for the order
		for _, tag := range tagsByKey[index] {
			indexes = append(indexes, index)
			stamps = append(stamps, stamp{Key: userTag(tag)})
		}
	}
	err := d.stampAll(ctx, stamps)

	shared := head{stamps: d.addByKey(indexes, stamps)}
	if err != nil {
		shared.flags = uncached
	}
	d.add(&shared)
	return err
}

// IsBatch implements memohook.Load.
func (d *dependencies) IsBatch(keys any) bool {
	return d != nil && d.batch != nil && d.batch.hasPart(keys)
}

// batch is a call of LoadMany, without its type parameters.
type batch interface {
	// hasPart implements IsBatch.
	hasPart(keys any) bool

	// indexes returns a new map with the index of each key, and no stamps.
	indexes() map[string][]stamp
}

type typedBatch[K comparable, V any] struct {
	keys  []K // LoadMany has them, and may change them
	loads []*load[K, V]
}

// noteBatch is called before LoadMany gets ctx and the keys of some loads.
func noteBatch[K comparable, V any](ctx context.Context, keys []K, loads []*load[K, V]) {
	if d := dependenciesOf(ctx); d != nil && !d.frame.isReentered(ctx) {
		d.batch = &typedBatch[K, V]{keys: keys, loads: loads}
	}
}

func (b *typedBatch[K, V]) hasPart(keys any) bool {
	part, _ := keys.([]K)
	if len(part) == 0 {
		return false
	}
	for start := range len(b.keys) - len(part) + 1 {
		if &b.keys[start] == &part[0] {
			return b.hasAllKeys()
		}
	}
	return false
}

// hasAllKeys reports whether the loader has left the key of each load in the slice.
func (b *typedBatch[K, V]) hasAllKeys() bool {
	present := make(map[K]bool, len(b.keys))
	for _, key := range b.keys {
		present[key] = true
	}
	return !slices.ContainsFunc(b.loads, func(l *load[K, V]) bool { return !present[l.key] })
}

func (b *typedBatch[K, V]) indexes() map[string][]stamp {
	byKey := make(map[string][]stamp, len(b.loads))
	for _, l := range b.loads {
		byKey[fmt.Sprint(l.key)] = nil
	}
	return byKey
}

// addByKey gives stamps[i] to the key that prints as indexes[i]. It returns the stamps for which
// the batch has no such key.
func (d *dependencies) addByKey(indexes []string, stamps []stamp) (others []stamp) {
	if d.batch == nil || len(stamps) == 0 {
		return stamps
	}
	d.mu.Lock()
	isFirst := d.byKey == nil
	d.mu.Unlock()
	var byKey map[string][]stamp
	if isFirst {
		byKey = d.batch.indexes() // not under the lock, because it calls the keys' String method
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKey == nil {
		d.byKey = byKey
	}
	for i, index := range indexes {
		if earlier, isKey := d.byKey[index]; isKey {
			d.byKey[index] = append(earlier, stamps[i])
		} else {
			others = append(others, stamps[i])
		}
	}
	return others
}

// ownStamps returns the stamps that DependEach has given the key of a load, and those of the load
// itself, one for each tag. It leaves the load as it is, because its batch may be repeated.
func (l *load[K, V]) ownStamps(d *dependencies) []stamp {
	d.mu.Lock()
	hasNone := d.byKey == nil
	d.mu.Unlock()
	if hasNone {
		return l.stamps
	}
	index := fmt.Sprint(l.key)
	d.mu.Lock()
	all := slices.Concat(d.byKey[index], l.stamps)
	d.mu.Unlock()

	var merged dependencies
	merged.add(&head{stamps: all})
	return merged.stamps
}
