//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// randomWriter changes the tables over one connection. Its transactions last for any number of
// steps, so they stay open during comparisons, and commit in another order than they began.
type randomWriter struct {
	name    string // also that of its prepared transaction
	address string
	rand    *rand.Rand

	conn       *pgconn.PgConn // nil before the first step
	isPrepared bool           // also if a crash has left that in doubt
}

// burst takes up to two steps, because more invalidations would hide a missing one. Its pauses let
// polls and loads come between the steps.
func (w *randomWriter) burst(ctx context.Context) error {
	for range pickFrom(w.rand, 0, 0, 0, 1, 2) {
		time.Sleep(time.Duration(w.rand.IntN(8)) * time.Millisecond)
		if err := w.step(ctx); !isExpectedOfWriters(err) {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}

// isExpectedOfWriters reports whether random writes and crashes explain an outcome.
func isExpectedOfWriters(err error) bool {
	pgErr, isFromServer := errors.AsType[*pgconn.PgError](err)
	if !isFromServer {
		return true
	}
	expected := []string{
		"23",    // a constraint is violated
		"40",    // a deadlock, or a row has moved to another partition
		"55P03", // lock_timeout
		"57",    // the server is stopping or starting
	}
	return slices.ContainsFunc(expected, func(code string) bool { return strings.HasPrefix(pgErr.Code, code) })
}

func (w *randomWriter) step(ctx context.Context) error {
	if w.conn == nil || w.conn.IsClosed() {
		conn, err := pgconn.Connect(ctx, w.address+" lock_timeout=10ms")
		if err != nil {
			return err
		}
		w.conn = conn
	}
	const inTransaction, inFailedTransaction = 'T', 'E'
	switch {
	case w.isPrepared:
		return w.maybeEndPrepared(ctx)
	case w.conn.TxStatus() == inFailedTransaction:
		return w.exec(ctx, "ROLLBACK")
	case w.conn.TxStatus() == inTransaction:
		return w.continueTransaction(ctx)
	case oneIn(w.rand, 60):
		return w.truncate(ctx)
	case oneIn(w.rand, 4):
		if err := w.exec(ctx, "BEGIN"); err != nil {
			return err
		}
	}
	return w.write(ctx)
}

func (w *randomWriter) exec(ctx context.Context, sql string) error {
	if err := w.conn.Exec(ctx, sql).Close(); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	return nil
}

func (w *randomWriter) continueTransaction(ctx context.Context) error {
	switch w.rand.IntN(12) {
	case 0, 1, 2:
		return w.exec(ctx, "COMMIT")
	case 3:
		return w.exec(ctx, "ROLLBACK")
	case 4:
		w.isPrepared = true
		return w.exec(ctx, "PREPARE TRANSACTION "+sqlLiteral(w.name))
	case 5, 6:
		return w.writeInSavepoint(ctx)
	case 7, 8:
		return w.write(ctx)
	}
	return nil
}

func (w *randomWriter) writeInSavepoint(ctx context.Context) error {
	if err := w.exec(ctx, "SAVEPOINT s"); err != nil {
		return err
	}
	err := w.write(ctx)
	if err != nil || oneIn(w.rand, 2) {
		return errors.Join(err, w.exec(ctx, "ROLLBACK TO s"))
	}
	return w.exec(ctx, "RELEASE s")
}

func (w *randomWriter) maybeEndPrepared(ctx context.Context) error {
	if !oneIn(w.rand, 3) {
		return nil
	}
	verb := pickFrom(w.rand, "COMMIT", "COMMIT", "COMMIT", "ROLLBACK")
	err := w.exec(ctx, verb+" PREPARED "+sqlLiteral(w.name))
	const undefinedObject = "42704"
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == undefinedObject {
		err = nil
	}
	w.isPrepared = err != nil
	return err
}

// truncate never runs in a long transaction, whose lock would block the comparisons.
func (w *randomWriter) truncate(ctx context.Context) error {
	return w.exec(ctx, "TRUNCATE "+pickFrom(w.rand, "lines", "items CASCADE", "events", "events_low"))
}

func (w *randomWriter) write(ctx context.Context) error {
	table := pickFrom(w.rand, randomTables...)
	if table.name == "events" && oneIn(w.rand, 3) {
		table.name = pickFrom(w.rand, randomPartitions...)
	}
	s := writeGrammar{table, w.rand}
	switch {
	case oneIn(w.rand, 12):
		sql := fmt.Sprintf("COPY %s (%s) FROM STDIN", table.name, commaList(randomColumns))
		_, err := w.conn.CopyFrom(ctx, strings.NewReader(s.copyLine()), sql)
		return err
	case oneIn(w.rand, 40):
		return w.exec(ctx, s.bulk())
	}
	return w.exec(ctx, s.statement())
}

// writeGrammar makes statements that change a table.
type writeGrammar struct {
	randomTable
	rand *rand.Rand
}

func (g writeGrammar) statement() string {
	switch g.rand.IntN(12) {
	case 0, 1:
		return g.insert()
	case 2, 3, 4:
		return g.upsert()
	case 5:
		return fmt.Sprintf("DELETE FROM %s WHERE %s", g.name, g.filter())
	case 6:
		return g.merge()
	case 7:
		return fmt.Sprintf("WITH added AS (%s) %s", g.insert(), g.update(g.filter()))
	}
	return g.update(g.filter())
}

func (g writeGrammar) insert() string {
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT DO NOTHING", g.name, commaList(randomColumns), g.row())
}

// upsert keeps the id, because it may not move a row to another partition.
func (g writeGrammar) upsert() string {
	column := pickFrom(g.rand, "parent", "name", "ref", "score")
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT (%s) DO UPDATE SET %[5]s = excluded.%[5]s",
		g.name, commaList(randomColumns), g.row(), commaList(g.key), column)
}

func (g writeGrammar) update(where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", g.name, g.assignment(), where)
}

func (g writeGrammar) merge() string {
	return fmt.Sprintf(`MERGE INTO %s t USING (VALUES (%d)) s(wanted) ON t.id = wanted
		WHEN MATCHED AND t.score = wanted THEN DELETE
		WHEN MATCHED THEN UPDATE SET %s
		WHEN NOT MATCHED THEN INSERT (%s) VALUES %s`,
		g.name, g.value("id"), g.assignment(), commaList(randomColumns), g.row())
}

// bulk has a statement with more than the 400 rows that a trigger lists. A row that queries can see
// comes last. The other rows are deleted in two halves, which do not invalidate the whole table.
func (g writeGrammar) bulk() string {
	return fmt.Sprintf(`INSERT INTO %[1]s (%[2]s)
		SELECT id, NULL::int, 'bulk', md5('bulk')::uuid, NULL::int FROM generate_series(101, 520) id
		UNION ALL SELECT %[3]s ON CONFLICT DO NOTHING;
		DELETE FROM %[1]s WHERE id > 310;
		DELETE FROM %[1]s WHERE id > 100`, g.name, commaList(randomColumns), g.literals())
}

func (g writeGrammar) filter() string {
	column := pickFrom(g.rand, "id", "id", "id", "parent", "name")
	return column + " = " + sqlLiteral(columnDomains[column].value(g.rand))
}

// assignment may change a key, which may cascade, or move a row to another partition.
func (g writeGrammar) assignment() string {
	column := pickFrom(g.rand, randomColumns...)
	return column + " = " + sqlLiteral(g.value(column))
}

func (g writeGrammar) value(column string) any {
	if slices.Contains(g.key, column) {
		return columnDomains[column].value(g.rand)
	}
	return columnDomains[column].valueOrNull(g.rand)
}

func (g writeGrammar) row() string { return "(" + g.literals() + ")" }

func (g writeGrammar) literals() string {
	var all []string
	for _, column := range randomColumns {
		all = append(all, sqlLiteral(g.value(column)))
	}
	return commaList(all)
}

func (g writeGrammar) copyLine() string {
	var fields []string
	for _, column := range randomColumns {
		field := `\N`
		if value := g.value(column); value != nil {
			field = fmt.Sprint(value)
		}
		fields = append(fields, field)
	}
	return strings.Join(fields, "\t") + "\n"
}

// randomRows returns SQL that fills the tables. Its rows need not have their parents.
func randomRows(r *rand.Rand) string {
	statements := []string{"SET session_replication_role = replica"}
	for _, table := range randomTables {
		for range 2 * maxRandomID {
			statements = append(statements, writeGrammar{table, r}.insert())
		}
	}
	return strings.Join(statements, ";\n")
}
