package origin

import (
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

const (
	minThrottleDelay = 50 * time.Millisecond
	maxThrottleDelay = time.Second

	// throttleMemory is how long a delay lasts if no reply changes it.
	throttleMemory = 10 * time.Second
)

// throttle delays the requests to a service that says "slow down" without a Retry-After, as S3
// does. A group runs a limited number of loads at once, so a delay lowers their rate. While only
// one path is throttled, no other is delayed. The zero value has no delay. It is safe for
// concurrent use.
type throttle struct {
	mu      sync.Mutex // guards the fields below
	delay   time.Duration
	changed time.Time // when delay was last set
	path    string    // the first one that was throttled
	isWide  bool      // another path was throttled too
}

// isThrottling reports whether a reply with this status says "slow down".
func isThrottling(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
}

// wait returns how long a request must wait. It is random, so that requests spread out.
func (t *throttle) wait(path string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.delay < minThrottleDelay || time.Since(t.changed) > throttleMemory {
		t.delay = 0
		return 0
	}
	if !t.isWide && path != t.path {
		return 0
	}
	return t.delay/2 + rand.N(t.delay/2)
}

// note doubles the delay after a 429 or a 503, and halves it after any other reply. Requests that
// were sent before the last change do not count, so that one burst changes the delay once.
func (t *throttle) note(path string, status int, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isThrottling(status) {
		if t.delay == 0 {
			t.path = path
			t.isWide = false
		}
		t.isWide = t.isWide || path != t.path
	}
	switch {
	case sent.Before(t.changed):
	case isThrottling(status):
		t.delay, t.changed = min(max(2*t.delay, minThrottleDelay), maxThrottleDelay), time.Now()
	case t.delay > 0:
		t.delay, t.changed = t.delay/2, time.Now()
	}
}
