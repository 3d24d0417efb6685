package memcached

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/clientaddr"
)

// delayedFlush is the flush that a client has asked for with a delay. As in memcached, there is
// one at most, and any later flush replaces it.
type delayedFlush struct {
	mu      sync.Mutex
	timer   *time.Timer    // guarded by mu; nil if there has been none
	running sync.WaitGroup // the timers that have neither been stopped nor run to their end
}

// replace cancels the flush that waits, and reports whether there was one. Unless flush is nil, it
// is called after the delay.
func (d *delayedFlush) replace(delay time.Duration, flush func()) (cancelled bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if cancelled = d.timer != nil && d.timer.Stop(); cancelled {
		d.running.Done()
	}
	if flush != nil {
		d.running.Add(1)
		d.timer = time.AfterFunc(delay, func() {
			defer d.running.Done()
			flush()
		})
	}
	return cancelled
}

// flushAll empties the cache, now or at a later time.
func (s *Server) flushAll(at expiry, client net.Addr) error {
	ctx := clientaddr.With(s.ctx, client.String())
	if at.ttl > 0 {
		s.delayed.replace(at.ttl, func() { s.purgeUnasked(ctx) })
		return nil
	}
	s.delayed.replace(0, nil)
	return s.purge(ctx)
}

// endDelayedFlush makes a flush that waits at once, because no other member knows of it.
func (s *Server) endDelayedFlush() {
	if s.delayed.replace(0, nil) {
		s.purgeUnasked(s.ctx)
	}
	s.delayed.running.Wait()
}

// purgeUnasked empties the cache while no client waits for the outcome.
func (s *Server) purgeUnasked(ctx context.Context) {
	if err := s.purge(ctx); err != nil {
		s.cfg.Log.Warn().Err(err).Msg("delayed memcached flush_all failed")
	}
}

func (s *Server) purge(ctx context.Context) error { return writeFailure(s.cfg.Cache.Purge(ctx)) }
