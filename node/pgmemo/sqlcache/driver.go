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

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

func init() { sql.Register("p2pcache", Wrap(stdlib.GetDefaultDriver(), Config{})) }

// Wrap returns a driver for [sql.Register] that caches the queries of base, which is that of pgx's
// package stdlib or of lib/pq. The driver "p2pcache" is that of pgx with the zero Config.
//
// A database's cache starts with its first connection, and ends with [sql.DB.Close]. Until the
// database has [pgmemo.Schema], statements pass through. All such caches of a process share a node,
// which comes from [node.ConfigFromEnv], so cfg.Tags must be nil. An invalid cfg fails [sql.Open],
// and an invalid variable fails each connection.
func Wrap(base driver.Driver, cfg Config) driver.Driver {
	return &cachingDriver{base: base, cfg: cfg, databases: make(map[string]*database)}
}

// Of returns the cache of a database that was opened with the driver "p2pcache", or with one from
// [Wrap]. It returns nil for any other, and until the cache has started. [sql.DB.Ping] waits some
// seconds for that. Close the database, and not its cache.
func Of(db *sql.DB) *Cache {
	if db == nil {
		return nil
	}
	if h, ok := db.Driver().(*handle); ok && h.database.cache.isStarted.Load() {
		return h.database.cache
	}
	return nil
}

// cachingDriver is safe for concurrent use.
type cachingDriver struct {
	base driver.Driver
	cfg  Config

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
func (h *handle) Connect(ctx context.Context) (opened driver.Conn, err error) {
	if h.connector != nil {
		opened, err = h.connector.Connect(ctx)
	} else {
		opened, err = h.base.Open(h.database.dsn)
	}
	if err != nil {
		return nil, err
	}
	if err := h.database.awaitStart(ctx, opened); err != nil {
		return nil, errors.Join(fmt.Errorf("sqlcache: %w", err), opened.Close())
	}
	return h.database.cache.wrap(ctx, opened)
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
