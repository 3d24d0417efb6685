package sqlcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
)

// A cache starts once the database has the schema. Until then, it cannot confirm a write. That does
// no harm while no instance has a lease, which holds for leases.FirstAfter after the database was
// last found without an epoch. At other times, a write waits for a whole lease.
//
// A database without an epoch may be about to be restored, and whatever the cache creates there
// would make the restore fail. So the cache waits while a restore runs. If it is to install the
// schema or triggers, it also waits until the database has a table and the program has used it.

const (
	lookEvery = leases.FirstAfter * 2 / 3

	startTimeout  = time.Minute
	maxStartPause = 30 * time.Second
)

// attempts is what a supervisor remembers of those since the cache was last started.
type attempts struct {
	isUsed    bool // the program has used the database since that has had a table
	awaitsUse bool // the last attempt has found that it has not
	pause     time.Duration
	retryAt   time.Time // of an installation or a start
	isLogged  bool
}

var (
	errNoSchema = errors.New("the database lacks the schema p2pcache; set " + watchVariable +
		"=all, or run pgmemo.Schema and SELECT p2pcache.watch_all() after your migrations")
	errRestoring = errors.New("pg_restore or psql is changing the database")
	errUnused    = errors.New("the program has not used a table yet")
	errPausing   = errors.New("the last attempt has failed")
)

func (s *supervisor) tryStart(ctx context.Context) {
	c, a := s.cache, &s.attempts
	err := s.attempt(ctx)
	a.awaitsUse = errors.Is(err, errUnused)
	switch {
	case err == nil:
		s.lookAt = time.Time{}
		c.log.Info().Str("group", groupName(c.cfg)).Msg("SQL cache started")
	case ctx.Err() != nil: // the next attempt need not wait
		a.pause, a.retryAt = 0, time.Time{}
	case !a.isLogged && !a.awaitsUse:
		a.isLogged = true
		c.log.Warn().Err(err).Msg("cannot start the SQL cache; all statements go to the database until it has started")
	}
}

func (s *supervisor) attempt(ctx context.Context) error {
	a := &s.attempts
	a.isUsed = s.cache.isUsed.Swap(false) || a.isUsed
	found, err := s.look(ctx)
	if err != nil {
		s.disconnect()
		return err
	}
	if found.isPooled { // in session mode, an idle connection would keep one of the program waiting
		s.cache.hasPooler.Store(true)
		defer s.disconnect()
	}
	a.isUsed = a.isUsed && found.hasTable
	switch {
	case found.obstacle != "":
		return errors.New(found.obstacle)
	case found.hasEpoch():
	case !found.hasSchema && !s.watchesAll:
		return errNoSchema
	case found.isRestoring:
		return errRestoring
	case s.watchesAll && !a.isUsed:
		return errUnused
	}

	if time.Now().Before(a.retryAt) {
		return errPausing
	}
	if a.pause == 0 { // its failure has another cause than the one that may have been logged
		a.isLogged = false
	}
	a.pause = min(max(2*a.pause, lookEvery/2), maxStartPause)
	a.retryAt = time.Now().Add(a.pause)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := s.install(ctx, found); err != nil {
		return err
	}
	s.disconnect()
	if s.tracker != nil {
		return s.startAgain(ctx)
	}
	return s.start(ctx, found)
}

func (s *supervisor) install(ctx context.Context, found installation) error {
	if found.hasSchema {
		return nil
	}
	if _, err := s.conn.Exec(ctx, pgmemo.Schema); err != nil {
		return fmt.Errorf("failed to install the schema p2pcache: %w", err)
	}
	return nil
}

func (s *supervisor) start(ctx context.Context, found installation) (err error) {
	c := s.cache
	if s.member == nil {
		s.member, err = driversMember.join(ctx, c, s.node, found)
		if err != nil {
			return err
		}
	}
	config := s.poolConfig.Copy()
	if found.isPooled { // the pooler may not support prepared statements
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	if err := c.start(ctx, s.member.node, s.member.tags, config); err != nil {
		return err
	}
	s.tracker = c.tracker
	c.spawn(c.discover)
	return nil
}

// startAgain needs only a poll. The new schema has another epoch, which invalidates everything.
func (s *supervisor) startAgain(ctx context.Context) error {
	c := s.cache
	if err := c.results.Await(ctx, local.Compare); err != nil {
		return fmt.Errorf("failed to poll the database for changes: %w", err)
	}
	c.confirmer.ddlCommits.Add(1)
	c.surveyor.run(ctx)
	c.beginPeriod()
	return nil
}

// installation is what a look at the database has found.
type installation struct {
	database    string
	obstacle    string // why the cache cannot run there, even with the schema; or empty
	hasSchema   bool
	hasTable    bool // of the program
	isRestoring bool
	isStandby   bool
	isPooled    bool
	localAddr   net.Addr // of the connection
	addresses   []string // see p2pcache.instance_addresses
}

func (i installation) hasEpoch() bool { return i.addresses != nil }

// isRestoringSQL needs more than the name, which a pooler's connection keeps after the restore. The
// statements of another role may be hidden.
const isRestoringSQL = `EXISTS (SELECT FROM pg_stat_activity
 WHERE datname = current_database() AND application_name IN ('pg_restore', 'psql') AND pid <> pg_backend_pid()
  AND CASE WHEN state IS NULL THEN application_name = 'pg_restore'
   ELSE query ~ '(CREATE|ALTER|COPY) ' AND (state <> 'idle' OR state_change > now() - interval '2 s') END)`

const installationSQL = `SELECT current_database()::text, pg_backend_pid()::int8, namespace IS NOT NULL,
 EXISTS (SELECT FROM pg_proc WHERE proname = 'instance_addresses' AND pronamespace = namespace),
 EXISTS (SELECT FROM pg_class c
  WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't' AND relnamespace IS DISTINCT FROM namespace
   AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e' OFFSET 0)),
 ` + isRestoringSQL + `, pg_is_in_recovery(),
 CASE WHEN current_setting('server_version_num')::int < 150000 THEN 'PostgreSQL 15 or newer is required'
  WHEN pg_is_in_recovery() THEN 'the PostgreSQL server is a standby'
  WHEN NOT has_schema_privilege(namespace, 'USAGE')
  THEN format('permission denied for schema p2pcache; run GRANT USAGE ON SCHEMA p2pcache TO %I', current_user)
  ELSE '' END
FROM to_regnamespace('p2pcache') namespace`

// look also notes if there is no epoch.
func (s *supervisor) look(ctx context.Context) (installation, error) {
	began := time.Now()
	s.lookAt = began.Add(lookEvery)
	found, err := s.read(ctx)

	// With an obstacle, or a connection string that can never work, the writes count as another
	// program's.
	if s.configErr != nil || (err == nil && !found.hasEpoch()) {
		s.cache.leaselessAt.Store(&began)
	}
	return found, err
}

func (s *supervisor) read(ctx context.Context) (found installation, err error) {
	ctx, cancel := context.WithTimeout(ctx, analysisTimeout)
	defer cancel()
	if err := s.connect(ctx); err != nil {
		return found, err
	}
	var (
		pid     int64
		hasList bool
	)
	row := s.conn.QueryRow(ctx, installationSQL, pgx.QueryExecModeExec)
	err = row.Scan(&found.database, &pid, &found.hasSchema, &hasList, &found.hasTable, &found.isRestoring, &found.isStandby, &found.obstacle)
	if err == nil && hasList && found.obstacle == "" {
		err = s.conn.QueryRow(ctx, "SELECT p2pcache.instance_addresses()", pgx.QueryExecModeExec).Scan(&found.addresses)
	}
	wire := s.conn.PgConn()
	found.isPooled, found.localAddr = pid != int64(wire.PID()), wire.Conn().LocalAddr()
	return found, err
}

func (s *supervisor) connect(ctx context.Context) (err error) {
	if s.conn == nil && s.configErr == nil {
		s.conn, err = pgx.ConnectConfig(ctx, s.poolConfig.ConnConfig)
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42704" { // an unknown setting
		s.configErr = fmt.Errorf("pgx does not know an option of the connection string: %w", pgErr)
	}
	return cmp.Or(s.configErr, err)
}

func (s *supervisor) disconnect() {
	if s.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = s.conn.Close(ctx) // it closes the socket in any case
		s.conn = nil
	}
}
