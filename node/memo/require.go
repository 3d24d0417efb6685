package memo

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/inner"
)

// Errors for packages that invalidate automatically, such as pgmemo. [errors.Is] matches them on
// every member.
var (
	// ErrUntracked means that a loader tried to read data whose changes would not invalidate its
	// value.
	ErrUntracked = cause.Sentinel("memo: changes of the data cannot be tracked")

	// ErrBehind means that a value may be stale because invalidations are lagging: see
	// [Tags.Require].
	ErrBehind = inner.ErrBehind
)

// Require bounds the staleness of values that are invalidated from a change feed, as in change data
// capture. Each time the feed's consumer has caught up, it calls Require with a later deadline,
// which replaces the previous one for that tag.
//
// The deadline applies to values that have the tag, from [Config.Tags] or [Depend] or by
// inheritance. A Get of such a value on this member fails with [ErrBehind] if it begins after the
// deadline. A cache with StaleIfError keeps serving the value for that much longer. Other values
// are still served, but while any deadline is overdue, the latency of a hit grows with the number
// of its tags.
//
// A member that has lost its quorum cannot invalidate, so its consumer cannot catch up: see
// [node.ErrNoQuorum]. If the member has lacked a quorum since the last call, a Get loads the value
// instead of failing.
func (t *Tags) Require(tag string, deadline time.Time) {
	t.deadlines.set(tagDeadline{key: userTag(tag), at: max(t.store.Uptime.At(deadline), 0), called: time.Now()})
}

// tagDeadline is a call of Require.
type tagDeadline struct {
	key    string        // of the tag
	at     time.Duration // by the clock of the watches
	called time.Time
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
		if c.forbids(d, e, by) {
			return true
		}
	}
	return false
}

// isBehindForQuorum reports whether an entry is behind a deadline that could not move for lack of a
// quorum. The Get may then return only a value whose load began after it.
func (c *Cache[K, V]) isBehindForQuorum(e *entry[V], by *caller) bool {
	for _, d := range by.passed {
		if c.store.Authority.LackedQuorum(d.called) && c.forbids(d, e, by) {
			return true
		}
	}
	return false
}

func (c *Cache[K, V]) forbids(d tagDeadline, e *entry[V], by *caller) bool {
	isTooLate := by.began-d.at >= c.store.Expiry.Times().StaleIfError
	return isTooLate && slices.ContainsFunc(e.stamps, func(s stamp) bool { return s.Key == d.key })
}
