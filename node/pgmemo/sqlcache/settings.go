package sqlcache

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Only a connection with the role and search_path of the cache's own uses the cache. ALTER ROLE and
// ALTER DATABASE change these only for new connections, so both pools replace their older ones.

// renewalPause limits the connections that are opened to look for such a change. A program may also
// have connections whose settings always differ.
const renewalPause = 10 * time.Second

// compareSettings is called for a query that is not cached, perhaps because of such a change.
func (cn *conn) compareSettings() {
	c := cn.cache
	if !errors.Is(c.tracker.CheckSession(cn.session.Session), tracking.ErrOtherSettings) {
		return
	}
	cn.isOutdated = cn.isOutdated || cn.session.Settings == cn.acceptedSettings
	c.renewals.Do(func() { c.spawn(c.renewSettings) })
}

func (c *Cache) renewSettings() {
	ctx, cancel := context.WithTimeout(c.life, analysisTimeout)
	defer cancel()
	if err := c.tracker.RenewSettings(ctx); err != nil {
		c.log.Debug().Err(err).Msg("failed to read the role and search_path of a new connection")
	}
}
