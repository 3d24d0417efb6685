package sqlcache

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// The cache of a driver starts once the database has the schema. Until then, it cannot confirm a
// write. That does no harm while no instance has a lease, which holds for leases.FirstAfter after
// the database was last found without an epoch. At other times, a write waits for a whole lease.

const (
	lookEvery = leases.FirstAfter * 2 / 3

	// A connection waits for the first attempt to start for at most firstStartWait.
	firstStartWait = 5 * time.Second

	startTimeout  = time.Minute
	maxStartPause = 30 * time.Second
)

// startup is the part of a Cache for a driver. Its connections use it before it has started.
type startup struct {
	isStarted   atomic.Bool
	leaselessAt atomic.Pointer[time.Time] // when the last look began that has found no epoch
	migrated    chan struct{}             // has a signal if there may be new tables
	isOfDriver  bool

	// hinted has the reads whose columns are to be watched. It is nil unless the cache watches all.
	hinted chan analysis.Read
}

func (c *Cache) taggedChanges() uint64 {
	if !c.isStarted.Load() {
		return 0
	}
	return c.results.TaggedChanges()
}

func (c *Cache) definitions() uint64 {
	if !c.isStarted.Load() {
		return math.MaxUint64
	}
	return c.results.Definitions()
}

// sleep reports whether the cache is still open.
func (c *Cache) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-c.life.Done():
	}
	return c.life.Err() == nil
}

// database is the cache of all sql.DBs that have one driver and one DSN.
type database struct {
	dsn     string
	cache   *Cache
	handles int

	mu        sync.Mutex      // guards attempted
	attempted context.Context // ends after the first attempt to start; nil before it
}

// awaitStart begins to start the cache at its first call. It fails only for invalid variables.
func (d *database) awaitStart(ctx context.Context, opened driver.Conn) error {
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
	s := &starter{cache: d.cache}
	s.environment, err = readEnvironment()
	if err != nil {
		return nil, err
	}
	if s.watchesAll {
		d.cache.hinted = make(chan analysis.Read, maxHinted)
	}
	s.poolConfig, s.configErr = poolConfigOf(d.dsn, opened)
	d.attempted, s.endWait = context.WithTimeout(d.cache.life, firstStartWait)
	d.cache.spawn(s.run)
	return d.attempted, nil
}

// starter starts a Cache. One goroutine uses it.
type starter struct {
	environment
	cache      *Cache
	poolConfig *pgxpool.Config
	configErr  error // in place of poolConfig
	endWait    func()

	conn     *pgx.Conn // for the looks, or nil
	member   *member   // nil until the database is ready
	pause    time.Duration
	retryAt  time.Time // of an installation or a start
	isLogged bool
}

func (s *starter) run() {
	c := s.cache
	for due := time.Now(); c.sleep(time.Until(due)); {
		due = time.Now().Add(lookEvery)
		err := s.attempt()
		if err == nil {
			break
		}
		if !s.isLogged && c.life.Err() == nil {
			s.isLogged = true
			s.node.Logger.Warn().Err(err).Msg("cannot start the SQL cache; all statements go to the database until it has started")
		}
		s.endWait()
	}
	s.disconnect()
	if !c.isStarted.Load() {
		return
	}
	c.log.Info().Str("group", groupName(c.cfg)).Msg("SQL cache started")
	if s.watchesAll {
		c.watchTables(c.life)
	}
	s.endWait()
	c.spawn(c.discover)
	if s.watchesAll {
		c.watchMigrations()
	}
}

// connect treats a connection string that can never work like an obstacle: see look.
func (s *starter) connect(ctx context.Context) (err error) {
	if s.conn == nil && s.configErr == nil {
		s.conn, err = pgx.ConnectConfig(ctx, s.poolConfig.ConnConfig)
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42704" { // an unknown setting
		s.configErr = fmt.Errorf("pgx does not know an option of the connection string: %w", pgErr)
	}
	if s.configErr != nil {
		s.cache.leaselessAt.Store(new(time.Now()))
	}
	return cmp.Or(s.configErr, err)
}

func (s *starter) disconnect() {
	if s.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = s.conn.Close(ctx) // it closes the socket in any case
		s.conn = nil
	}
}

var (
	errNoSchema = errors.New("the database lacks the schema p2pcache; set " + watchVariable +
		"=all, or run pgmemo.Schema and SELECT p2pcache.watch_all() after your migrations")
	errPausing = errors.New("the last attempt has failed")
)

func (s *starter) attempt() error {
	found, err := s.look()
	switch {
	case err != nil:
		s.disconnect()
		return err
	case found.obstacle != "":
		return errors.New(found.obstacle)
	case !found.hasSchema && !s.watchesAll:
		return errNoSchema
	case time.Now().Before(s.retryAt):
		return errPausing
	}
	if s.pause == 0 { // its failure has another cause than the one that may have been logged
		s.isLogged = false
	}
	s.pause = min(max(2*s.pause, lookEvery/2), maxStartPause)
	s.retryAt = time.Now().Add(s.pause)
	return s.start(found)
}

func (s *starter) start(found installation) error {
	c := s.cache
	ctx, cancel := context.WithTimeout(c.life, startTimeout)
	defer cancel()
	if !found.hasSchema {
		if _, err := s.conn.Exec(ctx, pgmemo.Schema); err != nil {
			return fmt.Errorf("failed to install the schema p2pcache: %w", err)
		}
	}
	if s.member == nil {
		var err error
		s.member, err = driversMember.join(ctx, c, s.node, found)
		if err != nil {
			return err
		}
	}
	config := s.poolConfig.Copy()
	if found.isPooled { // the pooler may not support prepared statements
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	return c.start(ctx, s.member.node, s.member.tags, config)
}

// installation is what a look at the database has found.
type installation struct {
	database  string
	obstacle  string // why the cache cannot run there, even with the schema; or empty
	hasSchema bool
	isPooled  bool
	localAddr net.Addr // of the connection
	addresses []string // see p2pcache.instance_addresses
}

const installationSQL = `SELECT current_database()::text, pg_backend_pid()::int8, namespace IS NOT NULL,
 EXISTS (SELECT FROM pg_proc WHERE proname = 'instance_addresses' AND pronamespace = namespace),
 CASE WHEN current_setting('server_version_num')::int < 150000 THEN 'PostgreSQL 15 or newer is required'
  WHEN pg_is_in_recovery() THEN 'the PostgreSQL server is a standby'
  WHEN NOT has_schema_privilege(namespace, 'USAGE')
  THEN format('permission denied for schema p2pcache; run GRANT USAGE ON SCHEMA p2pcache TO %I', current_user)
  ELSE '' END
FROM to_regnamespace('p2pcache') namespace`

// look also notes if there is no epoch. With an obstacle, the writes count as another program's.
func (s *starter) look() (found installation, err error) {
	ctx, cancel := context.WithTimeout(s.cache.life, analysisTimeout)
	defer cancel()
	if err := s.connect(ctx); err != nil {
		return found, err
	}
	var (
		began   = time.Now()
		pid     int64
		hasList bool
	)
	err = s.conn.QueryRow(ctx, installationSQL, pgx.QueryExecModeExec).Scan(&found.database, &pid, &found.hasSchema, &hasList, &found.obstacle)
	if err == nil && hasList && found.obstacle == "" {
		err = s.conn.QueryRow(ctx, "SELECT p2pcache.instance_addresses()", pgx.QueryExecModeExec).Scan(&found.addresses)
	}
	if err == nil && found.addresses == nil {
		s.cache.leaselessAt.Store(&began)
	}
	wire := s.conn.PgConn()
	found.isPooled, found.localAddr = pid != int64(wire.PID()), wire.Conn().LocalAddr()
	return found, err
}
