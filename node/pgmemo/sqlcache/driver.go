package sqlcache

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

func init() { sql.Register("p2pcache", newDefaultDriver()) }

func newDefaultDriver() *cachingDriver {
	d := newDriver(stdlib.GetDefaultDriver(), Config{})
	d.isDefault = true
	return d
}

// Wrap returns a driver for [sql.Register] that caches the queries of base, which is that of pgx's
// package stdlib or of lib/pq. Wrap the one that the program was written for: drivers differ in
// their errors and in how they send arguments. The driver "p2pcache" is that of pgx with the zero
// Config.
//
// A database's cache starts with its first connection, and ends with [sql.DB.Close]. While the
// database lacks [pgmemo.Schema], statements pass through. All such caches of a process share a
// node, which comes from [node.ConfigFromEnv], so cfg.Tags must be nil. An invalid cfg fails
// [sql.Open], and an invalid variable fails each connection.
func Wrap(base driver.Driver, cfg Config) driver.Driver { return newDriver(base, cfg) }

func newDriver(base driver.Driver, cfg Config) *cachingDriver {
	return &cachingDriver{base: base, cfg: cfg, databases: make(map[string]*database)}
}

// Of returns the cache of a database that was opened with the driver "p2pcache", or with one from
// [Wrap]. It returns nil for any other, and until the cache has started. [sql.DB.Ping] waits some
// seconds for that. Close the database, and not its cache.
//
// If P2PCACHE_SQL_WATCH is "all", the schema is installed only once the database has a table and
// the program has used it. The first call of Of after a connection counts as such a use, and waits
// some seconds too.
func Of(db *sql.DB) *Cache {
	if db == nil {
		return nil
	}
	h, ok := db.Driver().(*handle)
	if !ok {
		return nil
	}
	c := h.database.cache
	if c.period.Load() == nil {
		h.database.requestStart()
	}
	if c.period.Load() == nil {
		return nil
	}
	return c
}

// cachingDriver is safe for concurrent use.
type cachingDriver struct {
	base driver.Driver
	cfg  Config

	isDefault bool      // it is the driver "p2pcache", for which the program has not chosen pgx
	pqWarning sync.Once // see warnOfPq

	mu        sync.Mutex           // guards databases, and their handles
	databases map[string]*database // by DSN
}

// OpenConnector implements driver.DriverContext.
func (d *cachingDriver) OpenConnector(dsn string) (driver.Connector, error) {
	switch err := d.cfg.validate(); {
	case err != nil:
		return nil, fmt.Errorf("sqlcache: %w", err)
	case d.base == nil:
		return nil, errors.New("sqlcache: the driver to wrap must not be nil")
	case d.cfg.Tags != nil:
		return nil, errors.New("sqlcache: invalid config: Tags belong to another node than that of Wrap; use New")
	}
	h := &handle{cachingDriver: d}
	if base, ok := d.base.(driver.DriverContext); ok {
		var err error
		h.connector, err = base.OpenConnector(dsn)
		if err != nil {
			return nil, err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.databases[dsn] == nil {
		d.databases[dsn] = &database{dsn: dsn, cache: newCache(&thisProcess, d.cfg)}
		d.databases[dsn].cache.isOfDriver = true
	}
	h.database = d.databases[dsn]
	h.database.handles++
	return h, nil
}

// Open implements driver.Driver, for wrappers that know nothing newer. The cache then lasts for as
// long as it has a connection.
func (d *cachingDriver) Open(dsn string) (driver.Conn, error) {
	opened, err := d.OpenConnector(dsn)
	if err != nil {
		return nil, err
	}
	h := opened.(*handle)
	cn, err := h.Connect(context.Background())
	if err != nil {
		_ = h.Close() // the program needs the driver's own error
		return nil, err
	}
	cn.(*conn).owner = h
	return cn, nil
}

// handle is the connector of one sql.DB. It is also its driver, by which Of finds it.
type handle struct {
	*cachingDriver
	database  *database
	connector driver.Connector // nil if the wrapped driver has none
	isClosed  atomic.Bool
}

// Connect implements driver.Connector. The wrapped driver comes first, so the program gets its
// errors while the server is down.
func (h *handle) Connect(ctx context.Context) (driver.Conn, error) {
	opened, err := h.database.cache.process.connect(ctx, h.connectBase)
	if err != nil {
		return nil, err
	}
	if err := h.database.awaitStart(ctx, opened); err != nil {
		return nil, errors.Join(fmt.Errorf("sqlcache: %w", err), opened.Close())
	}
	if h.isDefault {
		h.pqWarning.Do(func() { warnOfPq(h.database.cache.log) })
	}
	return h.database.cache.wrap(ctx, opened)
}

func (h *handle) connectBase(ctx context.Context) (driver.Conn, error) {
	if h.connector != nil {
		return h.connector.Connect(ctx)
	}
	return h.base.Open(h.database.dsn)
}

func warnOfPq(log zerolog.Logger) {
	db, err := sql.Open("postgres", "") // lib/pq registers this name; Open does not connect
	if err != nil {
		return
	}
	defer db.Close()
	if isOfPq(db.Driver()) {
		log.Warn().Str("remedy", `sql.Register("cached", sqlcache.Wrap(&pq.Driver{}, sqlcache.Config{}))`).
			Msg(`the driver "p2pcache" uses pgx, but this program also has lib/pq, whose errors and arrays differ; wrap the driver that the program was written for`)
	}
}

// Driver implements driver.Connector.
func (h *handle) Driver() driver.Driver { return h }

// Close implements io.Closer, for sql.DB.Close.
func (h *handle) Close() (err error) {
	if h.isClosed.Swap(true) {
		return nil
	}
	h.mu.Lock()
	h.database.handles--
	isLast := h.database.handles == 0
	if isLast {
		delete(h.databases, h.database.dsn)
	}
	h.mu.Unlock()
	if closer, ok := h.connector.(io.Closer); ok {
		err = closer.Close()
	}
	if isLast {
		err = errors.Join(err, h.database.cache.Close())
	}
	return err
}

// firstStartWait limits how long a connection, or Of, waits for an attempt to start.
const firstStartWait = 5 * time.Second

// database is the cache of all sql.DBs that have one driver and one DSN.
type database struct {
	dsn       string
	cache     *Cache
	handles   int
	requested sync.Once // see requestStart

	mu        sync.Mutex      // guards attempted
	attempted context.Context // ends after the first attempt to start; nil before it
}

// awaitStart begins to start the cache at its first call. It fails only for invalid variables.
func (d *database) awaitStart(ctx context.Context, opened driver.Conn) error {
	d.cache.noteOpened()
	defer d.cache.noteClosed()
	attempted, err := d.beginStart(opened)
	if err != nil {
		return err
	}
	select {
	case <-attempted.Done():
	case <-ctx.Done():
	case <-time.After(patienceOf(ctx, firstStartWait)):
	}
	return nil
}

func (d *database) beginStart(opened driver.Conn) (_ context.Context, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.attempted != nil {
		return d.attempted, nil
	}
	c := d.cache
	s := &supervisor{cache: c}
	s.environment, err = readEnvironment()
	if err != nil {
		return nil, err
	}
	c.log = s.node.Logger
	if s.watchesAll {
		c.hinted = make(chan analysis.Read, maxHinted)
	}
	s.poolConfig, s.configErr = poolConfigOf(d.dsn, opened)
	attempted, endWait := context.WithTimeout(c.life, firstStartWait)
	d.attempted = attempted
	c.spawn(func() { s.run(endWait) })
	return attempted, nil
}

// requestStart counts as a use of the database, and waits for the next attempt to start. It does so
// only once, because a program may ask for the cache all through a restore.
func (d *database) requestStart() {
	c := d.cache
	d.mu.Lock()
	watchesAll := c.hinted != nil // it is set at the first connection
	d.mu.Unlock()
	if !watchesAll {
		return
	}
	d.requested.Do(func() {
		c.noteOpened() // the supervisor rests otherwise
		defer c.noteClosed()
		c.noteUsed()
		attempted, endWait := context.WithTimeout(c.life, firstStartWait)
		defer endWait()
		select {
		case c.requests <- endWait:
		case <-attempted.Done():
		}
		<-attempted.Done()
	})
}

// maxOwnConns limits the pool for analyses and lookups. The default grows with the machine.
const maxOwnConns = 4

// pqOptions are those that pgx would send to the server, and that the cache can do without.
var pqOptions = []string{"binary_parameters", "disable_prepared_binary_result", "fallback_application_name", "load_balance_hosts"}

// poolConfigOf returns the settings of the cache's own connections, given one of the program.
func poolConfigOf(dsn string, opened driver.Conn) (*pgxpool.Config, error) {
	base, isPgx := opened.(*stdlib.Conn)
	if isPgx { // dsn may be a name from stdlib.RegisterConnConfig
		dsn = base.Conn().Config().ConnString()
	}
	config, err := pgxpool.ParseConfig(dsn)
	if err != nil { // its text may have a private key
		return nil, errors.New("pgx cannot use the connection string for the cache's own connections; remove the options that only your driver has, such as sslinline")
	}
	config.MaxConns = maxOwnConns
	own := config.ConnConfig
	switch {
	case isPgx:
		config.ConnConfig = base.Conn().Config()
	case isOfPq(opened):
		maps.DeleteFunc(own.RuntimeParams, func(name, _ string) bool { return slices.Contains(pqOptions, name) })
		own.RuntimeParams["client_encoding"] = "UTF8"
		if own.TLSConfig != nil && !strings.Contains(dsn+os.Getenv("PGSSLMODE"), "prefer") { // lib/pq requires TLS by default
			own.Fallbacks = slices.DeleteFunc(own.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
		}
	}
	return config, nil
}
