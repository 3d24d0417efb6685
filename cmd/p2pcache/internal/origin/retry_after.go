package origin

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/objects"
)

const (
	// maxPause is the longest time for which a Retry-After is respected.
	maxPause = time.Minute
	// pausedInterval is the time between two loads during a pause.
	pausedInterval = time.Second

	// groupPauseKeys is how many different keys must be paused in a row to pause their group. A
	// service may have a quota for each key or tenant.
	groupPauseKeys = 3
	// maxPausedKeys bounds the keys that have a pause of their own.
	maxPausedKeys = 1024
)

// ErrThrottled matches the error of a load that the origin has asked to slow down. List it in
// node.GroupConfig.Errors, so that other members do not take over such loads.
var ErrThrottled = errors.New("the origin is throttling requests")

// pauses keeps loads away from a service that asked for that: those of a key, or of the whole
// group. The zero value has no pause. It is safe for concurrent use.
type pauses struct {
	mu     sync.Mutex // guards the fields below
	group  pause
	byKey  map[uint64]*pause // by pauseKey
	streak int               // how many pauses of keys have begun since the last answer
}

// pause lets one load a second go through.
type pause struct {
	began, until time.Time
	nextLoad     time.Time
	limited      bool // the service has limited the rate of requests, and is not down
}

// pausedError is the error of a load that did not go through.
type pausedError struct{ left time.Duration }

func (e pausedError) Error() string {
	return fmt.Sprintf("loads are paused for another %v because of a Retry-After response", e.left.Round(time.Second))
}

func (pausedError) Unwrap() error { return ErrThrottled }

// pauseKey ignores the query of an object, which may be another signature each time.
func pauseKey(key string) uint64 {
	path, _ := objects.SplitQuery(key)
	return xxhash.Sum64String(path)
}

// admit returns a pausedError if the load of a key must not ask the service now.
func (all *pauses) admit(key string) error {
	all.mu.Lock()
	defer all.mu.Unlock()
	if err := all.byKey[pauseKey(key)].admit(); err != nil {
		return err
	}
	return all.group.admit()
}

// isOn reports whether a pause applies to a key.
func (all *pauses) isOn(key string) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.group.isOn() || all.byKey[pauseKey(key)].isOn()
}

// note begins a pause if the reply for a key asks for one, and reports whether it did.
func (all *pauses) note(key string, reply *http.Response, asked time.Time) bool {
	wait, id := retryAfter(reply), pauseKey(key)
	all.mu.Lock()
	defer all.mu.Unlock()
	own := all.byKey[id]
	switch {
	case wait > 0 && own.isOn():
		*own = newPause(reply, wait)
	case wait > 0:
		all.addLocked(id, newPause(reply, wait))
	case !isBusy(reply.StatusCode):
		all.streak = 0
		all.group.noteAnswer(asked)
		own.noteAnswer(asked)
	}
	return wait > 0
}

// addLocked pauses a key that is not paused, and the group if it is one of several.
func (all *pauses) addLocked(id uint64, p pause) {
	if all.byKey == nil {
		all.byKey = make(map[uint64]*pause)
	}
	maps.DeleteFunc(all.byKey, func(_ uint64, old *pause) bool { return !old.isOn() })
	all.streak = min(all.streak, len(all.byKey)) + 1 // a pause that is over does not count
	if all.streak >= groupPauseKeys {
		all.group = p
	}
	if len(all.byKey) < maxPausedKeys {
		all.byKey[id] = &p
	}
}

func newPause(reply *http.Response, wait time.Duration) pause {
	now := time.Now()
	return pause{began: now, until: now.Add(wait), nextLoad: now.Add(pausedInterval), limited: reply.StatusCode == http.StatusTooManyRequests}
}

// isOn reports whether the pause is not over. A nil pause is.
func (p *pause) isOn() bool { return p != nil && time.Now().Before(p.until) }

func (p *pause) admit() error {
	if !p.isOn() {
		return nil
	}
	now := time.Now()
	if now.Before(p.nextLoad) {
		return pausedError{p.until.Sub(now)}
	}
	p.nextLoad = now.Add(pausedInterval)
	return nil
}

// noteAnswer ends the pause of a service that was down. A rate limit stays, even if it lets a
// request through.
func (p *pause) noteAnswer(asked time.Time) {
	if p.isOn() && !p.limited && asked.After(p.began) {
		p.until = time.Time{}
	}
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
	if at, ok := parseDate(text); ok {
		return min(at.Sub(newExchange(reply.Header, time.Time{}, time.Now()).date), maxPause)
	}
	return 0
}
