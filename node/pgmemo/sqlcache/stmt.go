package sqlcache

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
)

// PrepareContext implements driver.ConnPrepareContext. The server prepares the statement at once,
// so that the program gets its errors.
func (cn *conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	text := sqltext.Parse(query)
	definitions := cn.cache.definitions()
	base, err := cn.base.PrepareContext(ctx, query)
	if err != nil || !text.IsQuery { // lib/pq begins a COPY here
		cn.leaveClean()
	}
	if err != nil {
		return nil, err
	}
	return &stmt{Stmt: base, conn: cn, sql: query, text: text, preparedAt: definitions}, nil
}

// Prepare implements driver.Conn.
func (cn *conn) Prepare(query string) (driver.Stmt, error) {
	return cn.PrepareContext(context.Background(), query)
}

// stmt is a prepared statement. database/sql calls only its methods with a context.
type stmt struct {
	driver.Stmt
	conn *conn
	sql  string
	text sqltext.Text

	preparedAt uint64 // see call.preparedAt
}

// QueryContext implements driver.StmtQueryContext.
func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	run := func() (driver.Rows, error) {
		if base, ok := s.Stmt.(driver.StmtQueryContext); ok {
			return base.QueryContext(ctx, args)
		}
		values, err := positional(args)
		if err != nil {
			return nil, err
		}
		return s.Query(values) // the wrapped statement has nothing newer
	}
	q := call{conn: s.conn, sql: s.sql, text: s.text, args: args, run: run, isPrepared: true, preparedAt: s.preparedAt}
	return s.conn.scannable(q.query(ctx))
}

// ExecContext implements driver.StmtExecContext.
func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, s.text, func() (driver.Result, error) {
		if base, ok := s.Stmt.(driver.StmtExecContext); ok {
			return base.ExecContext(ctx, args)
		}
		values, err := positional(args)
		if err != nil {
			return nil, err
		}
		return s.Exec(values) // lib/pq's COPY has nothing newer
	})
}

// positional does what database/sql does for a statement without the methods with a context.
func positional(args []driver.NamedValue) ([]driver.Value, error) {
	values := make([]driver.Value, len(args))
	for i, arg := range args {
		if arg.Name != "" {
			return nil, errors.New("sql: driver does not support the use of Named Parameters")
		}
		values[i] = arg.Value
	}
	return values, nil
}
