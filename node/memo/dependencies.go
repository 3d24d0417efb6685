package memo

import (
	"context"
	"slices"
	"sync"
	"time"
)

// dependencies collects what the Gets of a Load have returned. It is safe for concurrent use.
//
// The stamps keep the order of the Gets. So the next value of a key mostly has them in the same
// order, and its watch need not look up those that are unchanged.
type dependencies struct {
	mu      sync.Mutex // guards following
	stamps  []stamp    // one for each tag
	byTag   map[string]int
	expires time.Time // zero: never
}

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

// add adds a value whose life counts from a time. It does nothing if d is nil.
func (d *dependencies) add(stamps []stamp, from time.Time, life time.Duration) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expectLocked(len(stamps))
	for _, s := range stamps {
		if i, ok := d.byTag[s.Key]; ok {
			mergeStamp(&d.stamps[i], s)
		} else {
			d.byTag[s.Key] = len(d.stamps)
			d.stamps = append(d.stamps, s)
		}
	}
	if end := from.Add(life); life > 0 && (d.expires.IsZero() || end.Before(d.expires)) {
		d.expires = end
	}
}

// mergeStamp notes a second stamp of a tag. If the tag has changed during the load, the value is
// outdated already.
func mergeStamp(first *stamp, second stamp) {
	if first.Value != second.Value {
		first.Value = ""
	}
}

// with returns the stamps together with those of a value's own tags, which differ from each other.
func (d *dependencies) with(own []stamp) (all []stamp, expires time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all = append(slices.Grow(all, len(d.stamps)+len(own)), d.stamps...)
	for _, s := range own {
		if i, ok := d.byTag[s.Key]; ok {
			mergeStamp(&all[i], s)
		} else {
			all = append(all, s)
		}
	}
	return all, d.expires
}
