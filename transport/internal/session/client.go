package session

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// upgradeRetryAfter is how long a member that does not speak frames gets plain HTTP only. After
	// that the client tries again, because a proxy may let upgrades pass by then.
	upgradeRetryAfter = time.Minute

	// minRetryPause and maxRetryPause bound the back-off after a failed attempt to connect. It
	// doubles each time.
	minRetryPause = 5 * time.Millisecond
	maxRetryPause = 200 * time.Millisecond

	// maxSessionTries limits the sessions that a request tries in a row. A session may be drained
	// before it answers, because the keys have changed.
	maxSessionTries = 4
)

// Client sends requests to one member in frames. It keeps a session, and opens the next one
// after it has ended.
type Client struct {
	*endpoint.Endpoint
	rounds   *Rounds
	current  atomic.Pointer[session]
	received atomic.Uint64 // see busyPoll

	mu        sync.Mutex      // guards the fields below, except work
	opening   *pendingSession // nil if none is being opened
	refusedAt time.Time       // when the member last refused an upgrade
	failures  int             // in a row
	retryAt   time.Time       // no attempt before this time
	lastErr   error           // of the last attempt
	work      sync.WaitGroup  // attempts and sessions
}

// NewClient returns a Client of a member. It connects with the first request.
func NewClient(e *endpoint.Endpoint, rounds *Rounds) *Client {
	return &Client{Endpoint: e, rounds: rounds}
}

// Do sends r and returns the reply. If the error is endpoint.ErrNoUpgrade, the member was sent
// nothing, and needs plain HTTP.
func (c *Client) Do(ctx context.Context, r *wire.Request, resp *wire.Response) error {
	if isDone(ctx) {
		return r.NotSent(context.Cause(ctx))
	}
	if s := c.current.Load(); s != nil && s.usable() {
		if err := s.do(ctx, r, resp); err == nil || !s.retryable(ctx) || !mayRepeat(r, err) {
			return err
		}
	}
	return c.doOnNewSession(ctx, r, resp)
}

// mayRepeat reports whether a request that has failed may be sent again.
func mayRepeat(r *wire.Request, err error) bool { return !r.Once || errors.Is(err, wire.ErrNotSent) }

// doOnNewSession opens a session, and sends r on it.
func (c *Client) doOnNewSession(ctx context.Context, r *wire.Request, resp *wire.Response) error {
	late := *r
	late.At = time.Time{} // opening a session takes time, so the caller's clock reading is old
	ctx, stop := endpoint.WithDeadline(ctx, endpoint.DeadlineOf(ctx, r))
	defer stop()
	if err := c.CheckReachable(); err != nil {
		// r fails at once, but an attempt in the background notices when the member responds again.
		_, _ = c.getOrOpen()
		return r.NotSent(err)
	}
	drained, err := c.tryNewSession(ctx, &late, resp)
	for tries := 1; drained && tries < maxSessionTries; tries++ {
		drained, err = c.tryNewSession(ctx, &late, resp)
	}
	return err
}

// tryNewSession sends r on the next session. drained reports that this session was drained before
// it answered, so r may be sent on another one.
func (c *Client) tryNewSession(ctx context.Context, r *wire.Request, resp *wire.Response) (drained bool, err error) {
	s, err := c.session(ctx)
	if err != nil {
		return false, r.NotSent(err)
	}
	err = s.do(ctx, r, resp)
	if errors.Is(err, errConnEnded) {
		err = r.NotSent(context.Cause(s.ctx))
	}
	return errors.Is(err, errGoneAway) && ctx.Err() == nil && mayRepeat(r, err), err
}

// pendingSession is a session that is being opened. All requests that need one wait for the same
// attempt.
type pendingSession struct {
	done    chan struct{} // closed once session or err is set
	session *session
	err     error
}

// session returns the current session, or waits within ctx for a new one.
func (c *Client) session(ctx context.Context) (*session, error) {
	p, err := c.getOrOpen()
	if err != nil {
		return nil, err
	}
	select {
	case <-p.done:
		return p.session, p.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// getOrOpen returns the current session, or the attempt to open one. It starts an attempt if there
// is none, unless the back-off has not ended yet.
func (c *Client) getOrOpen() (*pendingSession, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.current.Load()
	switch {
	case c.Ctx.Err() != nil:
		return nil, endpoint.ErrClosed
	case !c.refusedAt.IsZero() && time.Since(c.refusedAt) < upgradeRetryAfter:
		return nil, endpoint.ErrNoUpgrade
	case s != nil && s.usable():
		return &pendingSession{done: closedChan(), session: s}, nil
	case c.opening != nil:
		return c.opening, nil
	case time.Until(c.retryAt) > 0:
		return nil, c.lastErr
	}
	p := &pendingSession{done: make(chan struct{})}
	c.opening = p
	c.work.Go(func() { c.open(p) })
	return p, nil
}

func closedChan() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// open opens a session, and returns after the session has ended.
func (c *Client) open(p *pendingSession) {
	first, err := c.OpenSession(c.Ctx, &c.work)
	if err == nil {
		p.session = newSession(c, first)
		c.Liveness.MarkAlive()
	} else {
		p.err = c.openError(err)
	}
	c.finishOpening(p)
	// The keys may have changed while the session was being opened, and ChangeKeys did not find it.
	c.drainUnlessAccepted()
	close(p.done)
	if errors.Is(err, endpoint.ErrSilent) {
		c.Liveness.MarkSilent()
	}
	if p.session != nil {
		defer p.session.wait()
		<-p.session.ctx.Done()
		p.session.close(context.Cause(p.session.ctx))
		// Its buffers are large, and the client of a departed member may be referenced for long.
		c.current.CompareAndSwap(p.session, nil)
	}
}

func (c *Client) openError(err error) error {
	if c.Ctx.Err() != nil {
		return endpoint.ErrClosed
	}
	return endpoint.WithPrefix(err)
}

// finishOpening records the result of an attempt.
func (c *Client) finishOpening(p *pendingSession) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.opening = nil
	switch {
	case p.session != nil:
		c.current.Store(p.session)
		c.failures = 0
	case errors.Is(p.err, endpoint.ErrNoUpgrade):
		c.refusedAt, c.failures = time.Now(), 0
	default:
		pause := min(minRetryPause<<min(c.failures, 10), maxRetryPause)
		c.failures++
		c.retryAt, c.lastErr = time.Now().Add(pause/2+rand.N(pause)), p.err
	}
}

// ChangeKeys drains the session if its key is no longer accepted. It also ends the back-off: an
// attempt that failed with the old keys may succeed now.
func (c *Client) ChangeKeys() {
	c.mu.Lock()
	c.failures, c.retryAt = 0, time.Time{}
	c.mu.Unlock()
	c.drainUnlessAccepted()
}

// drainUnlessAccepted drains the session if its key is not accepted any more. It also does so if
// the session was opened without a key, and there is one now.
func (c *Client) drainUnlessAccepted() {
	s, k := c.current.Load(), c.Keys.Current()
	if s == nil || s.key == nil && !k.Required() {
		return
	}
	if !k.Accepts(s.key) {
		s.drain()
	}
}

// Close calls end, which must end the endpoint's ctx, and waits for the goroutines of all sessions.
func (c *Client) Close(end func()) {
	c.mu.Lock() // no attempt starts after this
	end()
	c.mu.Unlock()
	c.work.Wait()
}

// retryable reports whether a request may be sent again on another session, because this one ended
// under it.
func (s *session) retryable(ctx context.Context) bool {
	return s.ctx.Err() != nil && ctx.Err() == nil && !errors.Is(context.Cause(s.ctx), endpoint.ErrSilent)
}
