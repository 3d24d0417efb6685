package pgmemo

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// Schema was released as a constant, which go:embed cannot fill. So its text is generated as Go.
//go:generate go test -run TestSchemaIsGeneratedFromTheSQLFiles -update

// These are the p2pcache.version() and the p2pcache.revision() of Schema.
const (
	schemaVersion  = 1
	schemaRevision = 3
)

// Schema is the SQL that installs or upgrades the schema p2pcache, which [Follow] needs. Run it as
// the owner of the database, at each start or in a migration. The file schema.sql of this package
// has the same text, for psql, goose and golang-migrate. It keeps the watches, and neither changes
// nor waits for anything if the schema is up to date. Then watch each table that cached queries
// read:
//
//	SELECT p2pcache.watch('products', 'category_id'); -- and any columns besides the primary key
//	SELECT p2pcache.watch_all(); -- all tables, with their indexed and foreign key columns
//	SELECT p2pcache.unwatch('products');
//	SELECT * FROM p2pcache.watches;
//
// A watch that creates triggers waits for the table's open writes, and unwatch also for its
// readers. Both retry short waits until the session's lock_timeout, so that other writers can pass.
// The triggers lock no row of a watched table, and cause no serialization failure.
//
// If the members connect as another role, grant it USAGE on the schema. Writers need no grant. The
// role of pg_dump needs pg_read_all_data, or USAGE on the schema and SELECT on its tables and
// sequences.
//
// To remove everything, run CALL p2pcache.uninstall(), and then DROP SCHEMA p2pcache CASCADE.
const Schema = generatedSchema

// oldestMinorVersions have complete transition tables for ordinary tables, by major version.
var oldestMinorVersions = map[int]int{15: 16, 16: 12, 17: 8, 18: 2}

const installationSQL = analysis.SessionSQL + `, quote_ident(current_user),
 current_setting('server_version_num')::int,
 to_regnamespace('p2pcache') IS NOT NULL,
 coalesce(has_schema_privilege(to_regnamespace('p2pcache'), 'USAGE'), false)`

// checkServer returns the session of a connection, unless its database cannot be followed.
func checkServer(ctx context.Context, conn *pgx.Conn, log zerolog.Logger) (analysis.Session, error) {
	const oldestVersion = 15
	var (
		role               string
		version            int
		hasSchema, mayRead bool
	)
	row := conn.QueryRow(ctx, installationSQL, pgx.QueryExecModeExec)
	s, err := analysis.ScanSession(row, &role, &version, &hasSchema, &mayRead)
	major, minor := version/10000, version%10000
	switch {
	case err != nil:
		return s, err
	case major < oldestVersion:
		return s, fmt.Errorf("PostgreSQL %d is not supported; version %d or newer is required", major, oldestVersion)
	case s.IsStandby:
		return s, errors.New("the PostgreSQL server is a standby; connect to the primary")
	case !hasSchema:
		return s, fmt.Errorf("schema p2pcache does not exist in database %q; run pgmemo.Schema as the database owner", s.Database)
	case !mayRead:
		return s, fmt.Errorf("permission denied for schema p2pcache; run GRANT USAGE ON SCHEMA p2pcache TO %s", role)
	}
	if oldest := oldestMinorVersions[major]; minor < oldest {
		log.Warn().Msgf("PostgreSQL %d.%d has a trigger bug that causes stale reads if a MERGE and its WITH clause write to the same table; upgrade to %[1]d.%[3]d or later", major, minor, oldest)
	}
	if err := upgradeSchema(ctx, conn); err != nil {
		return s, err
	}
	return s, analysis.SelfTest(ctx, conn)
}

// upgradeSchema runs Schema if the database has an earlier revision. A program that has
// installed it in a migration would otherwise not start after an upgrade of the library.
func upgradeSchema(ctx context.Context, conn *pgx.Conn) error {
	var (
		version     int
		hasRevision bool
	)
	const versionSQL = "SELECT p2pcache.version(), to_regprocedure('p2pcache.revision()') IS NOT NULL"
	if err := conn.QueryRow(ctx, versionSQL, pgx.QueryExecModeExec).Scan(&version, &hasRevision); err != nil {
		return fmt.Errorf("failed to read the version of schema p2pcache: %w; %s", err, remedyFor(err))
	}
	if version != schemaVersion {
		return fmt.Errorf("schema p2pcache has version %d, but this program requires version %d", version, schemaVersion)
	}
	revision := 1
	if hasRevision {
		if err := conn.QueryRow(ctx, "SELECT p2pcache.revision()", pgx.QueryExecModeExec).Scan(&revision); err != nil {
			return fmt.Errorf("failed to read the revision of schema p2pcache: %w", err)
		}
	}
	if revision >= schemaRevision {
		return nil
	}
	if _, err := conn.Exec(ctx, Schema); err != nil {
		return fmt.Errorf("failed to upgrade schema p2pcache from revision %d to %d: %w; run pgmemo.Schema as the schema's owner", revision, schemaRevision, err)
	}
	return nil
}
