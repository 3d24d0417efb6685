package sqlcache

import (
	"bytes"
	"crypto/sha256"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// The kinds of keys.
const (
	wholeKey byte = iota
	timedKey
	partKey
)

// setKey sets the values and the key of a call. It fails if an argument has a type whose meaning is
// in doubt. pgx, unlike lib/pq, gets the program's own types.
func (q *call) setKey() error {
	plain := make([]any, len(q.args))
	for i, arg := range q.args {
		var ok bool
		plain[i], ok = plainValue(arg.Value, 0)
		if arg.Name != "" {
			return errors.New("queries with named arguments cannot be cached")
		}
		if !ok {
			return fmt.Errorf("argument %d, of type %T, cannot be part of a cache key", i+1, arg.Value)
		}
	}
	values, ok := q.text.Arguments(plain)
	if !ok || len(values) != len(q.verdict.query.Params) {
		return errors.New("the number of arguments is wrong")
	}
	for i := range values {
		isInteger := q.traits.hasTypedQueries && slices.Contains(integerTypes, q.verdict.query.Params[i])
		if !resolveEnums(values[i:i+1], isInteger) {
			return errors.New("an integer with methods, which pgx may send as another text, cannot be part of a cache key")
		}
	}
	q.values = values
	q.key = q.keyWithout(wholeKey)
	return nil
}

// enum is an integer of a type with methods, such as String. pgx sends it as a number if it knows
// that the parameter is an integer.
type enum int64

var integerTypes = []uint32{pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.Int2ArrayOID, pgtype.Int4ArrayOID, pgtype.Int8ArrayOID}

// resolveEnums replaces each enum by its number, and fails if there is one that is no integer.
func resolveEnums(values []any, isInteger bool) (ok bool) {
	for i, value := range values {
		switch value := value.(type) {
		case enum:
			if !isInteger {
				return false
			}
			values[i] = int64(value)
		case []any:
			if !resolveEnums(value, isInteger) {
				return false
			}
		}
	}
	return true
}

// keyWithout returns a key that lacks the values with some numbers.
func (q *call) keyWithout(kind byte, omitted ...int) string {
	var buffer [1024]byte
	b := append(append(buffer[:0], kind), q.session.digest[:]...)
	b = appendText(appendText(b, q.text.Template), q.text.Hints)
	for i, value := range q.values {
		switch elements, isArray := value.([]any); {
		case slices.Contains(omitted, i+1):
			b = append(b, '?')
		case isArray && q.text.IsAdded(i+1):
			b = appendSet(b, elements)
		default:
			b = appendArgument(b, value)
		}
	}
	var ofList reflect.Type
	for i, arg := range q.args { // an int32 may be valid where an int64 is not
		t, isInList := reflect.TypeOf(arg.Value), q.text.IsInList(i+1)
		if t == nil || (isInList && t == ofList) {
			continue
		}
		if isInList {
			ofList = t
		}
		b = appendText(b, t.String())
	}
	return digestOf(b)
}

// digestOf keeps the arguments from the other instances.
func digestOf(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:20])
}

// appendSet appends an IN list, whose order and duplicates do not matter.
func appendSet(b []byte, elements []any) []byte {
	var all []byte
	encoded := make([][]byte, len(elements))
	for i, element := range elements {
		start := len(all)
		all = appendArgument(all, element)
		encoded[i] = all[start:]
	}
	slices.SortFunc(encoded, bytes.Compare)
	encoded = slices.CompactFunc(encoded, bytes.Equal)
	b = appendNumber(append(b, '{'), uint64(len(encoded)))
	for _, element := range encoded {
		b = append(b, element...)
	}
	return b
}

// maxDepth bounds the pointers, Valuers and slices around a value.
const maxDepth = 4

// plainValue returns an argument as a driver.Value, a time.Duration or an enum, or as a []any of
// such.
func plainValue(arg any, depth int) (_ any, ok bool) {
	switch arg := arg.(type) {
	case nil, bool, int64, float64, time.Time, time.Duration, []byte:
		return arg, true
	case string: // for a bytea, pgx takes it as hex and lib/pq as bytes
		return arg, !strings.HasPrefix(arg, `\x`)
	}
	v := reflect.ValueOf(arg)
	valuer, isValuer := arg.(driver.Valuer)
	switch {
	case depth == maxDepth, hasPgxMethod(arg):
		return nil, false
	case v.Kind() == reflect.Pointer && v.IsNil():
		return nil, !isValuer || v.Type().Elem().Implements(reflect.TypeFor[driver.Valuer]())
	case isValuer:
		value, err := valuer.Value()
		if err != nil {
			return nil, false
		}
		return plainValue(value, depth+1)
	case v.Kind() == reflect.Pointer:
		return plainValue(v.Elem().Interface(), depth+1)
	case v.CanInt() && v.NumMethod() > 0:
		return enum(v.Int()), true
	case hasOtherText(v):
		return nil, false
	}
	return plainOfKind(v, depth)
}

// hasPgxMethod reports whether a type of the program has a method that pgx prefers to Value, and
// that may give a row's key. Those of pgx's own types agree with Value.
func hasPgxMethod(arg any) bool {
	switch arg.(type) {
	case pgtype.TextValuer, pgtype.Int64Valuer, pgtype.BoolValuer, pgtype.UUIDValuer, pgtype.DateValuer, pgtype.BytesValuer:
		t := reflect.TypeOf(arg)
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		return t.PkgPath() != reflect.TypeFor[pgtype.Text]().PkgPath()
	}
	return false
}

// hasOtherText reports whether pgx may call a method to encode a value.
func hasOtherText(v reflect.Value) bool {
	if stringer, ok := v.Interface().(fmt.Stringer); ok && v.Kind() == reflect.String {
		return stringer.String() != v.String() || v.NumMethod() > 1
	}
	return v.NumMethod() > 0
}

func plainOfKind(v reflect.Value, depth int) (_ any, ok bool) {
	switch {
	case v.CanInt():
		return v.Int(), true
	case v.CanUint():
		return int64(v.Uint()), int64(v.Uint()) >= 0
	case v.CanFloat():
		return v.Float(), true
	case v.Kind() == reflect.Bool:
		return v.Bool(), true
	case v.Kind() == reflect.String:
		return plainValue(v.String(), depth)
	case v.Kind() != reflect.Slice:
		return nil, false
	case v.IsNil():
		return nil, true
	case v.Type().Elem().Kind() == reflect.Uint8:
		return v.Bytes(), true
	}
	elements := make([]any, v.Len())
	for i := range elements {
		elements[i], ok = plainValue(v.Index(i).Interface(), depth+1)
		if _, isNested := elements[i].([]any); !ok || isNested {
			return nil, false
		}
	}
	return elements, true
}

// appendArgument appends a result of plainValue.
func appendArgument(b []byte, plain any) []byte {
	switch plain := plain.(type) {
	case []any:
		b = appendNumber(append(b, '['), uint64(len(plain)))
		for _, element := range plain {
			b = appendArgument(b, element)
		}
		return b
	case time.Duration:
		return appendNumber(append(b, 'D'), uint64(plain))
	case time.Time: // the drivers send its offset, and not the name of its zone
		return append(plain.AppendFormat(append(b, 'T'), "2006-01-02T15:04:05.999999999Z07:00:00"), 0)
	}
	b, _ = appendValue(b, plain) // it fails only for other types
	return b
}
