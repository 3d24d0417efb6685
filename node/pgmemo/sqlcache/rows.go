package sqlcache

import (
	"bytes"
	"cmp"
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
)

// describe returns a result that has the columns of some rows.
func describe(rows driver.Rows) *result {
	r := &result{}
	for i, name := range rows.Columns() {
		r.addColumn(columnOf(rows, i, name))
	}
	return r
}

// columnOf has the defaults of database/sql. Neither driver says whether a column is nullable.
func columnOf(rows driver.Rows, i int, name string) column {
	c := column{name: name, scanType: reflect.TypeFor[any]()}
	if typed, ok := rows.(driver.RowsColumnTypeDatabaseTypeName); ok {
		c.typeName = typed.ColumnTypeDatabaseTypeName(i)
	}
	if typed, ok := rows.(driver.RowsColumnTypeScanType); ok {
		c.scanType = typed.ColumnTypeScanType(i)
	}
	if typed, ok := rows.(driver.RowsColumnTypeLength); ok {
		c.length, c.hasLength = typed.ColumnTypeLength(i)
	}
	if typed, ok := rows.(driver.RowsColumnTypePrecisionScale); ok {
		c.precision, c.scale, c.hasPrecision = typed.ColumnTypePrecisionScale(i)
	}
	return c
}

// copied copies bytes: the wrapped driver reuses its buffers, and a Scanner may change them.
func copied(v driver.Value) driver.Value {
	if b, ok := v.([]byte); ok {
		return bytes.Clone(b)
	}
	return v
}

// bufferedRows are those of a result. If that is incomplete, the rest follows.
type bufferedRows struct {
	*result
	next int

	rest      *liveRows     // nil unless the result was too large
	following *bufferedRows // the next result of a text with several statements, or nil
	nextErr   error         // follows the last row
	closeErr  error
	hasEnded  bool // Next has returned nextErr or io.EOF
}

// readRows reads results of at most limit bytes in all. If they are complete, it closes live.
func readRows(live *liveRows, limit int) *bufferedRows {
	b := &bufferedRows{result: describe(live)}
	row := make([]driver.Value, len(b.columns))
	for b.bytes <= limit {
		if err := live.Next(row); err != nil {
			b.end(live, err, limit-b.bytes)
			return b
		}
		b.rows++
		b.bytes++ // even a row without columns counts
		for _, v := range row {
			b.addValue(copied(v))
		}
	}
	b.rest = live
	return b
}

// end takes the error with which a result has ended.
func (b *bufferedRows) end(live *liveRows, err error, limit int) {
	if errors.Is(err, io.EOF) && live.HasNextResultSet() {
		err = live.NextResultSet()
		if err == nil {
			b.following = readRows(live, limit)
			return
		}
	}
	if !errors.Is(err, io.EOF) {
		b.nextErr = err
	}
	b.closeErr = live.Close()
}

func (b *bufferedRows) hasFailed() bool { return b.nextErr != nil || b.closeErr != nil }

// Next implements driver.Rows.
func (b *bufferedRows) Next(dest []driver.Value) error {
	switch {
	case b.next < b.rows:
		for i, v := range b.values[b.next*len(b.columns):][:len(b.columns)] {
			dest[i] = copied(v)
		}
		b.next++
		return nil
	case b.rest != nil:
		return b.rest.Next(dest)
	}
	b.hasEnded = true
	return cmp.Or(b.nextErr, io.EOF)
}

// HasNextResultSet implements driver.RowsNextResultSet. lib/pq knows that only after the last row.
func (b *bufferedRows) HasNextResultSet() bool {
	if b.rest != nil {
		return b.rest.HasNextResultSet()
	}
	return b.hasEnded && b.following != nil
}

// NextResultSet implements driver.RowsNextResultSet.
func (b *bufferedRows) NextResultSet() error {
	switch {
	case !b.HasNextResultSet():
		return io.EOF
	case b.following != nil:
		*b = *b.following
		return nil
	}
	err := b.rest.NextResultSet()
	if err == nil {
		*b = bufferedRows{result: describe(b.rest), rest: b.rest}
	}
	return err
}

// Close implements driver.Rows. A program that stops early still learns of a later error.
func (b *bufferedRows) Close() error {
	switch {
	case b.rest != nil:
		return b.rest.Close()
	case b.following != nil:
		return b.following.Close()
	case b.closeErr == nil && !b.hasEnded:
		return b.nextErr
	}
	return b.closeErr
}

// Columns implements driver.Rows. Some libraries change the slice.
func (b *bufferedRows) Columns() []string {
	names := make([]string, len(b.columns))
	for i, c := range b.columns {
		names[i] = c.name
	}
	return names
}

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName.
func (b *bufferedRows) ColumnTypeDatabaseTypeName(i int) string { return b.columns[i].typeName }

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (b *bufferedRows) ColumnTypeScanType(i int) reflect.Type { return b.columns[i].scanType }

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (b *bufferedRows) ColumnTypeLength(i int) (int64, bool) {
	return b.columns[i].length, b.columns[i].hasLength
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (b *bufferedRows) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	return b.columns[i].precision, b.columns[i].scale, b.columns[i].hasPrecision
}

// liveRows are those of the wrapped driver. Their statement ends only when they are closed: a write
// with RETURNING commits after its last row.
type liveRows struct {
	driver.Rows
	conn *conn
	end  func(error) // nil after Close
	err  error

	// A later row can show a later commit, unless the whole statement has one snapshot.
	hasOneSnapshot, hasRow bool
}

// watchRows returns rows that call end with the error of their statement, once they are closed.
func (cn *conn) watchRows(rows driver.Rows, hasOneSnapshot bool, end func(error)) *liveRows {
	cn.openRows++
	return &liveRows{Rows: rows, conn: cn, end: end, hasOneSnapshot: hasOneSnapshot}
}

func (l *liveRows) note(err error) error {
	if err != nil && !errors.Is(err, io.EOF) {
		l.err = err
	}
	if !l.hasOneSnapshot || !l.hasRow || l.err != nil {
		l.conn.cache.process.RequirePoll()
	}
	l.hasRow = true
	return err
}

// Next implements driver.Rows.
func (l *liveRows) Next(dest []driver.Value) error { return l.note(l.Rows.Next(dest)) }

// Close implements driver.Rows.
func (l *liveRows) Close() error {
	err := l.note(l.Rows.Close())
	if end := l.end; end != nil {
		l.end = nil
		l.conn.openRows--
		end(l.err)
	}
	return err
}

// HasNextResultSet implements driver.RowsNextResultSet.
func (l *liveRows) HasNextResultSet() bool {
	sets, ok := l.Rows.(driver.RowsNextResultSet)
	return ok && sets.HasNextResultSet()
}

// NextResultSet implements driver.RowsNextResultSet.
func (l *liveRows) NextResultSet() error {
	if sets, ok := l.Rows.(driver.RowsNextResultSet); ok {
		return l.note(sets.NextResultSet())
	}
	return io.EOF
}

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName.
func (l *liveRows) ColumnTypeDatabaseTypeName(i int) string { return columnOf(l.Rows, i, "").typeName }

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (l *liveRows) ColumnTypeScanType(i int) reflect.Type { return columnOf(l.Rows, i, "").scanType }

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (l *liveRows) ColumnTypeLength(i int) (int64, bool) {
	c := columnOf(l.Rows, i, "")
	return c.length, c.hasLength
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (l *liveRows) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	c := columnOf(l.Rows, i, "")
	return c.precision, c.scale, c.hasPrecision
}
