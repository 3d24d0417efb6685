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
