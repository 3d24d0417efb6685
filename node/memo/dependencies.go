package memo

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// ErrNoLoad means that a context is not that of a [Config.Load] or [Config.LoadMany].
var ErrNoLoad = errors.New("memo: the context is not that of a Load")

// Depend adds tags that protect only the data that a Load reads after the call. So call it first,
// and then query: an invalidation between an earlier query and Depend is missed. To depend on what
// a query has returned, such as an author's id, read that id, call Depend, and then read the
// author.
//
// The tags are those of [Tags.Remove]. ctx is that of the Load, or is derived from it; otherwise
// Depend returns [ErrNoLoad]. In a LoadMany, all values get the tags. If Depend fails, the value is
// not cached. In a Get that bypasses the cache, it does nothing.
func Depend(ctx context.Context, tags ...string) error {
	d, ok := ctx.Value(dependenciesKey{}).(*dependencies)
	if !ok {
		return ErrNoLoad
	}
	if d == nil {
		return nil
	}
	_, err := d.depend(ctx, tags)
	return err
}

// Stamp is [Depend] for one tag, and returns the stamp that the value gets for it. A stamp is a
// short string of any bytes that changes with each invalidation of its tag. So a Load may reuse
// what an earlier one has read after Stamp, if both have got the same stamp.
//
// Unlike Depend, it also returns [ErrNoLoad] in a Get that bypasses the cache.
func Stamp(ctx context.Context, tag string) (string, error) {
	d := dependenciesOf(ctx)
	if d == nil {
		return "", ErrNoLoad
	}
	stamps, err := d.depend(ctx, []string{tag})
	return stamps[0].Value, err
}

func (d *dependencies) depend(ctx context.Context, tags []string) ([]stamp, error) {
	stamps := make([]stamp, len(tags))
	for i, tag := range tags {
		stamps[i].Key = userTag(tag)
	}
	now, err := d.tags.read(ctx, appendTags(nil, stamps))
	err = fillIn(stamps, now, err)
	added := head{stamps: stamps}
	if err != nil {
		added.flags = uncached
	}
	d.add(&added, time.Time{})
	return stamps, err
}

// SetTTL replaces the cache's TTL, or its NegativeTTL, for the value that a Load is about to
// return. The value still expires with the values that it was made of. A ttl of 0 changes nothing,
// and with a negative one, neither the value nor what is made of it is cached.
//
// ctx is that of the Load, or is derived from it; otherwise SetTTL does nothing. In a LoadMany, the
// call is about all values. Of several calls, the shortest ttl counts.
func SetTTL(ctx context.Context, ttl time.Duration) {
	d := dependenciesOf(ctx)
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if ttl < 0 {
		d.flags |= uncached
	} else {
		d.ttl = shorter(d.ttl, ttl)
	}
}

// dependencies collects what a Load has read. It is safe for concurrent use.
//
// The stamps keep the order of the Gets. So the next value of a key mostly has them in the same
// order, and its watch need not look up those that are unchanged.
type dependencies struct {
	tags *Tags

	mu      sync.Mutex // guards following
	stamps  []stamp    // one for each tag
	byTag   map[string]int
	flags   flags         // those that a value inherits
	expires time.Time     // of the first part; zero: never
	ttl     time.Duration // of SetTTL
	due     []duePart
}

// dependenciesKey is the context key of the *dependencies of a Load. They are nil if the Load
// bypasses the cache.
type dependenciesKey struct{}

// dependenciesOf returns those of the Load that has got a context, or nil.
func dependenciesOf(ctx context.Context) *dependencies {
	d, _ := ctx.Value(dependenciesKey{}).(*dependencies)
	return d
}

// expect makes room for so many stamps, unless there are some already. It does nothing if d is nil.
func (d *dependencies) expect(stamps int) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expectLocked(stamps)
}

func (d *dependencies) expectLocked(stamps int) {
	if d.byTag == nil {
		d.stamps, d.byTag = make([]stamp, 0, stamps), make(map[string]int, stamps)
	}
}

// add adds a part that expires at a time, or never if that is zero.
func (d *dependencies) add(part *head, expires time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expectLocked(len(part.stamps))
	for _, s := range part.stamps {
		if i, ok := d.byTag[s.Key]; ok {
			mergeStamp(&d.stamps[i], s)
		} else {
			d.byTag[s.Key] = len(d.stamps)
			d.stamps = append(d.stamps, s)
		}
	}
	d.flags |= part.flags & (uncached | textTags)
	if !expires.IsZero() && (d.expires.IsZero() || expires.Before(d.expires)) {
		d.expires = expires
	}
}

// addUnknown adds a part of a cache that may follow from any data, such as an error. Its empty
// stamp is never current. It does nothing if d is nil.
func (d *dependencies) addUnknown(cache string) {
	if d != nil {
		d.add(&head{flags: uncached, stamps: []stamp{{Key: cacheTag(cache)}}}, time.Time{})
	}
}

func (d *dependencies) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.stamps)
}

// mergeStamp notes a second stamp of a tag. If the tag has changed during the load, the value is
// outdated already.
func mergeStamp(first *stamp, second stamp) {
	if first.Value != second.Value {
		first.Value = ""
	}
}

// with returns the head of a value with some tags of its own, which differ from each other. Its
// life is that of SetTTL. expires is when its first part does.
func (d *dependencies) with(own []stamp) (h head, expires time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := append(slices.Grow([]stamp(nil), len(d.stamps)+len(own)), d.stamps...)
	for _, s := range own {
		if i, ok := d.byTag[s.Key]; ok {
			mergeStamp(&all[i], s)
		} else {
			all = append(all, s)
		}
	}
	return head{flags: d.flags, life: d.ttl, stamps: all}, d.expires
}
