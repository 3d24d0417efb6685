package pgmemo

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

const (
	// reconnectEvery limits how often polls reconnect, unless a Sync needs that or a poll has failed.
	reconnectEvery = time.Second

	// reconnectTimeout leaves a poll the time to use its old connection.
	reconnectTimeout = minQueryTimeout / 3

	// defaultConnectTimeout replaces the two minutes of pgxpool. An attempt keeps its slot after the
	// poll has given up, so a former primary that drops packets would stop polls for that long.
	defaultConnectTimeout = 5 * time.Second
)

// pollConnection is the connection of the polls. It is not one of the program's pool, so that polls
// do not wait behind the program's queries. But it must lead to the same server, with a role that
// still works. So it is replaced after an error, and whenever the program's pool has opened a
// connection since, as it does after a switchover or a rotation of roles.
//
// Only suspect is safe for concurrent use.
type pollConnection struct {
	program *pgxpool.Pool
	own     *pgxpool.Pool // it has the hooks of program

	conn         *pgxpool.Conn // of own, or nil
	server       string        // that it has reached in the last poll; see analysis.ServerSQL
	checkedAt    time.Time     // when the connections of program were last counted
	programConns int64         // how many connections program had opened before conn
	isSuspect    atomic.Bool
}

func newPollConnection(program *pgxpool.Pool) (*pollConnection, error) {
	config := program.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = 2, 0, 0
	config.ConnConfig.ConnectTimeout = cmp.Or(config.ConnConfig.ConnectTimeout, defaultConnectTimeout)
	own, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	return &pollConnection{program: program, own: own}, nil
}

func (c *pollConnection) close() {
	if c.conn != nil {
		c.conn.Release()
	}
	c.own.Close()
}

// disconnect closes the connection until the next poll.
func (c *pollConnection) disconnect() {
	ctx, cancel := context.WithTimeout(context.Background(), reconnectTimeout)
	defer cancel()
	c.drop(ctx)
	c.own.Reset()
}

// suspect makes the next poll reconnect.
func (c *pollConnection) suspect() { c.isSuspect.Store(true) }

// get returns the connection for a poll. For a Sync, it is no older than any of the program's,
// because the write may have used the newest one.
func (c *pollConnection) get(ctx context.Context, isSync bool) (*pgx.Conn, error) {
	if c.conn != nil && c.conn.Conn().IsClosed() {
		c.drop(ctx)
	}
	programConns := c.programConns
	if c.conn == nil || isSync || time.Since(c.checkedAt) >= reconnectEvery {
		programConns = c.countProgramConns(ctx)
	}
	isSuspect := c.isSuspect.Swap(false)
	if c.conn == nil || isSuspect || programConns != c.programConns {
		isConfirmed, err := c.reconnect(ctx)
		if err != nil {
			return nil, err
		}
		if isConfirmed {
			c.programConns = programConns
		}
		c.own.Reset() // an attempt that it completes in the background would be outdated next time
	}
	return c.conn.Conn(), nil
}

// last returns the connection of the last poll, unless that is due to be replaced.
func (c *pollConnection) last() (_ *pgx.Conn, ok bool) {
	if c.conn == nil || c.isSuspect.Load() {
		return nil, false
	}
	return c.conn.Conn(), true
}

// isCurrent reports whether get would keep the connection for a Sync.
func (c *pollConnection) isCurrent(ctx context.Context) bool {
	return c.conn != nil && !c.isSuspect.Load() && c.countProgramConns(ctx) == c.programConns
}

// countProgramConns returns how many connections the program's pool has opened, or failed to. If it
// has none left, it may have been reset, and would open none for as long as all Gets are hits. So
// this opens one.
func (c *pollConnection) countProgramConns(ctx context.Context) int64 {
	c.checkedAt = time.Now()
	if c.conn != nil && c.program.Stat().TotalConns() == 0 {
		ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
		defer cancel()
		_ = c.program.Ping(ctx) // the poll reports a server that cannot be reached
	}
	stat := c.program.Stat()
	return stat.NewConnsCount() - int64(stat.ConstructingConns())
}

// reconnect keeps the old connection if it gets no new one, unless the program's pool leads to
// another server. The server may have no free slot, or the password may have changed, and neither
// must stop the polls. It reports whether polls are known to be on the program's server.
func (c *pollConnection) reconnect(ctx context.Context) (isConfirmed bool, _ error) {
	if c.conn != nil {
		soon, cancel := context.WithTimeout(ctx, reconnectTimeout)
		defer cancel()
		if c.replace(soon) == nil {
			return true, nil
		}
		server, err := c.programsServer(ctx)
		if err != nil || server == c.server {
			return err == nil, nil
		}
		c.drop(ctx)
	}
	err := c.replace(ctx)
	return err == nil, err
}

func (c *pollConnection) replace(ctx context.Context) error {
	conn, err := c.own.Acquire(ctx)
	if err != nil {
		return err
	}
	c.drop(ctx)
	c.conn = conn
	return nil
}

func (c *pollConnection) drop(ctx context.Context) {
	if c.conn != nil {
		_ = c.conn.Conn().Close(ctx) // it closes the socket in any case
		c.conn.Release()
		c.conn = nil
	}
}

func (c *pollConnection) programsServer(ctx context.Context) (server string, err error) {
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	err = c.program.QueryRow(ctx, "SELECT "+analysis.ServerSQL).Scan(&server)
	return server, err
}

// polledServer is the server whose changes this member invalidates. Only a load on that server may
// be cached. It is safe for concurrent use.
type polledServer struct {
	mu         sync.Mutex // guards following
	id         string     // see analysis.ServerSQL; empty while polls move to another server
	lastLoadAt time.Time  // on the last server that was entered
}

func (s *polledServer) current() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.id
}

// admit reports whether a load has run on the polled server.
func (s *polledServer) admit(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id != s.id {
		return false
	}
	s.lastLoadAt = time.Now()
	return true
}

// leaveFor stops admitting loads, unless a server is the polled one already. It returns when the
// last load on another server was admitted, or the zero time.
func (s *polledServer) leaveFor(id string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id == s.id {
		return time.Time{}
	}
	s.id = ""
	return s.lastLoadAt
}

// enter admits the loads on a server, once the values from others have been invalidated.
func (s *polledServer) enter(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id != s.id {
		s.id, s.lastLoadAt = id, time.Time{}
	}
}
