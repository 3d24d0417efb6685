package sqlcache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// A write is confirmed by a poll that begins after its commit. Concurrent writes on all instances
// share one. That needs nothing of the write's own connection, so it works with any connector,
// through PgBouncer, and with the triggers of any release.
//
// If a write cannot be confirmed in time, the instance is behind: it bypasses the cache, and
// further writes do not wait. Once a poll has succeeded, writes wait again, and one more poll
// covers those that have not.

// retryPause is the time between the attempts of an instance that is behind.
const retryPause = 100 * time.Millisecond

// confirmer is safe for concurrent use.
type confirmer struct {
	cache *Cache

	// catalog counts the commits of this instance whose texts have had DDL.
	catalog atomic.Uint64

	behind      atomic.Bool // it changes under mu
	unconfirmed atomic.Uint64

	mu        sync.Mutex // guards following
	skipsWait bool
	hasDebt   bool             // a write has returned unconfirmed since the last attempt began
	debtor    analysis.Session // of that write
}

func (c *confirmer) isBehind() bool { return c.behind.Load() }

// confirm waits until the commits of a session are invalidated, or gives up.
func (c *confirmer) confirm(s analysis.Session, effect analysis.Effect) {
	if c.cache.life.Err() != nil || c.postponeIfFailing(s) {
		return
	}
	ctx, cancel := context.WithTimeout(c.cache.life, c.cache.cfg.WriteTimeout)
	defer cancel()
	err := c.cache.tracker.Confirm(ctx, s, effect)
	if err == nil || c.cache.life.Err() != nil {
		return
	}
	c.mu.Lock()
	c.postponeLocked(s)
	wasBehind := c.behind.Swap(true)
	c.mu.Unlock()
	if !wasBehind {
		c.cache.log.Warn().Err(err).
			Msg("failed to confirm the invalidation of a write; this member bypasses the SQL cache, and other members may serve stale results")
		c.cache.spawn(c.catchUp)
	}
}

func (c *confirmer) postponeIfFailing(s analysis.Session) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.skipsWait {
		c.postponeLocked(s)
	}
	return c.skipsWait
}

func (c *confirmer) postponeLocked(s analysis.Session) {
	c.skipsWait, c.hasDebt, c.debtor = true, true, s
	c.unconfirmed.Add(1)
}

// catchUp polls until all writes are confirmed.
func (c *confirmer) catchUp() {
	life := c.cache.life
	for debtor, ok := c.takeDebt(); ok; debtor, ok = c.takeDebt() {
		for !c.settle(debtor) {
			select {
			case <-life.Done():
				return
			case <-time.After(retryPause):
			}
		}
		c.mu.Lock()
		c.skipsWait = false
		c.mu.Unlock()
	}
	c.cache.log.Info().Msg("all pending invalidations are confirmed; SQL caching resumed")
}

// settle reports whether the writes so far are confirmed. Those on a server that is no longer
// polled count as such: the change of the server has caused a reset, and the connections to the
// former one use no cache.
func (c *confirmer) settle(debtor analysis.Session) bool {
	err := c.cache.tracker.Confirm(c.cache.life, debtor, analysis.Anything)
	return err == nil || errors.Is(err, tracking.ErrOtherServer)
}

// takeDebt returns the session of the last unconfirmed write. If there is none, the instance is no
// longer behind.
func (c *confirmer) takeDebt() (_ analysis.Session, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ok = c.hasDebt
	c.hasDebt = false
	c.behind.Store(ok)
	return c.debtor, ok
}

// Stats are the totals of a [Cache].
type Stats struct {
	// UnconfirmedWrites counts the writes that have returned before their invalidation.
	UnconfirmedWrites uint64

	// IsBypassing is true while one of them is still not confirmed.
	IsBypassing bool
}

// Stats returns the totals since [New].
func (c *Cache) Stats() Stats {
	return Stats{UnconfirmedWrites: c.confirmer.unconfirmed.Load(), IsBypassing: c.confirmer.isBehind()}
}
