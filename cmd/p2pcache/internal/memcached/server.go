// Package memcached serves a group of keys to memcached's clients. It speaks the protocols of
// memcached 1.6.
//
// Three codecs (text.go, meta.go and binary.go) decode what a client sends into commands
// (command.go). A connection runs these in order, some of them together (pipeline.go), and hands
// each outcome back to its codec for the reply. Replies do not wait long for later commands
// (early_flush.go).
package memcached

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/node"
)

// Cache is what a server needs of a group. A *node.Group has it.
type Cache interface {
	GetItem(ctx context.Context, key string) (node.Item, error)
	GetItems(ctx context.Context, keys []string) (map[string]node.Item, error)
	Update(ctx context.Context, key string, u node.Update) (node.Item, error)
	UpdateMany(ctx context.Context, updates []node.KeyUpdate)
	Purge(ctx context.Context) error
	Stats() node.GroupStats
}

// Config says what a server serves, and to how many clients.
type Config struct {
	Cache Cache

	// HasOrigin says that the Cache can reload a key. Then each storage command whose value is
	// refused removes the old value, and not only a set.
	HasOrigin bool

	// MaxConns is how many connections may be open. One more closes the one that has been idle for
	// the longest. If zero, DefaultMaxConns.
	MaxConns int

	// MaxValueBytes is the length of the longest value that is read, in bytes. If zero,
	// node.DefaultMaxValueBytes.
	MaxValueBytes int

	// MaxArriving limits the memory of long values and lines that are arriving, in bytes. It is
	// always enough for one value. If zero, 256 MiB, or a twelfth of the process's memory limit.
	MaxArriving int64

	// MaxLeaving limits the memory of the values that gets of several keys have fetched and not yet
	// written, in bytes. Each connection may hold one value more. If zero, 256 MiB, or a twelfth of
	// the process's memory limit, but at least 16 MiB.
	MaxLeaving int64

	// TLS is the configuration for clients that speak TLS. If nil, none may.
	TLS *tls.Config

	// AllowPlain also serves clients that do not speak TLS, although TLS is set.
	AllowPlain bool

	// Tokens are the passwords with which clients log in, until SetTokens replaces them. If empty,
	// there is no login.
	Tokens access.Tokens

	// NeedsToken reports whether a client must authenticate before anything else. If nil, none
	// must.
	NeedsToken func(net.Conn) bool

	Log zerolog.Logger
}

// DefaultMaxConns is the default of Config.MaxConns.
const DefaultMaxConns = 16 << 10

// transitBytes returns the default memory for values on their way in one direction.
func transitBytes() int64 {
	const share = 12 // as for values on their way to and from other members
	return min(256<<20, debug.SetMemoryLimit(-1)/share)
}

// Server answers memcached's clients. Its methods may be called concurrently.
type Server struct {
	cfg      Config
	started  time.Time
	arriving budget
	leaving  *leavingValues
	turns    chan struct{} // see turn
	counts   [countShards]counts
	delayed  delayedFlush
	closing  atomic.Bool
	tokens   atomic.Pointer[access.Tokens]

	// Each of these refusals has a rate of its own, so that a flood of one does not hide another.
	tooManyLog, tooLargeLog, noMemoryLog zerolog.Logger
	handshakes                           tlsfault.ServerLog

	ctx     context.Context // of all commands; ends when Shutdown stops waiting for them
	cancel  context.CancelFunc
	running sync.WaitGroup // Serve and the connections

	mu        sync.Mutex // guards the fields below
	listeners []net.Listener
	conns     map[*conn]struct{}
	accepted  uint64
	refused   uint64          // connections that were closed because there were too many
	atReset   node.GroupStats // the group's when stats were last reset
}

// New returns a server for cfg.
func New(cfg Config) *Server {
	cfg.MaxConns = cmp.Or(cfg.MaxConns, DefaultMaxConns)
	cfg.MaxValueBytes = cmp.Or(cfg.MaxValueBytes, node.DefaultMaxValueBytes)
	cfg.MaxArriving = max(cmp.Or(cfg.MaxArriving, transitBytes()), int64(cfg.MaxValueBytes)+2, usualMaxValue)
	cfg.MaxLeaving = cmp.Or(cfg.MaxLeaving, max(transitBytes(), minLeaving))
	cfg.Log = cfg.Log.Sample(&zerolog.BurstSampler{Burst: 10, Period: time.Second}) // clients cause the lines
	s := &Server{cfg: cfg, started: time.Now(), conns: make(map[*conn]struct{})}
	s.tooManyLog, s.tooLargeLog, s.noMemoryLog = seldom(cfg.Log), seldom(cfg.Log), seldom(cfg.Log)
	s.tokens.Store(&cfg.Tokens)
	s.turns = make(chan struct{}, maxTurns)
	s.arriving.free.Store(cfg.MaxArriving)
	s.leaving = newLeavingValues(cfg.MaxLeaving, cfg.MaxValueBytes)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// seldom returns a log for a line that every request may cause.
func seldom(log zerolog.Logger) zerolog.Logger {
	return log.Sample(&zerolog.BurstSampler{Burst: 1, Period: 10 * time.Second})
}

// acceptPause is how long Serve waits after an error, for example if the process has too many open
// files.
const acceptPause = 50 * time.Millisecond

// Serve accepts connections until Shutdown is called. It closes l.
func (s *Server) Serve(l net.Listener) {
	if !s.addListener(l) {
		return
	}
	defer s.running.Done()
	for {
		accepted, err := l.Accept()
		switch {
		case err == nil:
			if wasFull := s.add(accepted); wasFull {
				s.tooManyLog.Warn().Stringer("client", accepted.RemoteAddr()).Int("limit", s.cfg.MaxConns).
					Msg("closed a memcached connection: too many connections; raise the open file limit (ulimit -n)")
			}
		case s.closing.Load() || errors.Is(err, net.ErrClosed):
			return
		default:
			s.cfg.Log.Warn().Err(err).Msg("failed to accept a memcached connection")
			select {
			case <-time.After(acceptPause):
			case <-s.ctx.Done():
			}
		}
	}
}

// addListener returns false if the server was shut down.
func (s *Server) addListener(l net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() {
		l.Close()
		return false
	}
	s.listeners = append(s.listeners, l)
	s.running.Add(1)
	return true
}

// add serves a connection. It reports whether the limit was reached, so that this connection or
// another one was closed.
func (s *Server) add(accepted net.Conn) (wasFull bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() {
		accepted.Close()
		return false
	}
	if wasFull = len(s.conns) >= s.cfg.MaxConns; wasFull && !s.evictLocked() {
		s.refused++
		accepted.Close()
		return true
	}
	s.accepted++
	c := newConn(s, accepted, &s.counts[s.accepted%countShards])
	s.conns[c] = struct{}{}
	s.running.Go(func() {
		c.serve()
		s.remove(c)
	})
	return wasFull
}

// evictLocked closes a connection that has not authenticated, or else the one that has been idle
// for the longest. So clients without the token cannot push out the others. It returns false if
// there is no such connection.
func (s *Server) evictLocked() bool {
	var oldest *conn
	since := int64(math.MaxInt64)
	for c := range s.conns {
		at := c.waitingSince.Load()
		if !c.isAllowed.Load() {
			at = c.openedAt - math.MaxInt64 // before all others, and the oldest first
		}
		if at != 0 && at < since {
			oldest, since = c, at
		}
	}
	if oldest == nil {
		return false
	}
	delete(s.conns, oldest)
	oldest.abort()
	s.refused++
	return true
}

func (s *Server) remove(c *conn) {
	c.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

// Shutdown accepts no more connections, and closes each connection as soon as the commands that it
// runs are answered. It makes a delayed flush at once. When ctx ends, it interrupts the commands
// that still run.
func (s *Server) Shutdown(ctx context.Context) {
	s.mu.Lock()
	s.closing.Store(true)
	for _, l := range s.listeners {
		l.Close()
	}
	for c := range s.conns {
		c.endIfWaiting()
	}
	s.mu.Unlock()
	stop := context.AfterFunc(ctx, s.interrupt)
	defer stop()
	s.running.Wait()
	s.endDelayedFlush()
	s.cancel()
}

// interrupt ends all commands and connections.
func (s *Server) interrupt() {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.abort()
	}
}
