package local

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

const (
	// clockMargin allows for small adjustments of the server's clock.
	clockMargin = 5 * time.Millisecond

	// The two clocks' rates are assumed to differ by at most 1/maxDrift, as in package leases.
	maxDrift = 20
)

// clockReading is the server's time at some moment of a poll.
type clockReading struct {
	server       time.Time
	began, ended time.Time // start and end of the poll, by the local clock
}

// ServerTime returns bounds on the server's clock during the local interval [from, to]. If no poll
// has ended within leases.Duration, it waits for one, for at most the duration patience.
func (c *Cache) ServerTime(ctx context.Context, from, to time.Time, patience time.Duration) (earliest, latest time.Time, _ error) {
	r := c.polled.Load().clock
	if elapsed(r.ended, time.Now()) >= leases.Duration {
		if err := c.awaitPoll(ctx, c.process.nextPoll(), patience); err != nil {
			return earliest, latest, err
		}
		r = c.polled.Load().clock
	}
	least, most := from.Sub(r.ended), to.Sub(r.began)
	earliest = r.server.Add(least - least.Abs()/maxDrift - clockMargin)
	latest = r.server.Add(most + most.Abs()/maxDrift + clockMargin)
	return earliest, latest, nil
}
