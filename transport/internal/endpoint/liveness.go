package endpoint

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// If a member's process is stopped, or its machine hangs, its connections stay open and nothing
// answers. A request cannot distinguish that from a slow origin. While requests wait, their client
// therefore probes the member from time to time.
const (
	// ProbeAfter is how long a member may be quiet before it is probed.
	ProbeAfter = 500 * time.Millisecond

	// ProbeTimeout is how long a member may take to answer a probe. A busy member answers in time
	// as well, because a probe needs neither origin nor store.
	ProbeTimeout = time.Second

	// silentFor is how long a member that did not answer a probe gets no requests, unless it is
	// heard of earlier. A node goes on without a member after two seconds without an answer. So it
	// must be able to ask again well before that.
	silentFor = time.Second
)

// ErrSilent means that the member answers neither requests nor probes.
var ErrSilent = errors.New("transport: the member is not responding")

// Liveness finds out whether a member is alive. It has its own connections, because all others may
// be waiting for replies.
type Liveness struct {
	Pool     *http.Transport
	url      url.URL
	start    time.Time
	aliveAt  atomic.Int64  // when the member was last heard of, in ns since start
	silentAt atomic.Int64  // when a probe last failed, in ns since start
	probing  chan struct{} // holds an element during a probe
	Timeout  time.Duration // of a probe
}

func newLiveness(e *Endpoint) *Liveness {
	pool := e.NewPool()
	pool.MaxConnsPerHost, pool.MaxIdleConnsPerHost = maxTries, 1
	return &Liveness{Pool: pool, url: e.Base, start: time.Now(), probing: make(chan struct{}, 1), Timeout: ProbeTimeout}
}

func (l *Liveness) now() int64 { return int64(time.Since(l.start)) }

// MarkAlive notes that the member was heard of.
func (l *Liveness) MarkAlive() { l.aliveAt.Store(l.now()) }

// MarkSilent notes that a probe failed.
func (l *Liveness) MarkSilent() { l.silentAt.Store(l.now()) }

// isSilent reports whether a probe has failed lately, and the member was not heard of since.
func (l *Liveness) isSilent() bool {
	silent := l.silentAt.Load()
	return silent > l.aliveAt.Load() && l.now()-silent < int64(silentFor)
}

// WatchRequest ends a request with ErrSilent if the member does not answer a probe. It returns when
// the request's ctx has ended.
func (l *Liveness) WatchRequest(ctx context.Context, end context.CancelCauseFunc) {
	tick := time.NewTicker(ProbeAfter)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if !l.alive(ctx) {
			end(ErrSilent)
			return
		}
	}
}

// alive reports whether the member was heard of lately, or answers a probe. Concurrent callers
// share one probe. If ctx ends first, the result is true.
func (l *Liveness) alive(ctx context.Context) bool {
	since := l.now()
	select {
	case l.probing <- struct{}{}:
		defer func() { <-l.probing }()
	case <-ctx.Done():
		return true
	}
	switch {
	case l.now()-l.aliveAt.Load() < int64(ProbeAfter):
		return true
	case l.silentAt.Load() >= since:
		return false
	}
	return l.probe(ctx)
}

// probe sends a request that any server answers at once, and reports whether an answer came.
func (l *Liveness) probe(ctx context.Context) bool {
	var asking sync.WaitGroup
	defer asking.Wait()
	asked, cancel := context.WithCancel(ctx)
	defer cancel()
	defer afterAwake(l.Timeout, cancel)()
	reply, err := Staggered(asked, &asking, l.sendProbe, closeReply)
	if err == nil {
		closeReply(reply)
		l.MarkAlive()
		return true
	}
	if ctx.Err() == nil {
		l.MarkSilent()
		return false
	}
	return true
}

func (l *Liveness) sendProbe(ctx context.Context) (*http.Response, error) {
	req := &http.Request{Method: http.MethodHead, URL: &l.url, Host: l.url.Host, Header: http.Header{}}
	return l.Pool.RoundTrip(req.WithContext(ctx))
}

func closeReply(reply *http.Response) { reply.Body.Close() }

// LimitHandshake ends conn if the member does not answer on it as soon as a live member would. The
// caller must call stop after the handshake.
func (l *Liveness) LimitHandshake(conn net.Conn) (stop func()) {
	return expireAfter(conn, l.handshakeTimeout())
}

func (l *Liveness) handshakeTimeout() time.Duration { return ProbeAfter + l.Timeout }

// expireAfter makes reads and writes of conn fail after d, unless stop is called before.
func expireAfter(conn net.Conn, d time.Duration) (stop func()) {
	return afterAwake(d, func() { _ = conn.SetDeadline(LongAgo) })
}

// SilentIfTimeout returns ErrSilent for a time-out, and err otherwise.
func SilentIfTimeout(err error) error {
	if network, ok := errors.AsType[net.Error](err); ok && network.Timeout() {
		return ErrSilent
	}
	return err
}

// LongAgo is a deadline that has passed.
var LongAgo = time.Unix(1, 0)
