//go:build unix

package differential_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// randomWriter changes the tables over one connection. Its transactions last for any number of
// steps, so they stay open during comparisons, and commit in another order than they began.
type randomWriter struct {
	name     string // also that of its prepared transaction
	database database
	rand     *rand.Rand

	isReplica bool // it writes as logical replication does, which skips ordinary triggers

	// onlyMerges makes it run MERGE on the partitioned tables, for which some servers fill the
	// transition tables of triggers wrongly.
	onlyMerges bool

	conn       *pgconn.PgConn // nil before the first step
	isPrepared bool           // also if a crash has left that in doubt
	pending    tableSet       // what the open or prepared transaction may have changed
	ended      tableSet       // what ended transactions may have changed, since takeChanged
}

func newRandomWriter(name string, seed uint64) *randomWriter {
	return &randomWriter{name: name, rand: seededRand(seed), pending: tableSet{}, ended: tableSet{}}
}

// takeChanged returns the tables that the writer's commits may have changed since the last call.
func (w *randomWriter) takeChanged() tableSet {
	changed := w.ended
	w.ended = tableSet{}
	return changed
}

// noteRestart allows for the reset that the end of a prepared transaction causes after a restart.
func (w *randomWriter) noteRestart() {
	if !w.isPrepared {
		return
	}
	for _, table := range randomTables {
		w.noteWrite(table)
	}
}

func (w *randomWriter) noteWrite(table randomTable) {
	w.pending.add(table.name)
	w.pending.add(table.cascades...)
}

func (w *randomWriter) noteEndOfTransaction() {
	isOpen := w.isConnected() && w.conn.TxStatus() != idleStatus
	if isOpen || w.isPrepared {
		return
	}
	maps.Copy(w.ended, w.pending)
	clear(w.pending)
}

// The values of pgconn.PgConn.TxStatus.
const (
	idleStatus   = 'I'
	openStatus   = 'T'
	failedStatus = 'E'
)

func (w *randomWriter) address() string {
	if w.isReplica {
		return w.database.address("postgres") + " session_replication_role=replica"
	}
	return w.database.address("app")
}

func (w *randomWriter) isConnected() bool { return w.conn != nil && !w.conn.IsClosed() }

// disconnect rolls back an open transaction. The next step connects again.
func (w *randomWriter) disconnect(ctx context.Context) {
	if w.isConnected() {
		_ = w.conn.Close(ctx)
	}
}

// burst takes up to two steps, because more invalidations would hide a missing one. Its pauses let
// polls and loads come between the steps.
func (w *randomWriter) burst(ctx context.Context) error {
	steps := pickFrom(w.rand, 0, 0, 0, 1, 2)
	if w.onlyMerges {
		steps = pickFrom(w.rand, 0, 1, 1, 1)
	}
	for range steps {
		time.Sleep(time.Duration(w.rand.IntN(8)) * time.Millisecond)
		err := w.step(ctx)
		w.noteEndOfTransaction()
		if !isExpectedOfWriters(err) {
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
	if !w.isConnected() {
		conn, err := pgconn.Connect(ctx, w.address()+" lock_timeout=10ms")
		if err != nil {
			return err
		}
		w.conn = conn
	}
	switch {
	case w.isPrepared:
		return w.maybeEndPrepared(ctx)
	case w.conn.TxStatus() == failedStatus:
		return w.exec(ctx, "ROLLBACK")
	case w.conn.TxStatus() == openStatus:
		return w.continueTransaction(ctx)
	case w.onlyMerges:
		return w.mergeIntoPartitions(ctx)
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
	table := pickFrom(w.rand, linesTable, itemsTable, eventsTable, ordersTable)
	w.noteWrite(table)
	return w.exec(ctx, "TRUNCATE "+table.anyPart(w.rand)+" CASCADE")
}

func (w *randomWriter) mergeIntoPartitions(ctx context.Context) error {
	table := pickFrom(w.rand, eventsTable, ordersTable)
	w.noteWrite(table)
	g := writeGrammar{table, w.rand}
	if oneIn(w.rand, 2) {
		return w.exec(ctx, g.mergeMove())
	}
	return w.exec(ctx, g.merge())
}

func (w *randomWriter) write(ctx context.Context) error {
	table := pickFrom(w.rand, randomTables...)
	w.noteWrite(table)
	table.name = table.anyPart(w.rand)
	s := writeGrammar{table, w.rand}
	switch {
	case oneIn(w.rand, 12):
		sql := fmt.Sprintf("COPY %s (%s) FROM STDIN", table.name, s.columns())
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
	switch g.rand.IntN(13) {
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
	case 8:
		return g.swap()
	}
	return g.update(g.filter())
}

func (g writeGrammar) insert() string {
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT DO NOTHING", g.name, g.columns(), g.row())
}

// upsert keeps the id, because it may not move a row to another partition.
func (g writeGrammar) upsert() string {
	column := pickFrom(g.rand, g.writable()[1:]...)
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT (%s) DO UPDATE SET %[5]s = excluded.%[5]s",
		g.name, g.columns(), g.row(), commaList(g.key), column)
}

func (g writeGrammar) update(where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", g.name, g.assignment(), where)
}

// swap exchanges the values of a column between the rows of two IDs, which may be the same.
func (g writeGrammar) swap() string {
	return fmt.Sprintf(`UPDATE %[1]s t SET %[2]s = o.%[2]s FROM %[1]s o
		WHERE (t.id, o.id) IN ((%[3]d, %[4]d), (%[4]d, %[3]d))`,
		g.name, pickFrom(g.rand, g.writable()[1:]...), integerDomain.value(g.rand), integerDomain.value(g.rand))
}

// merge has a few source rows, and any mix of actions. Their ids differ, because MERGE must not
// match a row twice. It mostly has one, because the invalidation of a second row could hide a
// missing one.
func (g writeGrammar) merge() string {
	var rows []string
	for _, i := range g.rand.Perm(maxRandomID)[:pickFrom(g.rand, 1, 1, 1, 2, 4)] {
		rows = append(rows, fmt.Sprintf("(%d, %s)", i+1, g.typedLiterals()))
	}
	var actions []string
	if oneIn(g.rand, 3) {
		actions = append(actions, "WHEN MATCHED AND t.score <= s.score THEN DELETE")
	}
	if oneIn(g.rand, 3) {
		actions = append(actions, "WHEN MATCHED AND t.id <= s.score THEN "+g.mergeUpdate())
	}
	actions = append(actions, "WHEN MATCHED THEN "+g.mergeUpdate())
	if oneIn(g.rand, 3) {
		actions = append(actions, fmt.Sprintf("WHEN NOT MATCHED THEN INSERT (%s) VALUES (s.%s)",
			g.columns(), strings.Join(g.writable(), ", s.")))
	}
	return fmt.Sprintf("MERGE INTO %s t USING (VALUES %s) s(wanted, %s) ON t.id = wanted %s",
		g.name, commaList(rows), g.columns(), strings.Join(actions, " "))
}

// mergeMove moves one row that exists, and has no other action.
func (g writeGrammar) mergeMove() string {
	return fmt.Sprintf(`MERGE INTO %[1]s t
		USING (SELECT * FROM %[1]s r ORDER BY hashtextextended(r::text, %[2]d) LIMIT 1) s
		ON (t.%[3]s) = (s.%[4]s) WHEN MATCHED THEN UPDATE SET %[5]s`,
		g.name, g.rand.Int32(), strings.Join(g.key, ", t."), strings.Join(g.key, ", s."), pickFrom(g.rand, g.moves...))
}

// mergeUpdate often moves a row to another partition.
func (g writeGrammar) mergeUpdate() string {
	if len(g.moves) > 0 && !oneIn(g.rand, 3) {
		return "UPDATE SET " + pickFrom(g.rand, g.moves...)
	}
	return fmt.Sprintf("UPDATE SET %[1]s = s.%[1]s", pickFrom(g.rand, g.writable()...))
}

// bulk has a statement with more than the 400 rows that a trigger lists. A row that queries can see
// comes last. The other rows are deleted in two halves, which do not invalidate the whole table.
func (g writeGrammar) bulk() string {
	return fmt.Sprintf(`INSERT INTO %[1]s (%[2]s)
		SELECT %[2]s FROM generate_series(101, 520) id,
			(SELECT NULL::int, 'bulk', md5('bulk')::uuid, NULL::int) rest(parent, name, ref, score)
		UNION ALL SELECT %[3]s ON CONFLICT DO NOTHING;
		DELETE FROM %[1]s WHERE id > 310;
		DELETE FROM %[1]s WHERE id > 100`, g.name, g.columns(), g.literals())
}

func (g writeGrammar) filter() string {
	column := pickFrom(g.rand, "id", "id", "id", "parent", "name")
	return column + " = " + sqlLiteral(columnDomains[column].value(g.rand))
}

// assignment may change a key, which may cascade, or move a row to another partition.
func (g writeGrammar) assignment() string {
	column := pickFrom(g.rand, g.writable()...)
	return column + " = " + sqlLiteral(g.value(column))
}

func (g writeGrammar) value(column string) any {
	if slices.Contains(g.key, column) {
		return columnDomains[column].value(g.rand)
	}
	return columnDomains[column].valueOrNull(g.rand)
}

func (g writeGrammar) columns() string { return commaList(g.writable()) }

func (g writeGrammar) row() string { return "(" + g.literals() + ")" }

func (g writeGrammar) literals() string {
	var all []string
	for _, column := range g.writable() {
		all = append(all, sqlLiteral(g.value(column)))
	}
	return commaList(all)
}

func (g writeGrammar) typedLiterals() string {
	var all []string
	for _, column := range g.writable() {
		all = append(all, sqlLiteral(g.value(column))+"::"+columnDomains[column].sqlType)
	}
	return commaList(all)
}

func (g writeGrammar) copyLine() string {
	var fields []string
	for _, column := range g.writable() {
		field := `\N`
		if value := g.value(column); value != nil {
			field = fmt.Sprint(value)
		}
		fields = append(fields, field)
	}
	return strings.Join(fields, "\t") + "\n"
}

// changeScores changes the rows that no open transaction has locked, so it never waits.
func changeScores(table randomTable) string {
	return fmt.Sprintf(`UPDATE %[1]s SET score = coalesce(%[3]s, 1)
		WHERE (%[2]s) IN (SELECT %[2]s FROM %[1]s FOR NO KEY UPDATE SKIP LOCKED)`,
		table.name, commaList(table.key), nextInteger("score"))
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
