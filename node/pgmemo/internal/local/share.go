package local

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// Without sharing, each instance would load each result, again after each write. A result has the
// clock of its load, and clocks mean the same on all instances. So the receiver checks it like one
// of its own. Results that exceed a bound, or that a slow instance has no time for, are not sent.

const (
	// An instance sends at most maxSharedBytes in each sharePause to each other one, or 12.5 MiB/s.
	maxSharedBytes = 256 << 10
	sharePause     = 20 * time.Millisecond

	shareTimeout = time.Second
)

// sharing is the part of a Cache that this file uses.
type sharing struct {
	wake   chan struct{} // has a signal if results may be waiting
	isBusy sync.Map      // has the IDs of the instances to which a message is under way

	mu      sync.Mutex // guards following
	waiting []loaded
	bytes   int64
}

func (c *Cache) share(r loaded) {
	s := &c.sharing
	bytes := r.value.Size() + int64(8*len(r.tags)) // more than its encoding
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
		c.store.keep(r, c.begun.Load()+1)
	}
	return nil
}

// WarnOfCatalog raises the CatalogWarnings of this instance, and of the others in the last poll's
// list that answer within a lease.
func (c *Cache) WarnOfCatalog(ctx context.Context) {
	c.warnings.Add(1)
	ctx, cancel := context.WithTimeout(ctx, leases.Duration)
	defer cancel()
	var sends sync.WaitGroup
	for _, to := range c.cfg.Leases.Reachable() {
		sends.Go(func() {
			_ = c.cfg.Send(ctx, to, []byte{catalogMessage}) // what that instance knows also expires
		})
	}
	sends.Wait()
}

// CatalogWarnings counts the calls of WarnOfCatalog. They are for the DDL that polls do not show,
// such as a new trigger on a table that no cached query reads.
func (c *Cache) CatalogWarnings() uint64 { return c.warnings.Load() }
