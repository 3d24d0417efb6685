package sqlcache

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Config configures a [Cache]. Its zero value works.
type Config struct {
	// MaxBytes limits the results that this instance uses, and separately those that others have
	// sent to it. If zero, 128 MiB.
	MaxBytes int64

	// MaxResultBytes is the size of the largest result that is cached. If zero, 1 MiB.
	MaxResultBytes int

	// Verify is the share of hits, from 0 to 1, that are compared with the database. A query whose
	// result was wrong is logged, and no longer cached by this instance.
	Verify float64

	// Strict makes each hit wait for a poll, so that it also sees the commits of other programs at
	// once. Otherwise those are seen within 200 ms. Concurrent hits share a poll.
	Strict bool

	// LookupTimeout limits each wait of a query for a poll or for other members. The database
	// answers after that. If zero, 100 ms.
	LookupTimeout time.Duration

	// WriteTimeout limits how long a committed write waits for its invalidation. It also waits for
	// at most half of the time that its context has left. If zero, 3 s.
	WriteTimeout time.Duration

	// Tags are those of the node, if the program has created them for caches of its own. If nil,
	// New creates them, with half of MaxBytes.
	//
	// A query with the context of a memo loader goes to the database, and the loaded value is
	// invalidated when the query's rows change. If the query cannot be cached, or depends on now(),
	// the value is not cached. A write of its tables also waits for the cluster's invalidation.
	Tags *memo.Tags

	// Follow says how the database is followed. Set its Name if the node has another Cache, or a
	// pgmemo.DB. If Poll is set, each instance polls that often in the background. Otherwise
	// only its queries and writes cause polls, unless it has Tags.
	Follow pgmemo.Config
}

func (cfg Config) withDefaults() Config {
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, 128<<20)
	cfg.MaxResultBytes = cmp.Or(cfg.MaxResultBytes, 1<<20)
	cfg.LookupTimeout = cmp.Or(cfg.LookupTimeout, 100*time.Millisecond)
	cfg.WriteTimeout = cmp.Or(cfg.WriteTimeout, 3*time.Second)
	return cfg
}

func (cfg Config) validate() error {
	switch isShare := cfg.Verify >= 0 && cfg.Verify <= 1; {
	case cfg.MaxBytes < 0:
		return fmt.Errorf("invalid config: MaxBytes must not be negative, got %v", cfg.MaxBytes)
	case cfg.MaxResultBytes < 0:
		return fmt.Errorf("invalid config: MaxResultBytes must not be negative, got %v", cfg.MaxResultBytes)
	case cfg.LookupTimeout < 0:
		return fmt.Errorf("invalid config: LookupTimeout must not be negative, got %v", cfg.LookupTimeout)
	case cfg.WriteTimeout < 0:
		return fmt.Errorf("invalid config: WriteTimeout must not be negative, got %v", cfg.WriteTimeout)
	case !isShare:
		return fmt.Errorf("invalid config: Verify must be between 0 and 1, got %v", cfg.Verify)
	}
	return nil
}

// Cache caches the queries of the connections that it has wrapped. It is safe for concurrent use.
type Cache struct {
	cfg     Config
	process *process
	log     zerolog.Logger // for a driver, it is set at the first connection
	lifecycle

	// These are set before the first period.
	node    *node.Node
	pool    *pgxpool.Pool // for polls, analyses and the lookups of joins
	tracker tracking.Tracker
	leases  *leases.List // the tracker's
	results *local.Cache
	group   group
	opened  closers

	parser     sqltext.Parser
	statements *statements
	flights    flights
	confirmer  confirmer
	surveyor   surveyor
	analyzing  chan struct{} // has an element for each analysis that runs

	warnedAt      sync.Map // the local.Cache.Definitions of the last warning, by the OID of a table
	knownHints    sync.Map
	hints         ranking.List[string]
	mostFrequent  ranking.List[hook.SQLStatementStats]
	wrongResultAt atomic.Pointer[time.Time] // when Verify last found one, or nil
	hasPooler     atomic.Bool               // some connection has gone through one
	cannotPin     atomic.Bool               // see pinSession
	renewals      rate.Sometimes            // see compareSettings

	life    context.Context // ends at Close
	mu      sync.Mutex      // orders the start of goroutines with the end of life
	running sync.WaitGroup
	close   func() error
}

// New creates the cache of one instance of a program. Call it after [node.Start], and close it
// before the node. It is for programs that have a node anyway; others need only the driver
// "p2pcache", or [Wrap].
//
// dsn is a connection string for pgx, with the same role and search_path as the program's
// connections. The cache opens a few connections of its own. It closes them while the program has
// none, unless it has [Config.Tags]. pool_max_conns in dsn limits those for analyses and lookups.
// Its default is the number of CPUs, and at least four.
//
// New installs nothing. Unlike [sql.Open] it connects, so it fails if the database is down, or
// lacks [pgmemo.Schema]. It may then be called again.
func New(ctx context.Context, n *node.Node, dsn string, cfg Config) (*Cache, error) {
	return newIn(ctx, &thisProcess, n, dsn, cfg)
}

func newIn(ctx context.Context, p *process, n *node.Node, dsn string, cfg Config) (*Cache, error) {
	if n == nil {
		return nil, errors.New("sqlcache: the *node.Node argument must not be nil")
	}
	poolConfig, err := pgxpool.ParseConfig(dsn)
	if err := cmp.Or(cfg.validate(), err); err != nil {
		return nil, fmt.Errorf("sqlcache: %w", err)
	}
	c := newCache(p, cfg)
	c.log = n.Logger()
	if err := c.start(ctx, n, cfg.Tags, poolConfig); err != nil {
		return nil, fmt.Errorf("sqlcache: %w", errors.Join(err, c.Close()))
	}
	s := &supervisor{cache: c, poolConfig: poolConfig, tracker: c.tracker}
	c.spawn(func() { s.run(func() {}) })
	return c, nil
}

// newCache returns a Cache whose connections pass all statements through until it is started.
func newCache(p *process, cfg Config) *Cache {
	c := &Cache{
		cfg: cfg.withDefaults(), process: p,
		statements: newStatements(), analyzing: make(chan struct{}, maxAnalyses),
	}
	c.renewals.Interval = renewalPause
	c.confirmer.cache, c.surveyor.cache = c, c
	c.wake, c.migrated = make(chan struct{}, 1), make(chan struct{}, 1)
	c.requests = make(chan func())
	life, stop := context.WithCancel(context.Background())
	c.life = life
	c.close = sync.OnceValue(func() error {
		c.mu.Lock()
		stop()
		c.mu.Unlock()
		c.running.Wait()
		return c.opened.close()
	})
	return c
}

// start may be called again if it has failed. If tags is nil, it creates them.
func (c *Cache) start(ctx context.Context, n *node.Node, tags *memo.Tags, poolConfig *pgxpool.Config) (err error) {
	c.node = n
	var opened closers
	defer func() {
		if err != nil {
			err = errors.Join(err, opened.close())
		}
	}()
	if c.cfg.Tags == nil { // the values of memo caches fail without polls
		poolConfig.BeforeConnect = c.process.yield
	}
	c.pool, err = pgxpool.NewWithConfig(context.WithoutCancel(ctx), poolConfig)
	if err != nil {
		return err
	}
	opened.add(func() error {
		c.pool.Close()
		return nil
	})
	if tags == nil {
		tags, err = openTags(n, c.cfg, &opened)
		if err != nil {
			return err
		}
	}
	db, err := pgmemo.Follow(ctx, n, tags, c.pool, c.cfg.Follow)
	if err != nil {
		return err
	}
	opened.add(db.Close)
	c.tracker = tracking.Of(db)
	if err := c.openResults(ctx, tags, &opened); err != nil {
		return err
	}
	c.leases = c.tracker.Leases()
	c.surveyor.run(ctx)
	removeStats := node.AddStats(n, c.addStats)
	opened.add(func() error {
		removeStats()
		return nil
	})

	c.opened = append(c.opened, opened...)
	c.spawn(c.group.run)
	c.beginPeriod()
	return nil
}

func (c *Cache) openResults(ctx context.Context, tags *memo.Tags, opened *closers) (err error) {
	c.results, err = c.tracker.Start(ctx, local.Config{
		Process: &c.process.Process, MaxBytes: c.cfg.MaxBytes, Strict: c.cfg.Strict, Poll: c.cfg.Follow.Poll,
		Unmarshal: func(encoded []byte) (local.Value, error) { return unmarshalResult(encoded) },
	}, c.cfg.Tags != nil)
	if err != nil {
		return err
	}
	if err := c.group.open(ctx, c, tags); err != nil {
		return err
	}
	opened.add(c.group.aside.Close)
	return nil
}

func groupName(cfg Config) string {
	if cfg.Follow.Name == "" {
		return "sql"
	}
	return "sql-" + cfg.Follow.Name
}

func openTags(n *node.Node, cfg Config, opened *closers) (*memo.Tags, error) {
	if _, exists := n.Group(memo.TagsGroup); exists {
		return nil, errors.New("memo.NewTags was already called for this member; pass its result as Config.Tags")
	}
	tags, err := memo.NewTags(n, node.GroupConfig{MaxBytes: max(cfg.MaxBytes/2, 1<<20), Replicas: 2})
	if group, exists := n.Group(memo.TagsGroup); err == nil && exists {
		opened.add(group.Close)
	}
	return tags, err
}

// closers close what was opened, in reverse order.
type closers []func() error

func (c *closers) add(closeOne func() error) { *c = append(*c, closeOne) }

func (c closers) close() (err error) {
	for i := len(c) - 1; i >= 0; i-- {
		err = errors.Join(err, c[i]())
	}
	return err
}

// patienceOf returns how long a statement may wait for the cache. It must keep enough time to
// succeed: database/sql fails the rows of a committed write once their context has ended.
func patienceOf(ctx context.Context, most time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(most, time.Until(deadline)/2)
	}
	return most
}

// spawn runs f in a goroutine that Close waits for, unless the Cache is closed.
func (c *Cache) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life.Err() == nil {
		c.running.Go(f)
	}
}

// Close releases the cache's memory, its lease and its own connections. The program's connections
// keep working, without the cache: their writes then count as those of another program. Close is
// idempotent.
func (c *Cache) Close() error { return c.close() }

// Node returns the member on which the cache runs, as for nodeadmin.Handler. That of a cache from
// [Of] is closed with the last database of the process.
func (c *Cache) Node() *node.Node { return c.node }

// Open returns a database that connects with pgx to the dsn of [New], through the cache.
func (c *Cache) Open() *sql.DB {
	return sql.OpenDB(c.Connector(stdlib.GetConnector(*c.pool.Config().ConnConfig)))
}

// Connector wraps a connector of pgx's package stdlib, lib/pq or bun's pgdriver, for [sql.OpenDB].
// Values and errors keep their types. Put any other wrapper, such as for tracing, around the
// result. base may be from stdlib.GetPoolConnector, but statements that use its pool directly count
// as those of another program.
//
// In [sql.Conn.Raw], a connection has the method "Unwrap() driver.Conn", which returns that of the
// wrapped driver. Until the connection returns to the pool, it counts as one of another program.
// Closing the [sql.Conn] then waits as a write does, and discards the connection. The same holds
// for a driver from [Wrap]. With pgx:
//
//	err := conn.Raw(func(wrapped any) error {
//		base := wrapped.(interface{ Unwrap() driver.Conn }).Unwrap()
//		_, err := base.(*stdlib.Conn).Conn().CopyFrom(ctx, table, columns, rows)
//		return err
//	})
func (c *Cache) Connector(base driver.Connector) driver.Connector { return connector{c, base} }

type connector struct {
	cache *Cache
	base  driver.Connector
}

// Connect implements driver.Connector.
func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	opened, err := c.cache.process.connect(ctx, c.base.Connect)
	if err != nil {
		return nil, err
	}
	return c.cache.wrap(ctx, opened)
}

// wrap closes the connection if it fails.
func (c *Cache) wrap(ctx context.Context, opened driver.Conn) (driver.Conn, error) {
	base, ok := opened.(baseConn)
	if !ok {
		err := fmt.Errorf("sqlcache: unsupported driver: %T does not implement the context methods of database/sql/driver; use pgx or lib/pq", opened)
		return nil, errors.Join(err, opened.Close())
	}
	c.noteOpened()
	if cn := c.unpark(base); cn != nil {
		return cn, nil
	}
	c.process.RequirePoll() // the database may have been dropped and created again
	cn := &conn{cache: c, base: base, traits: traitsOf(base), hasResetHook: mayHaveResetHook(base), hitNeedsQuery: true}
	if !c.isStarted.Load() {
		cn.isSessionStale = true
		return cn, nil
	}
	if err := cn.readSession(ctx); err != nil {
		c.noteClosed()
		_ = base.Close() // it is probably broken
		return nil, err
	}
	return cn, nil
}

// Driver returns the wrapped driver, by which some libraries choose their dialect.
func (c connector) Driver() driver.Driver { return c.base.Driver() }

// Close implements io.Closer, for sql.DB.Close.
func (c connector) Close() error {
	if closer, ok := c.base.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

type bypassKey struct{}

// Bypass returns a context whose queries go to the database. Use it to read what another program
// has just committed, for example after a NOTIFY.
func Bypass(ctx context.Context) context.Context { return context.WithValue(ctx, bypassKey{}, true) }

func isBypassed(ctx context.Context) bool { return ctx.Value(bypassKey{}) != nil }
