package sqlcache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// A write is confirmed by a poll that begins after its commit, and by a message to each other
// instance: see package leases. Concurrent writes share the poll and the messages. Neither uses the
// write's connection, so confirmation works with any connector and through PgBouncer.
//
// Even without confirmation, this instance sees a write at once, and the others within a lease. The
// exceptions are DDL, which needs a catalog comparison, and memo values, which need the follower's
// poll. If a confirmation fails for any reason but a missing acknowledgement, the instance is
// behind: it bypasses the cache until catchUp has confirmed all writes. Unless the caller's context
// caused the failure, later writes wait at most one lease, until a retry succeeds.

// retryPause is the delay between retries of a failed confirmation.
const retryPause = 100 * time.Millisecond

// confirmer confirms writes, and retries failed confirmations. It is safe for concurrent use.
type confirmer struct {
	cache *Cache

	// ddlCommits counts this instance's commits that may have included DDL.
	ddlCommits atomic.Uint64

	behind      atomic.Bool // written only while mu is held
	unconfirmed atomic.Uint64

	mu        sync.Mutex // guards following
	isFailing bool       // a confirmation has failed, and no retry has succeeded yet
	isLogged  bool       // a failure was logged since the instance fell behind
	pending   *tracking.Write
}

func (c *confirmer) isBehind() bool { return c.behind.Load() }

// confirm waits until the results that w changed are invalidated, or until a timeout. The write
// succeeds either way. ctx is the context of the write's statement or transaction, and most is
// the caller's own limit.
func (c *confirmer) confirm(ctx context.Context, w tracking.Write, most time.Duration) {
	period := c.cache.period.Load().ctx
	if period.Err() != nil {
		return
	}
	timeout := c.timeout()
	patience := patienceOf(ctx, min(timeout, most))
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	defer context.AfterFunc(period, cancel)() // without the schema, nobody has a lease
	err := c.cache.tracker.Confirm(limited, w)
	if err == nil || period.Err() != nil {
		return
	}
	c.unconfirmed.Add(1)
	if !errors.Is(err, tracking.ErrUnacknowledged) {
		isOwnLimit := limited.Err() != nil && (patience < timeout || ctx.Err() != nil)
		c.fallBehind(w, err, !isOwnLimit)
	}
}

func (c *confirmer) timeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isFailing {
		return min(c.cache.cfg.WriteTimeout, leases.WaitOut)
	}
	return c.cache.cfg.WriteTimeout
}

// fallBehind records an unconfirmed write, and bypasses the cache until catchUp has confirmed it.
// isFailure is false if the caller's context cut the wait short.
func (c *confirmer) fallBehind(w tracking.Write, cause error, isFailure bool) {
	c.mu.Lock()
	if c.pending != nil {
		w.Effect = max(w.Effect, c.pending.Effect)
		w.TaggedChanges = min(w.TaggedChanges, c.pending.TaggedChanges)
	}
	c.pending = &w
	c.isFailing = c.isFailing || isFailure
	mustLog := isFailure && !c.isLogged
	c.isLogged = c.isLogged || isFailure
	wasBehind := c.behind.Swap(true)
	c.mu.Unlock()

	if mustLog {
		c.cache.log.Warn().Err(cause).
			Msg("failed to confirm the invalidation of a write; this member bypasses the SQL cache, and other members may serve stale results")
	}
	if !wasBehind {
		c.cache.spawn(c.catchUp)
	}
}

// catchUp polls until all writes are confirmed.
func (c *confirmer) catchUp() {
	for pending := c.takePending(); pending != nil; pending = c.takePending() {
		for !c.retry(*pending) {
			if !c.cache.sleep(retryPause) {
				return
			}
		}
		c.mu.Lock()
		c.isFailing = false
		c.mu.Unlock()
	}
}

// retry tries to confirm the pending writes, and reports whether it succeeded. Writes to a server
// that is no longer polled count as confirmed: the switch of servers has reset the cache, and
// connections to the old server bypass it. So do writes to a database whose schema is gone.
func (c *confirmer) retry(pending tracking.Write) bool {
	err := c.cache.tracker.Confirm(c.cache.period.Load().ctx, pending)
	return err == nil || errors.Is(err, tracking.ErrOtherServer) || !c.cache.isStarted.Load()
}

// takePending removes and returns the unconfirmed writes, merged into one. If there are none, it
// returns nil, and the instance stops bypassing the cache.
func (c *confirmer) takePending() *tracking.Write {
	c.mu.Lock()
	pending := c.pending
	c.pending = nil
	c.behind.Store(pending != nil)
	mustLog := pending == nil && c.isLogged
	c.isLogged = c.isLogged && pending != nil
	c.mu.Unlock()
	if mustLog {
		c.cache.log.Info().Msg("all pending invalidations are confirmed; SQL caching resumed")
	}
	return pending
}

// Stats are the totals of a [Cache].
type Stats struct {
	// UnconfirmedWrites counts the writes that have returned before their invalidation.
	UnconfirmedWrites uint64

	// IsBypassing is true while a failed confirmation is being retried. All queries then go to the
	// database. A write that only timed out waiting for another instance does not cause this.
	IsBypassing bool
}

// Stats returns the totals since [New].
func (c *Cache) Stats() Stats {
	return Stats{UnconfirmedWrites: c.confirmer.unconfirmed.Load(), IsBypassing: c.confirmer.isBehind()}
}

// waitOutLeases waits for all current leases to expire, when a write cannot be confirmed by a poll.
// ctx and WriteTimeout limit the wait. It ends as soon as a look shows that no lease can exist yet.
func (c *Cache) waitOutLeases(ctx context.Context) {
	const checkEvery = 5 * time.Millisecond
	if c.isLeaseless() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patienceOf(ctx, min(leases.WaitOut, c.cfg.WriteTimeout)))
	defer cancel()
	for sleep(ctx, checkEvery) {
		if c.isLeaseless() {
			return
		}
	}
}

func (c *Cache) isLeaseless() bool {
	const lasts = leases.FirstAfter - leases.FirstAfter/20 // the server's clock may run faster
	at := c.leaselessAt.Load()
	return at != nil && time.Since(*at) < lasts
}
