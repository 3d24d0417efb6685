package peers

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxFailures is how many consecutive failures open the breaker.
	maxFailures = 3

	// One failed request that took at least slowFailure opens the breaker. Otherwise, without
	// gossip, three Gets in a row would wait for a stopped peer.
	slowFailure = 200 * time.Millisecond

	// The breaker also opens if a peer's failures, consecutive or not, exceed retryShare of its
	// replies by more than maxRetries. Each failure costs a retry on another member.
	retryShare = 0.1
	maxRetries = 20

	// An open breaker waits for firstWindow before the first probe. The wait doubles with each
	// further failure, up to longestWindow. A jitter of 25% keeps members from probing in step.
	firstWindow   = 500 * time.Millisecond
	longestWindow = 10 * time.Second
)

// breaker is a circuit breaker: it decides whether a peer is asked. It opens when requests fail.
// While it is open, the peer is probed in the background, so that no caller waits for it. The
// breaker closes when the peer answers. The zero value is closed.
type breaker struct {
	open     atomic.Bool
	troubled atomic.Bool   // set by a failure, so that the method succeeded takes the slow path
	replies  atomic.Uint64 // total number of replies from the peer

	mu       sync.Mutex    // guards following
	failures int           // in a row
	retries  float64       // failures, less retryShare of the replies; never below 0
	counted  uint64        // the value of replies when retries was last updated
	window   time.Duration // the current wait between probes, before jitter
	until    time.Time     // when the peer may be probed
	probing  bool
	closed   time.Time // when the breaker closed last
}

// admits reports whether a request may be sent to the peer. If the result probe is true, the caller
// must probe the peer, and then call b.succeeded or b.probed.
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

// hurry ends the wait for the next probe.
func (b *breaker) hurry() {
	if !b.open.Load() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.until = time.Time{}
}

// hasClosedSince reports whether the breaker has closed at or after a time, and still is.
func (b *breaker) hasClosedSince(t time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.open.Load() && !b.closed.Before(t)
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

// failed records a request that failed after running for took. It reports whether that opened the
// breaker.
func (b *breaker) failed(took time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if took > time.Since(b.closed) {
		return false // the request was sent before the breaker last closed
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
	b.extendLocked()
	b.open.Store(true)
	return true
}

// probed records a failed probe and schedules the next one, unless the breaker has closed
// meanwhile.
func (b *breaker) probed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.probing {
		return
	}
	b.probing = false
	b.extendLocked()
}

func (b *breaker) extendLocked() {
	b.window = min(max(2*b.window, firstWindow), longestWindow)
	b.until = time.Now().Add(b.window*3/4 + rand.N(b.window/2))
}
