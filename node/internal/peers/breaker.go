package peers

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxFailures is after how many failures in a row a peer is no longer asked.
	maxFailures = 3

	// slowFailure is how long a failed request must have taken for one to be enough. Otherwise,
	// without gossip, three Gets in a row would wait for a stopped peer.
	slowFailure = 200 * time.Millisecond

	// A peer is also no longer asked if its failures, in a row or not, exceed retryShare of its
	// replies by more than maxRetries. Each failure costs a request to another member.
	retryShare = 0.1
	maxRetries = 20

	// A peer is not asked for firstWindow at first. The window doubles whenever the peer fails
	// again, up to longestWindow. It varies by a quarter, so that not all members probe at one
	// moment.
	firstWindow   = 500 * time.Millisecond
	longestWindow = 10 * time.Second
)

// breaker is a circuit breaker: it decides whether a peer is asked. It opens when requests fail.
// While it is open, the peer is probed in the background, so that no caller waits for it. The
// breaker closes when the peer answers. The zero value is closed.
type breaker struct {
	open     atomic.Bool
	troubled atomic.Bool   // succeeded must take the lock, to reset what failures have changed
	replies  atomic.Uint64 // how many there were

	mu       sync.Mutex    // guards following
	failures int           // in a row
	retries  float64       // failures, less retryShare of the replies; never below 0
	counted  uint64        // the replies that retries takes into account
	window   time.Duration // how long the peer is not asked
	until    time.Time     // when the peer may be probed
	probing  bool
	closed   time.Time // when the breaker closed last
}

// admits reports whether the peer may be asked. If not, probe says whether the caller must probe
// it, and then call succeeded or probed.
func (b *breaker) admits() (ok, probe bool) {
	if !b.open.Load() {
		return true, false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.open.Load() {
		return true, false
	}
	if b.probing || time.Now().Before(b.until) {
		return false, false
	}
	b.probing = true
	return false, true
}

// succeeded notes a reply, and reports whether it has closed the breaker.
func (b *breaker) succeeded() bool {
	b.replies.Add(1)
	if !b.troubled.Load() {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failures = 0
	b.troubled.Store(false)
	if !b.open.Load() {
		return false
	}
	b.retries = 0 // writes are sent while the breaker is open too: their failures no longer count
	b.open.Store(false)
	b.probing = false
	b.closed = time.Now()
	return true
}

// failed notes a request that failed after some time, and reports whether it has opened the
// breaker.
func (b *breaker) failed(took time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if took > time.Since(b.closed) {
		return false // it was sent during an outage that is over
	}
	b.troubled.Store(true)
	b.failures++
	replies := b.replies.Load()
	b.retries = max(b.retries-retryShare*float64(replies-b.counted), 0) + 1
	b.counted = replies
	if b.open.Load() || b.failures < maxFailures && took < slowFailure && b.retries <= maxRetries {
		return false
	}
	if time.Since(b.closed) > longestWindow {
		b.window = 0
	}
	b.retries = 0
	b.extendLocked(true)
	b.open.Store(true)
	return true
}

// probed notes that a probe failed, unless the breaker was closed meanwhile. grow says whether the
// window becomes longer.
func (b *breaker) probed(grow bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.probing {
		return
	}
	b.probing = false
	b.extendLocked(grow)
}

func (b *breaker) extendLocked(grow bool) {
	if grow {
		b.window *= 2
	}
	b.window = min(max(b.window, firstWindow), longestWindow)
	b.until = time.Now().Add(b.window*3/4 + rand.N(b.window/2))
}
