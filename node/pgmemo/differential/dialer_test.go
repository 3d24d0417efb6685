//go:build unix

package differential_test

import (
	"context"
	"math/rand/v2"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// memberDialer makes a member's connections to the database. It stands for a name in DNS, and for
// a network that delays a message. It is safe for concurrent use.
type memberDialer struct {
	server atomic.Pointer[string] // the directory of the sockets

	mu       sync.Mutex    // guards following
	next     Hold          // its Number counts down; 0: no message is to be held
	released chan struct{} // nil unless a message is held
}

// Hold selects a message of the loads of a member. net/rpc needs it to be exported.
type Hold struct {
	Number  int  // the next message is number 1
	IsReply bool // it counts what the server sends, and not what it receives
}

func (d *memberDialer) openPool(ctx context.Context, settings memberSettings) (*pgxpool.Pool, error) {
	d.server.Store(&settings.Server)
	config, err := pgxpool.ParseConfig(settings.Database)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.DialFunc = d.dial
	config.ConnConfig.Tracer = loadTracer{}
	config.AfterConnect = func(_ context.Context, conn *pgx.Conn) error {
		conn.TypeMap().RegisterDefaultPgType([]batchKey{}, "_int8") // for the mode exec
		return nil
	}
	if settings.HasSessionHook {
		config.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}
	return pgxpool.NewWithConfig(ctx, config)
}

func (d *memberDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	socket := filepath.Join(*d.server.Load(), filepath.Base(address))
	conn, err := new(net.Dialer).DialContext(ctx, network, socket)
	if err != nil {
		return nil, err
	}
	return &dialedConn{Conn: conn, dialer: d}, nil
}

func (d *memberDialer) hold(next Hold) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.next = next
}

func (d *memberDialer) isHolding() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released != nil
}

func (d *memberDialer) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.next = Hold{}
	if d.released != nil {
		close(d.released)
		d.released = nil
	}
}

// countMessage returns a channel to wait for if a message is to be held, and otherwise nil.
func (d *memberDialer) countMessage(isReply bool) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next.Number == 0 || d.next.IsReply != isReply {
		return nil
	}
	d.next.Number--
	if d.next.Number > 0 {
		return nil
	}
	d.released = make(chan struct{})
	return d.released
}

type loadKey struct{}

// markAsLoad tells the connections of loads from that of the polls, which has the same dialer.
func markAsLoad(ctx context.Context) context.Context { return context.WithValue(ctx, loadKey{}, true) }

// loadTracer marks the connections that loads acquire. A hook of the pool could do that too, but
// would change the path that they take. pgx wants each tracer to have the methods for queries.
type loadTracer struct{}

func (loadTracer) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	return ctx
}

func (loadTracer) TraceAcquireEnd(ctx context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	if data.Conn != nil {
		data.Conn.PgConn().Conn().(*dialedConn).isForLoad.Store(ctx.Value(loadKey{}) != nil)
	}
}

func (loadTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (loadTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

type dialedConn struct {
	net.Conn
	dialer    *memberDialer
	isForLoad atomic.Bool
}

func (c *dialedConn) Write(message []byte) (int, error) {
	if c.isForLoad.Load() {
		c.awaitRelease(false)
	}
	return c.Conn.Write(message)
}

// Read also delays some replies at random, so that commits come between the queries of a load.
func (c *dialedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	if n > 0 && c.isForLoad.Load() {
		c.awaitRelease(true)
		if rand.N(20) == 0 {
			time.Sleep(rand.N(15 * time.Millisecond))
		}
	}
	return n, err
}

func (c *dialedConn) awaitRelease(isReply bool) {
	if released := c.dialer.countMessage(isReply); released != nil {
		<-released
	}
}
