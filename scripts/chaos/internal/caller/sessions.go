package caller

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// A write with an unknown outcome may take effect at any later time. So no caller repeats one, and
// a new session takes the place of the one that was written. If the write was the set, its lock is
// never released, so no later set can be overwritten by it. The old session is still checked in the
// end: it must have its last confirmed counter, or the unconfirmed one.

const (
	sessionCallers = 12
	// openSessions is the number of sessions that get requests. Half of the requests go to the
	// first busySessions, so that callers contend for their locks.
	openSessions = 200
	busySessions = 6

	// lockAttempts is how often a request tries to take the lock, as PHP does by default.
	lockAttempts = 6
	// One request in slowShare holds its lock for up to slowRequest, so that locks are held while
	// their owner changes.
	slowShare   = 50
	slowRequest = 500 * time.Millisecond
	// moveShare says that one request in so many goes to a random server. So a node gets callers
	// again after its restart.
	moveShare = 20

	// shownCalls is the number of calls that the report of a fault shows.
	shownCalls = 12
)

var (
	// The lock expires after twice the time for which the four calls of a request can wait. So it
	// never expires while a caller relies on it.
	lockSession  = binaryAdd.expiring(uint32(8 * timeout / time.Second))
	writeSession = binarySet.expiring(day)
)

// Sessions does what PHP's session handler does, in the binary protocol. A request adds a lock,
// gets the session, sets it with its counter raised by one, and deletes the lock.
type Sessions struct {
	cfg Config

	mu      sync.Mutex // guards the fields below, and those of each session
	all     []*session
	open    [openSessions]*session
	figures SessionFigures
}

// SessionFigures say what has happened to the sessions. Only the first fault of a session counts.
type SessionFigures struct {
	Sessions  int
	Requests  int // that have raised a counter
	Contended int // attempts that found the lock taken
	Unknown   int // calls with an unknown outcome

	Lost       int      // sessions that were missing, or had a wrong counter
	TwoHolders int      // locks that were taken while another caller held them
	LostLocks  int      // locks that were missing when their holder released them
	Stuck      int      // locks that could not be taken in the end, although they were released
	Faults     []string // for each of these, a few lines with the last calls
}

type session struct {
	key, lock string

	confirmed int  // the counter of the last set that succeeded; 0 stands for a missing session
	sent      int  // the counter of the last set that was sent
	held      bool // a caller has taken the lock, and has not begun to release it
	closed    bool // it gets no more requests
	faulty    bool
}

// NewSessions returns a workload that sends nothing yet. All servers must speak binary.
func NewSessions(cfg Config) *Sessions { return &Sessions{cfg: cfg} }

// Figures returns the figures so far.
func (s *Sessions) Figures() SessionFigures {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.figures
}

// Run makes requests from concurrent callers, until ctx ends and all requests have ended.
func (s *Sessions) Run(ctx context.Context) {
	var callers sync.WaitGroup
	for _, c := range newCallers(s.cfg, sessionCallers) {
		callers.Go(func() {
			defer c.close()
			for ; ctx.Err() == nil; c.pause(ctx, lockPause) {
				if c.random.IntN(moveShare) == 0 {
					c.moveTo(c.random.IntN(len(s.cfg.Servers)))
				}
				s.request(ctx, c, s.choose(c))
			}
		})
	}
	callers.Wait()
}

// Verify reads each session, and takes each lock that must be free. Call it once, after Run has
// returned. It returns an error if a call gets no answer.
func (s *Sessions) Verify() error {
	c := newCallers(s.cfg, 1)[0]
	defer c.close()
	for i, one := range s.all {
		if i%moveShare == 0 {
			c.moveTo(i / moveShare)
		}
		call := s.read(c, one)
		if call.Err == nil && !one.closed {
			if call = s.send(c, lockSession, one.lock, "1"); call.Outcome == history.NotStored {
				s.update(func() { s.faultLocked(one, &s.figures.Stuck, "its lock stayed taken") })
			}
		}
		if call.Err != nil {
			return fmt.Errorf("caller: checking the sessions: %v", call)
		}
	}
	return nil
}

func (s *Sessions) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// choose returns the session for a request.
func (s *Sessions) choose(c *caller) *session {
	i := c.random.IntN([]int{busySessions, openSessions}[c.random.IntN(2)])
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[i] == nil || s.open[i].closed {
		key := fmt.Sprint("session", len(s.all))
		s.open[i] = &session{key: key, lock: "lock." + key}
		s.all = append(s.all, s.open[i])
		s.figures.Sessions++
	}
	return s.open[i]
}

func (s *Sessions) request(ctx context.Context, c *caller, one *session) {
	if !s.take(ctx, c, one) {
		return
	}
	if s.read(c, one).Err == nil {
		work := lockPause
		if c.random.IntN(slowShare) == 0 {
			work = slowRequest
		}
		if c.pause(ctx, work); !s.write(c, one) {
			return
		}
	}
	s.release(c, one)
}

// take reports whether the caller has got the lock.
func (s *Sessions) take(ctx context.Context, c *caller, one *session) (taken bool) {
	for i, closed := 0, false; i < lockAttempts && !closed; i++ {
		outcome := s.send(c, lockSession, one.lock, "1").Outcome
		s.update(func() {
			switch {
			case outcome == history.NotStored:
				s.figures.Contended++
			case outcome != history.OK:
				one.closed = true
			case one.held:
				s.faultLocked(one, &s.figures.TwoHolders, "its lock has two holders")
			default:
				one.held, taken = true, true
			}
			closed = one.closed
		})
		if taken {
			return true
		}
		c.pause(ctx, lockPause)
	}
	return false
}

// read gets a session, and checks its counter. No other caller may write it meanwhile.
func (s *Sessions) read(c *caller, one *session) history.Call {
	call := s.send(c, binaryGet, one.key, "")
	s.update(func() {
		if call.Err == nil && !isCounter(call, one.confirmed) && !isCounter(call, one.sent) {
			s.faultLocked(one, &s.figures.Lost, fmt.Sprint("its counter must be ", one.confirmed))
		}
	})
	return call
}

func isCounter(get history.Call, counter int) bool {
	if counter == 0 {
		return get.Outcome == history.NotFound
	}
	return get.Outcome == history.OK && get.Got == strconv.Itoa(counter)
}

// write raises the counter of a session, and reports whether that was confirmed.
func (s *Sessions) write(c *caller, one *session) (confirmed bool) {
	var counter int
	s.update(func() { one.sent++; counter = one.sent })
	confirmed = s.send(c, writeSession, one.key, strconv.Itoa(counter)).Outcome == history.OK
	s.update(func() {
		if confirmed {
			one.confirmed = counter
			s.figures.Requests++
		} else {
			one.closed = true
		}
	})
	return confirmed
}

func (s *Sessions) release(c *caller, one *session) {
	s.update(func() { one.held = false })
	switch s.send(c, binaryDelete, one.lock, "").Outcome {
	case history.OK:
	case history.NotFound:
		s.update(func() { s.faultLocked(one, &s.figures.LostLocks, "its lock was lost") })
	default:
		s.update(func() { one.closed = true })
	}
}

// send sends a command. After an error, the caller goes on to the next server. It sends the command
// there only if the first server has refused the connection.
func (s *Sessions) send(c *caller, cmd command, key, value string) (call history.Call) {
	for range s.cfg.Servers {
		call = c.do(cmd, history.Call{Op: cmd.op, Command: cmd.name, Node: c.server.Name, Key: key, Value: value})
		if call.Err == nil {
			return call
		}
		if c.moveTo(c.at + 1); wasSent(call) {
			break
		}
	}
	s.update(func() { s.figures.Unknown++ })
	return call
}

// faultLocked counts the first fault of a session, and closes it.
func (s *Sessions) faultLocked(one *session, figure *int, what string) {
	if one.faulty {
		return
	}
	one.faulty, one.closed = true, true
	*figure++
	var lines []string
	for _, call := range s.cfg.History.Calls() {
		if call.Key == one.key || call.Key == one.lock && call.Outcome != history.NotStored {
			lines = append(lines, call.String())
		}
	}
	s.figures.Faults = append(s.figures.Faults, fmt.Sprintf(
		"%s: %s; the last calls, without those that found the lock taken, are\n\t\t%s",
		one.key, what, strings.Join(lines[max(0, len(lines)-shownCalls):], "\n\t\t")))
}
