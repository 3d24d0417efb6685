package caller

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

const (
	// storeWriters and storeReaders are the numbers of callers of a SessionStore. Readers only send
	// Gets, so that Gets go on while all writes wait for a new owner.
	storeWriters = 8
	storeReaders = 4
	// storePause is the longest pause of such a caller between two calls.
	storePause = 40 * time.Millisecond
)

// SessionStore sets, gets and adds many sessions by HTTP, without locks, and never removes one. It
// sends a Get or an Add only after a Set of the session was confirmed. So each Get must find a
// value, and each Add must be turned down. It is safe for concurrent use.
type SessionStore struct {
	cfg Config

	mu      sync.Mutex // guards the fields below
	created int        // number of keys that were given out
	keys    []string   // of the sessions whose first Set was confirmed
}

// NewSessionStore returns a workload that sends nothing yet. Nobody else may write its group.
func NewSessionStore(cfg Config) *SessionStore { return &SessionStore{cfg: cfg} }

// Fill creates some sessions. It returns an error if a call gets no answer. Run needs at least one.
func (s *SessionStore) Fill(count int) error {
	return s.each(count, func(c *caller, _ int) history.Call { return s.create(c) })
}

// Run makes calls from concurrent callers, until ctx ends and all calls have ended.
func (s *SessionStore) Run(ctx context.Context) {
	cfg := s.cfg
	cfg.Seed++ // otherwise the values of Fill would repeat
	var callers sync.WaitGroup
	for i, c := range newCallers(cfg, storeWriters+storeReaders) {
		callers.Go(func() {
			defer c.close()
			for ; ctx.Err() == nil; c.pause(ctx, storePause) {
				c.balance()
				if i < storeWriters {
					s.write(c)
				} else {
					c.send(httpGet, s.choose(c))
				}
			}
		})
	}
	callers.Wait()
}

// ReadAll gets each session once. It returns an error if a call gets no answer.
func (s *SessionStore) ReadAll() error {
	s.mu.Lock()
	keys := slices.Clone(s.keys)
	s.mu.Unlock()
	return s.each(len(keys), func(c *caller, i int) history.Call { return c.send(httpGet, keys[i]) })
}

// each makes count calls, several at a time. A caller stops at its first call without an answer.
func (s *SessionStore) each(count int, call func(c *caller, i int) history.Call) error {
	var callers errgroup.Group
	for first, c := range newCallers(s.cfg, storeWriters) {
		callers.Go(func() error {
			defer c.close()
			for i := first; i < count; i += storeWriters {
				c.balance()
				if made := call(c, i); made.Err != nil {
					return fmt.Errorf("caller: no answer: %v", made)
				}
			}
			return nil
		})
	}
	return callers.Wait()
}

// write creates a session, replaces one, or tries to add one that exists.
func (s *SessionStore) write(c *caller) {
	switch c.random.IntN(4) {
	case 0:
		s.create(c)
	case 1:
		c.sendSmall(httpPut, s.choose(c))
	default:
		c.sendSmall(httpAdd, s.choose(c))
	}
}

func (s *SessionStore) create(c *caller) history.Call {
	key := s.newKey()
	call := c.sendSmall(httpPut, key)
	if call.Outcome == history.OK {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.keys = append(s.keys, key)
	}
	return call
}

func (s *SessionStore) newKey() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.created++
	return fmt.Sprint("session", s.created)
}

// choose returns the key of a random session that exists.
func (s *SessionStore) choose(c *caller) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keys[c.random.IntN(len(s.keys))]
}

// sendSmall is like send, but never pads the value. Many large values would cause evictions.
func (c *caller) sendSmall(cmd command, key string) history.Call {
	call := c.newCall(cmd, key)
	call.Value = strings.TrimSuffix(call.Value, large)
	return c.do(cmd, call)
}
