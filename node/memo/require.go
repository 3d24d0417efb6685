package memo

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// These errors are for packages that invalidate tags on a program's behalf, such as pgmemo.
// [errors.Is] finds them on all members.
var (
	// ErrUntracked means that a Load has asked for data whose changes would invalidate nothing.
	ErrUntracked = errors.New("memo: changes of the data cannot be tracked")

	// ErrBehind means that invalidations of a value may be overdue: see [Tags.Require].
	ErrBehind = errors.New("memo: the cache is behind the data")
)

// Require sets a deadline for the values that have a tag from [Config.Tags] or [Depend], or were
// made of such values. A Get of one on this node fails with [ErrBehind] if it begins after the
// deadline. A cache with StaleIfError serves them for that much longer. Other values are not
// affected, except that a hit takes time for each of its tags while any deadline has passed.
//
// Require is for a program that follows a feed of changes. Each time that it has caught up, it
// moves the deadline. A call replaces the last one with the same tag.
func (t *Tags) Require(tag string, deadline time.Time) {
	t.deadlines.set(tagDeadline{key: userTag(tag), at: max(deadline.Sub(t.store.Started), 0)})
}

// tagDeadline is a call of Require.
type tagDeadline struct {
	key string        // of the tag
	at  time.Duration // by the clock of the watches
}

// deadlines is safe for concurrent use.
type deadlines struct {
	mu     sync.Mutex                    // orders the changes of sorted
	sorted atomic.Pointer[[]tagDeadline] // the earliest one first; nil or not empty
}

func (d *deadlines) set(next tagDeadline) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var all []tagDeadline
	if last := d.sorted.Load(); last != nil {
		all = slices.DeleteFunc(slices.Clone(*last), func(old tagDeadline) bool { return old.key == next.key })
	}
	all = slices.Insert(all, countPassed(all, next.at), next)
	d.sorted.Store(&all)
}

// passed returns the deadlines that have passed. A Get must call it before it checks any stamps.
// Otherwise a deadline could move after invalidations that the Get has not seen.
func (d *deadlines) passed(now time.Duration) []tagDeadline {
	sorted := d.sorted.Load()
	if sorted == nil {
		return nil
	}
	return (*sorted)[:countPassed(*sorted, now)]
}

func countPassed(sorted []tagDeadline, now time.Duration) (count int) {
	for count < len(sorted) && sorted[count].at <= now {
		count++
	}
	return count
}

// isBehind reports whether a Get must not return an entry because of a deadline.
func (c *Cache[K, V]) isBehind(e *entry[V], by *caller) bool {
	for _, d := range by.passed {
		isTooLate := by.began-d.at >= c.store.Expiry.Times().StaleIfError
		if isTooLate && slices.ContainsFunc(e.stamps, func(s stamp) bool { return s.Key == d.key }) {
			return true
		}
	}
	return false
}
