package session

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// While a caller waits for its reply, it reads the first connection itself if nobody else does, and
// delivers the replies of other callers too. That is faster than to be woken by another goroutine.
// When it has its reply, and others still wait, the session's own reader takes over. That goroutine
// reads until replies arrive one by one for a single caller, and nothing is posted.

// soloReplies is how many replies must arrive one by one for a single caller before callers read
// the connection themselves.
const soloReplies = 4

// readLoop is the session's own reader. It reads the first connection whenever startReader tells it
// to.
func (s *session) readLoop() {
	for {
		select {
		case <-s.wakeReader:
		case <-s.ctx.Done():
			return
		}
		s.polling.on = false
		for solo := 0; solo < soloReplies; {
			if err := s.readFrames(); err != nil {
				s.fail(err)
				return
			}
			if solo++; s.lastBatch.Load() != 1 || s.calls.active.Load() > 0 || s.posted.Swap(false) {
				solo = 0
			}
		}
		s.stopReading()
	}
}

// readUntilReply reads the first connection for a caller, until c has its reply or ctx ends. No
// other goroutine may be reading.
func (s *session) readUntilReply(ctx context.Context, c *call) {
	s.callerReads.Store(true)
	defer func() { s.callerReads.Store(false); s.stopReading() }()
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, s.interruptCaller)()
	}
	for len(c.done) == 0 && !isDone(ctx) {
		s.polling.on = s.client.rounds.calls.Load() == 1 // other callers may need the processor
		if err := s.readFrames(); err != nil {
			s.fail(err)
			return
		}
	}
}

// isDone reports whether ctx has ended. It does not look at ctx's deadline.
func isDone(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	default:
		return false
	}
}

// stopReading lets others read the first connection. If calls wait, the session's own reader takes
// over.
func (s *session) stopReading() {
	s.reading.Store(false)
	if s.calls.active.Load() > 0 {
		s.startReader()
	}
}

// startReader starts the session's own reader, unless a goroutine reads already.
func (s *session) startReader() {
	if s.reading.CompareAndSwap(false, true) {
		s.wakeReader <- struct{}{}
	}
}

// interruptCaller wakes a caller that reads the first connection, so that it can check whether its
// call has ended. If the call has not, the caller reads on.
func (s *session) interruptCaller() {
	if s.callerReads.Load() {
		_ = s.conn.SetReadDeadline(endpoint.LongAgo) // if this fails, the connection is closed
	}
}

// readFrames waits for frames on the first connection, and handles all that have arrived. It
// returns without any if interruptCaller wakes it.
func (s *session) readFrames() error {
	replies := int32(0)
	for more := true; more; more = s.in.Buffered() {
		f, err := s.in.ReadSmall()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return s.conn.SetReadDeadline(time.Time{})
		}
		if err == nil {
			err = s.handleFrame(f)
		}
		if err != nil {
			return err
		}
		if f.Kind == wire.KindReply {
			replies++
		}
	}
	s.reads.Add(1)
	s.lastBatch.Store(replies)
	return nil
}

// monitor ends the session if the member gives no sign of life. It sends a ping if nothing arrives
// for ProbeAfter while calls wait, or for pingIdle without calls. A busy member answers pings as
// well, because they need neither origin nor store. monitor also ends a session that is idle.
func (s *session) monitor() {
	tick := time.NewTicker(endpoint.ProbeAfter / 2)
	defer tick.Stop()
	reads, since := s.reads.Load(), time.Now()
	idle := idleWatch{since: since}
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C:
		}
		s.startReader()
		s.sendCancels()
		if err := s.drained(); err != nil { // its last call was abandoned
			s.close(err)
			return
		}
		if idle.isOver(s.calls.usage()) && s.calls.retire(idle.use, s.end) {
			s.close(errGoneAway)
			return
		}
		if now := s.reads.Load(); now != reads {
			reads, since = now, time.Now()
		}
		quiet := pingIdle
		if s.calls.active.Load() > 0 {
			quiet = endpoint.ProbeAfter
			s.expireCalls()
		}
		if time.Since(since) >= quiet && !s.answersPing(reads) {
			s.client.Liveness.MarkSilent()
			s.close(endpoint.ErrSilent)
			return
		}
	}
}

// idleWatch finds out for how long a session has had no calls.
type idleWatch struct {
	use   usage // at the last look
	since time.Time
}

// isOver takes a look at a session, and reports whether it has been idle for too long.
func (w *idleWatch) isOver(use usage, busy bool) bool {
	if busy || use != w.use {
		w.use, w.since = use, time.Now()
	}
	if use.regular {
		return time.Since(w.since) >= maxIdle
	}
	return time.Since(w.since) >= maxRareIdle
}

// expireCalls ends the calls whose deadlines have passed. Their contexts need not have timers.
func (s *session) expireCalls() {
	for _, id := range s.calls.expired(int64(time.Since(s.began))) {
		if c := s.calls.claim(id); c != nil {
			s.calls.finish(c, wire.Response{}, context.DeadlineExceeded)
			s.interruptCaller()
			s.out.sendSignal(wire.KindCancel, id)
		}
	}
}

// answersPing sends a ping, and reports whether anything arrives within the client's probeTimeout.
// reads is the value of s.reads before.
func (s *session) answersPing(reads uint64) bool {
	s.out.sendSignal(wire.KindPing, s.pings.Add(1))
	// Delays of this process do not count: see awakeTimer.
	tick := time.NewTicker(s.client.Liveness.Timeout / endpoint.AwakeSteps)
	defer tick.Stop()
	for step := 1; s.reads.Load() == reads; step++ {
		select {
		case <-s.ctx.Done():
			return true
		case <-tick.C:
		}
		s.startReader()
		s.sendCancels()
		s.expireCalls()
		if step == endpoint.AwakeSteps {
			return s.reads.Load() != reads
		}
	}
	return true
}
