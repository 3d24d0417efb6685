// Package deadline has a context that costs little unless somebody waits for it.
//
// Most writes never wait. The timers of context.WithDeadline, and its entry in the parent, were a
// sixth of what such a write costs.
package deadline

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// With is context.WithDeadline, but starts no timer before Done is called.
func With(parent context.Context, at time.Time) (context.Context, context.CancelFunc) {
	if earlier, ok := parent.Deadline(); ok && earlier.Before(at) {
		at = earlier
	}
	c := &lazy{parent: parent, at: at}
	return c, c.cancel
}

type lazy struct {
	parent context.Context
	at     time.Time

	mu        sync.Mutex // held while the fields below change
	cancelled atomic.Bool
	started   atomic.Pointer[timed]
}

// timed is the ordinary context that stands in once one is needed.
type timed struct {
	context.Context
	cancel context.CancelFunc
}

func (c *lazy) start() context.Context {
	if t := c.started.Load(); t != nil {
		return t.Context
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started.Load() == nil {
		t, at := new(timed), c.at
		if c.cancelled.Load() { // that came first, even if the time is up by now
			at = time.Now().Add(time.Hour)
		}
		if t.Context, t.cancel = context.WithDeadline(c.parent, at); c.cancelled.Load() {
			t.cancel()
		}
		c.started.Store(t)
	}
	return c.started.Load().Context
}

func (c *lazy) cancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.started.Load(); t != nil {
		t.cancel()
	}
	c.cancelled.Store(true)
}

func (c *lazy) Deadline() (time.Time, bool) { return c.at, true }

func (c *lazy) Done() <-chan struct{} { return c.start().Done() }

func (c *lazy) Err() error {
	if c.started.Load() == nil && !c.cancelled.Load() && time.Until(c.at) > 0 && c.parent.Err() == nil {
		return nil
	}
	return c.start().Err()
}

// Value also lets package context find the ordinary context, so that children need no goroutine.
func (c *lazy) Value(key any) any {
	if t := c.started.Load(); t != nil {
		return t.Value(key)
	}
	return c.parent.Value(key)
}

// Err is ctx.Err, but it also looks at the clock. The clock tells that the time is up before the
// timer of ctx does, above all after a pause of the process.
func Err(ctx context.Context) error {
	err := ctx.Err()
	if end, ok := ctx.Deadline(); err == nil && ok && !time.Now().Before(end) {
		return context.DeadlineExceeded
	}
	return err
}
