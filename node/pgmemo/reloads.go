package pgmemo

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// reloads finds the runs of a query that have the same arguments as an earlier one, and compares
// their results. It is safe for concurrent use.
type reloads struct {
	// A slot has half of the hash of a query with its arguments, and half of the hash of its result.
	// A run whose slot another one has taken is not counted. The slots take 1 MiB.
	slots [1 << 17]atomic.Uint64

	total reloadCounts
}

type reloadCounts struct{ all, unchanged atomic.Uint64 }

func (c *reloadCounts) add(isUnchanged bool) {
	c.all.Add(1)
	if isUnchanged {
		c.unchanged.Add(1)
	}
}

// run is one execution of a query in a Load.
type run struct {
	reloads *reloads
	known   *knownQuery
	id      uint64 // the hash of its arguments
}

// hashArguments uses the texts of the arguments, because a pointer differs in each run.
func (b *binding) hashArguments() uint64 {
	var all []byte
	for i, arg := range b.args {
		text, err := b.types.Encode(b.query.Params[i], pgx.TextFormatCode, arg, nil)
		if err != nil {
			text = fmt.Append(nil, arg)
		}
		all = append(binary.AppendUvarint(all, uint64(len(text))), text...)
	}
	return xxhash.Sum64(all)
}

func (r run) finish(result uint64) {
	id := r.id ^ r.known.hash
	entry := id&^0xffffffff | result&0xffffffff
	last := r.reloads.slots[id%uint64(len(r.reloads.slots))].Swap(entry)
	if last>>32 == entry>>32 {
		r.reloads.total.add(last == entry)
		r.known.reloads.add(last == entry)
	}
}

// comparedBatch hashes the rows that the program reads from a batch.
type comparedBatch struct {
	pgx.BatchResults
	runs []run // of the results that are left
}

// compared wraps the callback of a queued query.
func (r run) compared(fn func(pgx.BatchResults) error) func(pgx.BatchResults) error {
	if fn == nil {
		return nil
	}
	return func(results pgx.BatchResults) error { return fn(&comparedBatch{results, []run{r}}) }
}

func (b *comparedBatch) Exec() (pgconn.CommandTag, error) {
	b.runs = b.runs[min(1, len(b.runs)):]
	return b.BatchResults.Exec()
}

func (b *comparedBatch) Query() (pgx.Rows, error) {
	rows, err := b.BatchResults.Query()
	if err != nil || len(b.runs) == 0 {
		return rows, err
	}
	compared := &comparedRows{Rows: rows, run: b.runs[0]}
	compared.digest.Reset()
	b.runs = b.runs[1:]
	return compared, nil
}

func (b *comparedBatch) QueryRow() pgx.Row {
	rows, _ := b.Query() // the rows have the error too
	return firstRow{rows}
}

type comparedRows struct {
	pgx.Rows
	run    run
	digest xxhash.Digest
	isDone bool
}

func (r *comparedRows) Next() bool {
	if !r.Rows.Next() {
		r.finish()
		return false
	}
	for _, raw := range r.RawValues() {
		length := uint32(len(raw))
		if raw != nil {
			length++
		}
		var prefix [4]byte
		binary.LittleEndian.PutUint32(prefix[:], length)
		_, _ = r.digest.Write(prefix[:]) // it never fails
		_, _ = r.digest.Write(raw)
	}
	return true
}

func (r *comparedRows) Close() {
	r.Rows.Close()
	r.finish()
}

func (r *comparedRows) finish() {
	if !r.isDone && r.Err() == nil {
		r.run.finish(r.digest.Sum64())
	}
	r.isDone = true
}

// firstRow behaves like the result of pgx's QueryRow, which does not reveal its bytes.
type firstRow struct{ rows pgx.Rows }

func (r firstRow) Scan(dest ...any) error {
	defer r.rows.Close()
	for _, d := range dest {
		if _, isBorrowed := d.(*pgtype.DriverBytes); isBorrowed {
			return errors.New("cannot scan into *pgtype.DriverBytes from QueryRow")
		}
	}
	if !r.rows.Next() {
		return cmp.Or(r.rows.Err(), pgx.ErrNoRows)
	}
	err := r.rows.Scan(dest...)
	r.rows.Close()
	return cmp.Or(err, r.rows.Err())
}
