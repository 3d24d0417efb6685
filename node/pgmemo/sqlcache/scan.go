//go:build go1.27

package sqlcache

import (
	"database/sql"
	"database/sql/driver"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
)

// Since Go 1.27, a driver may scan columns itself. pgx does, into destinations that database/sql
// does not support, such as slices, maps and structs.

// scannable returns rows that accept the same destinations as those of the wrapped driver.
func (cn *conn) scannable(rows driver.Rows, err error) (driver.Rows, error) {
	switch rows := rows.(type) {
	case *liveRows:
		if scanner, ok := rows.Rows.(driver.RowsColumnScanner); ok {
			return scanningRows{rows, scanner}, err
		}
	case *bufferedRows:
		if base, ok := cn.base.(*stdlib.Conn); ok {
			return &pgxRows{rows, base.Conn().TypeMap(), make([]driver.Value, len(rows.columns))}, err
		}
	}
	return rows, err
}

// scanningRows leave the scanning to the wrapped driver.
type scanningRows struct {
	*liveRows
	scanner driver.RowsColumnScanner
}

// NextRow implements driver.RowsColumnScanner.
func (r scanningRows) NextRow() error { return r.note(r.scanner.NextRow()) }

// ScanColumn implements driver.RowsColumnScanner.
func (r scanningRows) ScanColumn(ctx driver.ScanContext, i int, dest any) error {
	return r.scanner.ScanColumn(ctx, i, dest)
}

// pgxRows scan the values of a result as pgx would.
type pgxRows struct {
	*bufferedRows
	types *pgtype.Map // of the connection, whose lock database/sql holds during a scan
	row   []driver.Value
}

// NextRow implements driver.RowsColumnScanner.
func (r *pgxRows) NextRow() error { return r.Next(r.row) }

// ScanColumn implements driver.RowsColumnScanner.
func (r *pgxRows) ScanColumn(ctx driver.ScanContext, i int, dest any) error {
	if !isScannedByPgx(dest) {
		return sql.ConvertAssign(ctx, dest, r.row[i])
	}
	oid := r.oidOf(r.columns[i].typeName)
	switch value := r.row[i].(type) {
	case nil:
		return r.types.Scan(oid, pgtype.TextFormatCode, nil, dest)
	case string: // it is the server's text
		return r.types.Scan(oid, pgtype.TextFormatCode, []byte(value), dest)
	case []byte:
		if oid != pgtype.ByteaOID { // JSON or XML
			return r.types.Scan(oid, pgtype.TextFormatCode, value, dest)
		}
	}
	encoded, err := r.types.Encode(oid, pgtype.BinaryFormatCode, r.row[i], []byte{})
	if err != nil {
		return err
	}
	return r.types.Scan(oid, pgtype.BinaryFormatCode, encoded, dest)
}

// oidOf is the inverse of pgx's ColumnTypeDatabaseTypeName. With 0, pgx goes by the destination.
func (r *pgxRows) oidOf(typeName string) uint32 {
	if known, ok := r.types.TypeForName(strings.ToLower(typeName)); ok {
		return known.OID
	}
	oid, _ := strconv.ParseUint(typeName, 10, 32)
	return uint32(oid)
}

// pgxDestinations has the results of isPgxDestination, by reflect.Type.
var pgxDestinations sync.Map

func isScannedByPgx(dest any) bool {
	switch dest.(type) {
	case nil, *any, *string, *int, *int64, *bool, *time.Time, sql.Scanner:
		return false
	}
	v := reflect.ValueOf(dest)
	if v.Kind() == reflect.Pointer && v.IsNil() {
		return false
	}
	is, ok := pgxDestinations.Load(v.Type())
	if !ok {
		is = isPgxDestination(v.Type())
		pgxDestinations.Store(v.Type(), is)
	}
	return is == true
}

// isPgxDestination has the rule by which pgx's package stdlib decides.
func isPgxDestination(t reflect.Type) bool {
	const maxPointers = 8 // a pointer type may refer to itself
	for range maxPointers {
		switch kind := t.Kind(); {
		case t.Implements(reflect.TypeFor[sql.Scanner]()):
			return false
		case t.Implements(reflect.TypeFor[pgtype.ArraySetter]()), t.Implements(reflect.TypeFor[pgtype.BytesScanner]()):
			return true
		case kind == reflect.Pointer:
			t = t.Elem()
		case kind == reflect.Slice:
			return t.Elem().Kind() != reflect.Uint8
		case kind == reflect.Struct:
			return !t.ConvertibleTo(reflect.TypeFor[time.Time]())
		default:
			return kind == reflect.Map || kind == reflect.Array
		}
	}
	return true
}
