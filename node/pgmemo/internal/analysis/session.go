package analysis

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Session is the state of a connection on which the meaning of a query depends.
type Session struct {
	Settings  string // such as the role and the search_path
	Database  string
	Server    string // see ServerSQL
	IsStandby bool
}

// ServerSQL is an expression that tells servers apart. A standby has all data of its primary, even
// the system identifier, but it has started at another time.
const ServerSQL = "extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text"

const settingsSQL = `pg_catalog.concat('role ', current_user,
 ', search_path ', pg_catalog.current_setting('search_path'),
 ', encoding ', pg_catalog.pg_client_encoding())`

// SessionSQL selects a Session. More columns may be appended to it.
const SessionSQL = `SELECT ` + settingsSQL + `,
 pg_catalog.current_database()::text, ` + ServerSQL + `, pg_catalog.pg_is_in_recovery()`

// ErrSessionChanged means that a pooler has run the steps of an analysis in different sessions.
var ErrSessionChanged = errors.New("the connection's role or search_path changed between transactions")

// ScanSession reads the result of [SessionSQL], and some more columns.
func ScanSession(row pgx.Row, more ...any) (s Session, _ error) {
	fields := []any{&s.Settings, &s.Database, &s.Server, &s.IsStandby}
	err := row.Scan(append(fields, more...)...)
	return s, err
}

// unprepared works through PgBouncer in transaction mode, whatever the mode of the pool is.
const unprepared = pgx.QueryExecModeExec

// The ends of a transaction.
const (
	commit   = "COMMIT"
	rollback = "ROLLBACK"
)

// JIT would take seconds for queries of the catalog whose cost the planner overestimates. Planning
// the lookups in the schema's functions would take longer than running them.
const plannerSQL = `SELECT set_config('jit', 'off', true), set_config('enable_seqscan', 'off', true),
 set_config('plan_cache_mode', 'force_generic_plan', true)`

// Parsing a query locks its tables one after the other. While it waits for one, it holds the
// others, for which the holder of that one may wait next. The server would end such a deadlock
// after a second, by aborting either side.
const lockTimeoutSQL = "SELECT set_config('lock_timeout', '20ms', true)"

func isLockTimeout(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == "55P03" // lock_not_available
}

// describeParams returns the types of a query's parameters. The setting lasts until the Sync.
func describeParams(ctx context.Context, conn *pgx.Conn, sql string) (types []uint32, _ error) {
	pipeline := conn.PgConn().StartPipeline(ctx)
	pipeline.SendQueryParams(lockTimeoutSQL, nil, nil, nil, nil)
	pipeline.SendPrepare("", sql, nil)
	err := pipeline.Sync()
	for isDone := false; err == nil && !isDone; {
		var result any
		result, err = pipeline.GetResults()
		switch result := result.(type) {
		case *pgconn.ResultReader:
			_, err = result.Close()
		case *pgconn.StatementDescription:
			types, isDone = result.ParamOIDs, true
		}
	}
	return types, cmp.Or(err, pipeline.Close())
}

// transact returns the value that a query selects in a transaction of its own. That takes one round
// trip, so a member that is paused holds no lock.
func transact(ctx context.Context, conn *pgx.Conn, end, sql string, args ...any) ([]byte, error) {
	var params [][]byte
	for _, arg := range args {
		text, err := conn.TypeMap().Encode(0, pgx.TextFormatCode, arg, []byte{})
		if err != nil {
			return nil, err
		}
		if text == nil {
			text = []byte("{}") // only slices are nil
		}
		params = append(params, text)
	}

	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE", nil, nil, nil, nil)
	batch.ExecParams(plannerSQL, nil, nil, nil, nil)
	batch.ExecParams(lockTimeoutSQL, nil, nil, nil, nil)
	batch.ExecParams(sql, params, nil, nil, nil)
	batch.ExecParams(end, nil, nil, nil, nil)
	results, err := conn.PgConn().ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		// If this fails too, the pool closes the connection, because it is not idle.
		_ = conn.PgConn().Exec(ctx, rollback).Close()
		return nil, err
	}
	return results[3].Rows[0][0], nil
}

// Literal quotes a text for SQL, whatever standard_conforming_strings is.
func Literal(text string) string {
	quoted := "'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
	if strings.Contains(text, `\`) {
		return "E" + quoted
	}
	return quoted
}
