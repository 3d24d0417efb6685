package local

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// Instances send each other new results, so that only one reloads a result after a write. A result
// carries the clock of its load, which means the same on all instances, so the receiver validates
// it like a local result. Results over a size limit, or for a busy receiver, are not sent.
// The number of messages grows with the square of the instances, which limits the cache to about a
// dozen of them.

const (
	// Each receiver gets at most maxSharedBytes per sharePause from one sender, or 12.5 MiB/s.
	maxSharedBytes = 256 << 10
	sharePause     = 20 * time.Millisecond

	shareTimeout = time.Second
)

// sharing is a Cache's queue of results to send to other instances.
type sharing struct {
	wake   chan struct{} // has a signal if results may be waiting
	isBusy sync.Map      // has the IDs of the instances to which a message is under way

	mu      sync.Mutex // guards following
	waiting []loaded
	bytes   int64
}

func (c *Cache) share(r loaded) {
	s := &c.sharing
	bytes := r.value.Size() + int64(8*len(r.tags)) // overestimates the encoded size
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes+bytes > 4*maxSharedBytes {
		return
	}
	s.waiting = append(s.waiting, r)
	s.bytes += bytes
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (c *Cache) runSharing() {
	for {
		select {
		case <-c.life.Done():
			return
		case <-c.sharing.wake:
		}
		c.sendWaiting()
		select {
		case <-c.life.Done():
		case <-time.After(sharePause):
		}
	}
}

func (c *Cache) sendWaiting() {
	s := &c.sharing
	s.mu.Lock()
	waiting := s.waiting
	s.waiting, s.bytes = nil, 0
	s.mu.Unlock()

	others := c.cfg.Leases.Reachable()
	if len(others) == 0 {
		return
	}
	message := marshalResults(waiting, maxSharedBytes)
	if message == nil {
		return
	}
	for _, to := range others {
		if _, isBusy := s.isBusy.LoadOrStore(to.ID, nil); isBusy {
			continue
		}
		c.running.Go(func() {
			defer s.isBusy.Delete(to.ID)
			ctx, cancel := context.WithTimeout(c.life, shareTimeout)
			defer cancel()
			_ = c.cfg.Send(ctx, to, message) // if it fails, that instance loads the results too
		})
	}
}

func (c *Cache) receiveResults(message []byte) error {
	results, err := unmarshalResults(message)
	if err != nil {
		return err
	}
	for _, r := range results {
		c.store.keep(r, c.process.nextPoll())
	}
	return nil
}

// WarnOfTable announces that this instance may be the first to cache results from a table. It
// increments TableWarnings here and on the other instances.
func (c *Cache) WarnOfTable(ctx context.Context) {
	c.tableWarnings.Add(1)
	c.warn(ctx, tableMessage)
}

// WarnOfDDL increments DDLWarnings on the other instances. Polls miss some DDL, such as a new
// trigger on a table that no cached query reads.
func (c *Cache) WarnOfDDL(ctx context.Context) { c.warn(ctx, ddlMessage) }

// warn sends a message to the reachable instances, and waits at most leases.Duration for replies.
func (c *Cache) warn(ctx context.Context, message byte) {
	ctx, cancel := context.WithTimeout(ctx, leases.Duration)
	defer cancel()
	var sends sync.WaitGroup
	for _, to := range c.cfg.Leases.Reachable() {
		sends.Go(func() {
			_ = c.cfg.Send(ctx, to, []byte{message}) // surveys and refusals also expire by age
		})
	}
	sends.Wait()
}

// TableWarnings counts the calls of WarnOfTable on any instance.
func (c *Cache) TableWarnings() uint64 { return c.tableWarnings.Load() }

// DDLWarnings counts the calls of WarnOfDDL on other instances.
func (c *Cache) DDLWarnings() uint64 { return c.ddlWarnings.Load() }
