package sqlcache

import (
	"context"
	"sync"
	"time"
)

// flights lets concurrent misses of a key wait for the first one. They do not get its result, which
// may be older than they are, but look in the cache again. The zero value is ready to use.
// Flights are local, so other instances may run the same query at the same time.
type flights struct {
	mu    sync.Mutex // guards byKey, and the times of its flights
	byKey map[string]*flight
}

type flight struct {
	landed chan struct{}
	land   func()

	pause     time.Duration // between the last load and the next one
	overdueAt time.Time     // when the next one may begin
}

// join waits for the flight of a key until ctx ends, or begins one if there is none. The caller
// must call land after its load.
//
// A load may hang on its connection. So one more caller stops waiting after the expected time, and
// the next after twice that. If all did, they would overload a database that is slow already.
func (f *flights) join(ctx context.Context, key string, expected time.Duration) (land func(), hasWaited bool) {
	current, isNew := f.find(key, expected)
	if isNew {
		return current.land, false
	}
	for {
		wait := f.claim(current)
		if wait == 0 {
			return current.land, true
		}
		select {
		case <-time.After(wait):
			continue
		case <-current.landed:
		case <-ctx.Done():
		}
		return func() {}, true
	}
}

func (f *flights) find(key string, expected time.Duration) (_ *flight, isNew bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if current := f.byKey[key]; current != nil {
		return current, false
	}
	if f.byKey == nil {
		f.byKey = make(map[string]*flight)
	}
	next := &flight{landed: make(chan struct{}), pause: expected, overdueAt: time.Now().Add(expected)}
	next.land = sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.byKey, key)
		close(next.landed)
	})
	f.byKey[key] = next
	return next, true
}

// claim returns 0 if the caller is to load too, and else the time until it may ask again.
func (f *flights) claim(current *flight) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if wait := time.Until(current.overdueAt); wait > 0 {
		return wait
	}
	current.pause *= 2
	current.overdueAt = time.Now().Add(current.pause)
	return 0
}
