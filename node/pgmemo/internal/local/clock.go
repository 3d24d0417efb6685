package local

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

const (
	// clockMargin is for small corrections of the server's clock.
	clockMargin = 5 * time.Millisecond

	// The rates of two clocks differ by at most one part in maxDrift, as for the leases.
	maxDrift = 20
)

// clockReading is the server's time at some moment of a poll.
type clockReading struct {
	server       time.Time
	began, ended time.Time // the poll, by this machine's clock
}

// ServerTime returns what the server's clock may have shown between two times of this machine. It
// waits for a poll unless there was one within a lease, as there is for a hit.
func (c *Cache) ServerTime(ctx context.Context, from, to time.Time, patience time.Duration) (earliest, latest time.Time, _ error) {
	r := c.polled.Load().clock
	if elapsed(r.ended, time.Now()) >= leases.Duration {
		if err := c.awaitPoll(ctx, c.begun.Load()+1, patience); err != nil {
			return earliest, latest, err
		}
		r = c.polled.Load().clock
	}
	least, most := from.Sub(r.ended), to.Sub(r.began)
	earliest = r.server.Add(least - least.Abs()/maxDrift - clockMargin)
	latest = r.server.Add(most + most.Abs()/maxDrift + clockMargin)
	return earliest, latest, nil
}
