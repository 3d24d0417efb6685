package origin

import (
	"fmt"
	"net/http"
	"sync"
	"time"
)

const (
	// maxPause is the longest time for which a Retry-After is respected.
	maxPause = time.Minute
	// pausedInterval is the time between two loads during a pause.
	pausedInterval = time.Second
)

// pause keeps the loads of a group away from a service that asked for that. One load a second still
// goes through. The zero value is no pause. It is safe for concurrent use.
type pause struct {
	mu           sync.Mutex // guards the fields below
	began, until time.Time
	nextLoad     time.Time
	limited      bool // the service has limited the rate of requests, and is not down
}

// pausedError is the error of a load that did not go through.
type pausedError struct{ left time.Duration }

func (e pausedError) Error() string {
	return fmt.Sprintf("loads are paused for another %v because of a Retry-After response", e.left.Round(time.Second))
}

// admit returns a pausedError if a load must not ask the service now.
func (p *pause) admit() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Before(p.until) && now.Before(p.nextLoad) {
		return pausedError{p.until.Sub(now)}
	}
	p.nextLoad = now.Add(pausedInterval)
	return nil
}

// isOn reports whether the service has asked for a pause that is not over.
func (p *pause) isOn() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.until)
}

// note begins a pause if a reply asks for one, and reports whether it did. A service that was down
// and answers again ends its pause. A rate limit stays, even if it lets a request through.
func (p *pause) note(reply *http.Response, asked time.Time) bool {
	wait := retryAfter(reply)
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case wait > 0:
		p.began, p.until, p.nextLoad = now, now.Add(wait), now.Add(pausedInterval)
		p.limited = reply.StatusCode == http.StatusTooManyRequests
		return true
	case !isBusy(reply.StatusCode) && !p.limited && asked.After(p.began):
		p.until = time.Time{}
	}
	return false
}

// retryAfter returns how long a reply asks to wait, at most maxPause.
func retryAfter(reply *http.Response) time.Duration {
	if reply.StatusCode != http.StatusTooManyRequests && reply.StatusCode != http.StatusServiceUnavailable {
		return 0
	}
	text := reply.Header.Get("Retry-After")
	if n, ok := seconds(text); ok {
		return min(time.Duration(n)*time.Second, maxPause)
	}
	now := time.Now()
	if at, ok := parseDate(text, now); ok {
		return min(at.Sub(exchange{header: reply.Header, read: now}.date()), maxPause)
	}
	return 0
}
