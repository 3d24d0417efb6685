package flight

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A write detaches a load at the owner, but not the fetches that wait for it at other members.
// Callers that join such a fetch after the write cannot use that load, and it may hang. So the
// owner waits for the next load too, and answers with the first value that it gets. It does not
// give up the older load: if it did, a key that is written all the time would never be answered.

const (
	// A caller waits for a load for at least firstFollow before it begins the next one. The time
	// doubles up to longestFollow, so that frequent writes cause few loads.
	firstFollow   = 25 * time.Millisecond
	longestFollow = 400 * time.Millisecond

	// followDelay passes between the write and the next load. A removal of many keys is applied
	// twice, and would detach that load too.
	followDelay = 10 * time.Millisecond
)

// Follow is Do for a caller that later callers wait for. If the load is detached, it also joins or
// starts the next one.
func (c Caller) Follow(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.follow(ctx, hash, key, load, firstFollow)
}

func (c Caller) follow(ctx context.Context, hash uint64, key string, load Load, patience time.Duration) (Answer, error) {
	return c.do(ctx, hash, key, load, func(ctx context.Context, w loadWait) (Answer, error) {
		ctx, cancel := context.WithCancel(ctx)
		next := make(chan Answer, 1)
		timer := time.AfterFunc(patience, func() {
			defer close(next)
			if !c.awaitDetached(ctx, w.Flight) || !task.Sleep(ctx, followDelay) {
				return
			}
			if a, err := c.follow(ctx, hash, key, load, min(2*patience, longestFollow)); err == nil {
				next <- a
				cancel()
			}
		})
		a, err := c.awaitLoad(ctx, w)
		if cancel(); !timer.Stop() {
			if newer, ok := <-next; ok {
				return newer, nil
			}
		}
		return a, err
	})
}

// awaitDetached returns true once a load was detached before its end, and false if ctx ends first.
func (t *Table) awaitDetached(ctx context.Context, f *Flight) bool {
	s := t.lockShard(f.hash)
	ended, attached := f.ended, s.underway[load].find(f.hash, f.key) == f
	if attached && f.detached == nil {
		f.detached = make(chan struct{})
	}
	detached := f.detached
	s.mu.Unlock()
	if !attached {
		return !ended
	}
	select {
	case <-detached:
		return true
	case <-ctx.Done():
		return false
	}
}
