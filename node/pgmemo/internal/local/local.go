// Package local keeps the results of sqlcache in one process, and decides whether one may be
// served.
//
// # The rule
//
// A hit needs a poll that began after the database's last answer to this instance, and less than a
// lease ago.
//
// An answer, such as rows, a lock or an error, can show only commits from before it. A later poll
// has all of these, and invalidates the results that they have changed. So no hit is older than
// anything that the instance has seen. Package leases says why the second half of the rule makes
// it see the writes of other instances.
//
// # Files
//
//	local.go     the rule, and the path of a hit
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

// Value is a result. It is immutable.
type Value interface {
	// Size estimates its memory in bytes.
	Size() int64

	// Marshal encodes it for other instances. If that fails, it is not shared.
	Marshal() ([]byte, error)
}

// Config is what a Cache needs.
type Config struct {
	Database Database
	Leases   *leases.List

	// Send sends a message to another instance, which passes it to Receive.
	Send func(ctx context.Context, to leases.Instance, message []byte) error

	Unmarshal func([]byte) (Value, error)
	MaxBytes  int64 // of its own results, and separately of those that it has received

	Strict bool          // each hit needs a poll
	Poll   time.Duration // the pause between polls without a caller; none if zero
	MaxLag time.Duration // the age of the catalog's last comparison at which hits end
}

// Cache is safe for concurrent use.
type Cache struct {
	cfg   Config
	store *store

	// Polls are numbered in the order of their starts.
	begun  atomic.Uint64 // the number of the last one that has begun
	needed atomic.Uint64 // the first one that begins after the last answer
	polled atomic.Pointer[polled]

	warnings atomic.Uint64 // see CatalogWarnings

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
	hasLease  bool      // in that list
	hasTagged bool      // see News.HasTagged
	clock     clockReading

	comparedAt      time.Time     // DDL from before this time has been noticed
	comparisonPause time.Duration // see News.ComparisonPause
}

// isComparisonOlder reports whether the catalog was last compared more than some pauses ago.
func (p *polled) isComparisonOlder(now time.Time, pauses time.Duration) bool {
	return now.Sub(p.comparedAt) >= pauses*p.comparisonPause
}

func (p *polled) isLeased(now time.Time) bool {
	return p.hasLease && elapsed(p.readAt, now) < leases.Duration
}

// elapsed allows for a monotonic clock that stands still while the machine is suspended.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// Start returns a Cache that polls on demand until Close. It serves no hit before its first poll.
func Start(cfg Config) *Cache {
	c := &Cache{cfg: cfg, store: newStore(cfg.MaxBytes)}
	c.polled.Store(new(polled))
	c.polls.wake = make(chan struct{}, 1)
	c.sharing.wake = make(chan struct{}, 1)
	c.life, c.stop = context.WithCancel(context.Background())
	c.running.Go(c.runPolls)
	c.running.Go(c.runSharing)
	return c
}

// Close ends the hits, and releases the memory.
func (c *Cache) Close() {
	c.stop()
	c.running.Wait()
	c.store.resize(0)
}

// RequirePoll makes later hits wait for a poll that begins after the call. Call it after each
// response of the database, before the program can act on it.
func (c *Cache) RequirePoll() {
	next := c.begun.Load() + 1
	for {
		needed := c.needed.Load()
		if needed >= next || c.needed.CompareAndSwap(needed, next) {
			return
		}
	}
}

// The errors of Get, besides those of a poll.
var (
	ErrMissing     = errors.New("the result is not cached")
	ErrInvalidated = fmt.Errorf("%w any more", ErrMissing)
	ErrBehind      = errors.New("schema changes have not been checked for MaxLag")
	ErrClosed      = errors.New("the cache is closed")
)

// Get returns a result if the rule allows it. It waits for a poll only if it has the result, and
// for at most patience.
func (c *Cache) Get(ctx context.Context, key string, patience time.Duration) (Value, error) {
	values, err := c.GetAll(ctx, []string{key}, patience)
	if err != nil {
		return nil, err
	}
	return values[0], nil
}

// GetAll is Get for several results, or none. They are validated together, so all are those of one
// snapshot, whenever each was loaded.
func (c *Cache) GetAll(ctx context.Context, keys []string, patience time.Duration) ([]Value, error) {
	// These are read first, so that the store has at least the changes of that poll.
	now, needed, last := time.Now(), c.needed.Load(), c.polled.Load()
	entries, values := make([]*entry, len(keys)), make([]Value, len(keys))
	for i, key := range keys {
		e, err := c.store.find(key, c.cfg.Unmarshal)
		if err != nil {
			c.NoteUncached()
			return nil, err
		}
		entries[i], values[i] = e, e.value
		needed = max(needed, e.neededPoll)
	}
	if c.cfg.Strict || !last.isLeased(now) || last.isComparisonOlder(now, pausesOfHits) {
		needed = c.begun.Load() + 1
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
	return values, nil
}

// Has reports whether a result is cached, and not known to be invalidated.
func (c *Cache) Has(key string) bool { return c.store.has(key) }

// Drop removes a result from this instance, so that Keep can replace it although it is valid.
func (c *Cache) Drop(key string) { c.store.drop(key) }

// Load collects the tags of a result. It is not safe for concurrent use.
type Load struct {
	store *store
	mark  mark
	tags  []tagID
}

// BeginLoad must be called before the query, and before anything that its tags are derived from.
func (c *Cache) BeginLoad() *Load { return &Load{store: c.store, mark: c.store.now()} }

// Fork returns a Load without tags that has begun together with l, for a part of its result.
func (l *Load) Fork() *Load { return &Load{store: l.store, mark: l.mark} }

// Depend adds tags, by their names in p2pcache.news_after.
func (l *Load) Depend(tags ...string) {
	for _, tag := range tags {
		l.tags = append(l.tags, idOf(tag))
	}
}

// Stamp is Depend for one tag, and also returns a number that is another one after each change of
// the tag. It is for the few tags of analyses.
func (l *Load) Stamp(tag string) uint64 {
	l.Depend(tag)
	return l.store.stamp(idOf(tag))
}

// Keep caches the result of a Load, unless that is known to be outdated, and shares it.
func (c *Cache) Keep(l *Load, key string, value Value) {
	r := loaded{key: key, mark: l.mark, tags: l.tags, value: value}
	if c.store.keep(r, c.begun.Load()+1) {
		c.share(r)
	}
}

// Definitions returns a number that grows with each schema change that polls have shown, and so
// whenever a Stamp has changed.
func (c *Cache) Definitions() uint64 { return c.store.definitions.Load() }

// SetPurge drops all results unless the last call had the same stamp, and reports whether it has.
// Instances accept each other's results only if their stamps are equal.
func (c *Cache) SetPurge(stamp string) bool { return c.store.setPurge(stamp) }

// Resize changes Config.MaxBytes.
func (c *Cache) Resize(maxBytes int64) { c.store.resize(maxBytes) }

// Usage says how much a part of the cache holds.
type Usage struct {
	Entries   int
	Bytes     int64
	Evictions uint64
}

// Usage returns that of the results which this instance has used, and that of the others.
func (c *Cache) Usage() (own, received Usage) { return c.store.usage() }
