package sqlcache

import (
	"database/sql/driver"
	"encoding/binary"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// result has the values as the wrapped driver has returned them. It is immutable once it is cached.
type result struct {
	columns []column
	rows    int
	values  []driver.Value    // row after row
	bytes   int               // on the heap
	windows []tracking.Window // see timed
}

// column has the answers of the wrapped driver's ColumnType methods.
type column struct {
	name, typeName           string
	scanType                 reflect.Type
	length, precision, scale int64
	hasLength, hasPrecision  bool
}

// These estimate the heap, besides texts and bytes.
const (
	columnBytes = 96
	valueBytes  = 40
)

// Size implements local.Value.
func (r *result) Size() int64 { return int64(r.bytes) }

func (r *result) addColumn(c column) {
	r.columns = append(r.columns, c)
	r.bytes += columnBytes + len(c.name)
}

// withoutRows returns a result that shares the columns of r.
func (r *result) withoutRows() *result {
	return &result{columns: r.columns, bytes: columnBytes * len(r.columns)}
}

func (r *result) addRow(row []driver.Value) {
	r.rows++
	for _, v := range row {
		r.addValue(v)
	}
}

func (r *result) addValue(v driver.Value) {
	r.values = append(r.values, v)
	r.bytes += valueBytes
	switch v := v.(type) {
	case string:
		r.bytes += len(v)
	case []byte:
		r.bytes += len(v)
	}
}

// An encoded result is resultFormat, the numbers of columns and rows, and then values: the fields
// of each column, and the rows. A value is one of the kinds below and a varint, which for texts
// and bytes is their length. A time is followed by the values of its nanoseconds, offset and zone.
// The two numbers of each window come last. Other instances depend on this.
const resultFormat = 1

const (
	kindNull byte = iota
	kindBool
	kindInt
	kindFloat
	kindText
	kindBytes
	kindTime
)

// scanTypes are those that pgx and lib/pq report. The index is part of the format.
var scanTypes = []reflect.Type{
	reflect.TypeFor[any](), reflect.TypeFor[bool](), reflect.TypeFor[int16](), reflect.TypeFor[int32](),
	reflect.TypeFor[int64](), reflect.TypeFor[float32](), reflect.TypeFor[float64](),
	reflect.TypeFor[string](), reflect.TypeFor[[]byte](), reflect.TypeFor[time.Time](),
}

var (
	errUnshared = errors.New("cannot encode the query result for other members")
	errFormat   = errors.New("invalid encoding of a cached query result")
)

// Marshal implements local.Value.
func (r *result) Marshal() ([]byte, error) {
	if len(r.columns) == 0 {
		return nil, errUnshared
	}
	b := append(make([]byte, 0, r.bytes/2), resultFormat)
	b = appendNumber(appendNumber(b, uint64(len(r.columns))), uint64(r.rows))
	var values []driver.Value
	for _, c := range r.columns {
		scanType := slices.Index(scanTypes, c.scanType)
		if scanType < 0 {
			return nil, errUnshared
		}
		values = append(values, c.name, c.typeName, int64(scanType), c.length, c.precision, c.scale, c.hasLength, c.hasPrecision)
	}
	for _, v := range append(values, r.values...) {
		var ok bool
		b, ok = appendValue(b, v)
		if !ok {
			return nil, errUnshared
		}
	}
	for _, w := range r.windows {
		b = appendNumber(appendNumber(b, uint64(w.First)), uint64(w.Last))
	}
	return b, nil
}

func appendNumber(b []byte, n uint64) []byte { return binary.AppendUvarint(b, n) }

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(appendNumber(b, uint64(len(text))), text...)
}

// appendValue fails for a value that another member would not decode to an equal one.
func appendValue(b []byte, v driver.Value) (_ []byte, ok bool) {
	switch v := v.(type) {
	case nil:
		return append(b, kindNull, 0), true
	case bool:
		if v {
			return append(b, kindBool, 1), true
		}
		return append(b, kindBool, 0), true
	case int64:
		return appendNumber(append(b, kindInt), uint64(v)), true
	case float64:
		return appendNumber(append(b, kindFloat), math.Float64bits(v)), true
	case string:
		return appendText(append(b, kindText), v), true
	case []byte:
		if v == nil {
			return append(b, kindNull, 1), true
		}
		return appendText(append(b, kindBytes), v), true
	case time.Time:
		_, offset := v.Zone()
		b = appendNumber(append(b, kindTime), uint64(v.Unix()))
		for _, part := range []driver.Value{int64(v.Nanosecond()), int64(offset), zoneName(v.Location())} {
			b, _ = appendValue(b, part)
		}
		return b, true
	}
	return b, false
}

// These name the two zones that Go compares by their address.
const (
	localZone = "\x00local"
	utcZone   = "\x00utc"
)

func zoneName(zone *time.Location) string {
	switch zone {
	case time.Local: // each member's driver would use its own
		return localZone
	case time.UTC:
		return utcZone
	}
	return zone.String()
}

// zones has the locations that were loaded, by name. There are only some hundreds.
var zones sync.Map

// zoneOf is the inverse of zoneName. A zone without a name has a fixed offset.
func zoneOf(name string, offset int) (*time.Location, error) {
	switch name {
	case localZone:
		return time.Local, nil
	case utcZone:
		return time.UTC, nil
	case "":
		return time.FixedZone("", offset), nil
	}
	if zone, ok := zones.Load(name); ok {
		return zone.(*time.Location), nil
	}
	zone, err := time.LoadLocation(name)
	if err == nil && len(name) < 64 && !strings.Contains(name, "//") && !strings.Contains(name, ".") {
		zones.Store(name, zone)
	}
	return zone, err
}

// decoder reads encoded values. After an error, it returns zeros.
type decoder struct {
	rest []byte
	err  error
}

func unmarshalResult(b []byte) (*result, error) {
	if len(b) == 0 || b[0] != resultFormat {
		return nil, errFormat
	}
	d := decoder{rest: b[1:]}
	columns, rows := d.number(), d.number()
	if columns == 0 || columns > uint64(len(b)) || rows > uint64(len(b))/columns {
		return nil, errFormat
	}
	r := &result{rows: int(rows), values: make([]driver.Value, 0, rows*columns)}
	for i := uint64(0); i < columns && d.err == nil; i++ {
		r.addColumn(d.column())
	}
	for range rows * columns {
		r.addValue(d.value())
	}
	for d.err == nil && len(d.rest) > 0 {
		r.windows = append(r.windows, tracking.Window{First: int64(d.number()), Last: int64(d.number())})
	}
	if d.err != nil {
		return nil, errFormat
	}
	return r, nil
}

func (d *decoder) column() column {
	c := column{name: expect[string](d), typeName: expect[string](d)}
	if i := expect[int64](d); i >= 0 && i < int64(len(scanTypes)) {
		c.scanType = scanTypes[i]
	} else {
		d.err = errFormat
	}
	c.length, c.precision, c.scale = expect[int64](d), expect[int64](d), expect[int64](d)
	c.hasLength, c.hasPrecision = expect[bool](d), expect[bool](d)
	return c
}

// expect reads a value that must be of type T, which is no time.
func expect[T any](d *decoder) (value T) {
	ok := len(d.rest) > 0 && d.rest[0] != kindTime
	if ok {
		value, ok = d.value().(T)
	}
	if !ok {
		d.err = errFormat
	}
	return value
}

func (d *decoder) number() uint64 {
	n, length := binary.Uvarint(d.rest)
	if length <= 0 {
		d.err = errFormat
		return 0
	}
	d.rest = d.rest[length:]
	return n
}

func (d *decoder) take(length uint64) []byte {
	if length > uint64(len(d.rest)) {
		d.err = errFormat
		return nil
	}
	taken := d.rest[:length]
	d.rest = d.rest[length:]
	return taken
}

func (d *decoder) value() driver.Value {
	kind := d.take(1)
	n := d.number()
	if d.err != nil {
		return nil
	}
	switch kind[0] {
	case kindNull:
		if n == 1 {
			return []byte(nil)
		}
		return nil
	case kindBool:
		return n == 1
	case kindInt:
		return int64(n)
	case kindFloat:
		return math.Float64frombits(n)
	case kindText:
		return string(d.take(n))
	case kindBytes:
		return append([]byte{}, d.take(n)...)
	case kindTime:
		return d.time(int64(n))
	}
	d.err = errFormat
	return nil
}

func (d *decoder) time(seconds int64) time.Time {
	nanos, offset, name := expect[int64](d), int(expect[int64](d)), expect[string](d)
	zone, err := zoneOf(name, offset)
	if err != nil {
		d.err = err
		return time.Time{}
	}
	t := time.Unix(seconds, nanos).In(zone)
	if _, actual := t.Zone(); actual != offset && zone != time.Local { // its name means another zone here
		d.err = errFormat
	}
	return t
}
