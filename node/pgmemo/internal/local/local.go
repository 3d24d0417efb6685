// Package local keeps the results of sqlcache in one process, and decides whether one may be
// served.
//
// # The rule
//
// A hit needs a poll that began after the last answer of a database to this process, and less than
// a lease ago.
//
// An answer, such as rows, a lock or an error, can reveal only commits that precede it. A later
// poll sees all those commits, and invalidates the results that they changed. So no hit is older
// than anything that the instance has seen. Package leases explains why the time limit also makes
// hits reflect the writes of other instances.
//
// # Files
//
//	local.go     the rule, and the path of a hit
//	process.go   which poll the hits of a process need
//	polls.go     polls, and the changes that writers announce
//	clock.go     the server's time
//	store.go     the results, and when each tag has changed
//	share.go     how new results reach the other instances
//	messages.go  the encoding of changes and results
package local

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// Value is a query result. It is immutable.
type Value interface {
	// Size estimates the value's memory use in bytes.
	Size() int64

	// Marshal encodes the value for other instances. If it fails, the value is not shared.
	Marshal() ([]byte, error)
}

// Config configures a Cache.
type Config struct {
	Process  *Process
	Database Database
	Leases   *leases.List

	// Send sends a message to another instance, which passes it to Receive.
	Send func(ctx context.Context, to leases.Instance, message []byte) error

	Unmarshal func([]byte) (Value, error)
	MaxBytes  int64 // applies separately to own results and to unused received ones

	Strict bool          // each hit needs a poll
	Poll   time.Duration // the interval of background polls; if zero, there are none
	MaxLag time.Duration // hits stop once the last check for DDL is this old
}

// Cache holds the query results of one instance. It is safe for concurrent use.
type Cache struct {
	cfg     Config
	process *Process
	store   *store
	polled  atomic.Pointer[polled]

	tableWarnings, ddlWarnings atomic.Uint64

	polls   polls
	sharing sharing

	life    context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

// polled is the state after a poll whose changes are in the store. It is immutable.
type polled struct {
	number    uint64
	readAt    time.Time // start of the last poll that read the list of leases
	hasLease  bool      // that list granted this instance a lease
	hasTagged bool      // see News.HasTagged
	clock     clockReading

	comparedAt      time.Time     // DDL from before this time has been noticed
	comparisonPause time.Duration // see News.ComparisonPause
}

// isComparisonOlder reports whether the last check for DDL is pauses * comparisonPause old or more.
func (p *polled) isComparisonOlder(now time.Time, pauses time.Duration) bool {
	return now.Sub(p.comparedAt) >= pauses*p.comparisonPause
}

func (p *polled) isLeased(now time.Time) bool {
	return p.hasLease && elapsed(p.readAt, now) < leases.Duration
}

// elapsed returns the larger of monotonic and wall time, as a suspend stops the monotonic clock.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// Start returns a Cache that polls on demand until Close. It serves no hit before its first poll.
func Start(cfg Config) *Cache {
	c := &Cache{cfg: cfg, process: cfg.Process, store: newStore(cfg.MaxBytes)}
	c.polled.Store(new(polled))
	c.polls.wake = make(chan struct{}, 1)
	c.sharing.wake = make(chan struct{}, 1)
	c.life, c.stop = context.WithCancel(context.Background())
	c.running.Go(c.runPolls)
	c.running.Go(c.runSharing)
	return c
}

// Close stops the polls and frees all results. No hit is served afterwards.
func (c *Cache) Close() {
	c.stop()
	c.running.Wait()
	c.store.resize(0)
}

// The errors of Get, besides those of a poll.
var (
	ErrMissing     = errors.New("the result is not cached")
	ErrInvalidated = fmt.Errorf("%w any more", ErrMissing)
	ErrBehind      = errors.New("schema changes have not been checked for MaxLag")
	ErrClosed      = errors.New("the cache is closed")
)

// Get returns a result if the rule in the package comment allows a hit. It waits for a poll only if
// the result is cached, and for at most the duration patience.
func (c *Cache) Get(ctx context.Context, key string, patience time.Duration) (Value, error) {
	values, err := c.GetAll(ctx, []string{key}, patience)
	if err != nil {
		return nil, err
	}
	return values[0], nil
}

// GetAll is like Get, but returns the results of all keys or none. They are validated together, so
// they are consistent with one snapshot, even if they were loaded at different times.
func (c *Cache) GetAll(ctx context.Context, keys []string, patience time.Duration) ([]Value, error) {
	// Load c.polled before the entries, so that the store already has that poll's invalidations.
	now, needed, last := time.Now(), c.process.needed.Load(), c.polled.Load()
	entries, values := make([]*entry, len(keys)), make([]Value, len(keys))
	var neededByEntries uint64
	for i, key := range keys {
		e, err := c.store.find(key, c.cfg.Unmarshal)
		if err != nil {
			c.NoteUncached()
			return nil, err
		}
		entries[i], values[i] = e, e.value
		neededByEntries = max(neededByEntries, e.neededPoll)
	}
	needed = max(needed, neededByEntries)
	if c.cfg.Strict || !last.isLeased(now) || last.isComparisonOlder(now, pausesOfHits) {
		needed = c.process.nextPoll()
	}

	mustWait := last.number < needed
	if mustWait {
		if err := c.awaitPoll(ctx, needed, patience); err != nil {
			return nil, err
		}
		last = c.polled.Load()
	} else {
		c.refresh(now, last)
	}
	switch {
	case (mustWait || len(keys) > 1) && !c.store.areCurrent(keys, entries):
		return nil, ErrInvalidated
	case c.life.Err() != nil:
		return nil, ErrClosed
	case now.Sub(last.comparedAt) >= c.cfg.MaxLag:
		return nil, ErrBehind
	}
	// A result from another instance may show a commit that the process's other caches lack.
	c.process.require(neededByEntries)
	return values, nil
}

// Has reports whether a result is cached, and not known to be invalidated.
func (c *Cache) Has(key string) bool { return c.store.has(key) }

// Drop removes a result from this instance. Keep never replaces a valid result, so call Drop first.
func (c *Cache) Drop(key string) { c.store.drop(key) }

// Load collects the tags of a result. It is not safe for concurrent use.
type Load struct {
	store *store
	mark  mark
	tags  []tagID
}

// BeginLoad starts a Load at the current position. Call it before the query or any tag lookup.
func (c *Cache) BeginLoad() *Load { return &Load{store: c.store, mark: c.store.now()} }

// Fork returns a Load with the starting position of l and no tags, for a part of l's result.
func (l *Load) Fork() *Load { return &Load{store: l.store, mark: l.mark} }

// Depend makes the result depend on tags, named as p2pcache.news_after reports them.
func (l *Load) Depend(tags ...string) {
	for _, tag := range tags {
		l.tags = append(l.tags, idOf(tag))
	}
}

// Stamp makes the result depend on tag, and returns a number that changes whenever the tag is
// invalidated. Use it only for the tags of analyses, because the number of stamps is limited.
func (l *Load) Stamp(tag string) uint64 {
	l.Depend(tag)
	return l.store.stamp(idOf(tag))
}

// Keep caches the result of l and sends it to other instances, unless it is known to be stale.
func (c *Cache) Keep(l *Load, key string, value Value) {
	r := loaded{key: key, mark: l.mark, tags: l.tags, value: value}
	if c.store.keep(r, c.process.nextPoll()) {
		c.share(r)
	}
}

// Definitions returns a counter that grows with each schema change that a poll has found. It also
// grows whenever the value of Load.Stamp changes for any tag.
func (c *Cache) Definitions() uint64 { return c.store.definitions.Load() }

// SetPurge records the stamp of the latest purge. If the stamp has changed, it drops all results
// and returns true. Instances accept each other's results only if their stamps are equal.
func (c *Cache) SetPurge(stamp string) bool { return c.store.setPurge(stamp) }

// Resize changes Config.MaxBytes.
func (c *Cache) Resize(maxBytes int64) { c.store.resize(maxBytes) }

// Usage says how much a part of the cache holds.
type Usage struct {
	Entries   int
	Bytes     int64
	Evictions uint64
}

// Usage returns the totals for results loaded or hit here, and for received results not yet used.
func (c *Cache) Usage() (own, received Usage) { return c.store.usage() }
