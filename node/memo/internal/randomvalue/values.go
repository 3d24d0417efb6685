package randomvalue

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // the machine may have no zones
)

func zoneNamed(name string) *time.Location {
	zone, err := time.LoadLocation(name)
	if err != nil {
		panic(err) // tzdata has them all
	}
	return zone
}

var zones = []*time.Location{
	time.UTC, time.Local, zoneNamed("Europe/Berlin"), zoneNamed("Europe/London"), zoneNamed("Etc/UTC"), zoneNamed("CET"),
	time.FixedZone("", 0), time.FixedZone("", 19800), time.FixedZone("CET", 3600), time.FixedZone("odd", 3601),
}

// Fill sets a zero value, which must be addressable, to a random one. Any part of it may stay zero.
func Fill(r *rand.Rand, v reflect.Value) {
	if r.IntN(4) == 0 {
		return
	}
	v = exposed(v)
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(oneOf[int64](r, 1_800_000_000, 1_815_000_000, -4_000_000_000), r.Int64N(1e9)).In(oneOf(r, zones...))
	case *netip.Addr:
		*p = netip.MustParseAddr(oneOf(r, "10.0.0.1", "fe80::1%eth0"))
	case *big.Int:
		p.Lsh(big.NewInt(1+r.Int64N(1000)), r.UintN(100))
	case *json.RawMessage:
		*p = json.RawMessage(oneOf(r, `{"a":1}`, `[]`, `{"a": "<"}`, `not JSON`))
	case *json.Number:
		*p = oneOf[json.Number](r, "1", "1e400", "0.10")
	case *any:
		*p = oneOf[any](r, "text", 1.5, true, map[string]any{"a": []any{nil}}, 7, []string{"a"}, (*int)(nil))
	default:
		fillByKind(r, v)
	}
}

func fillByKind(r *rand.Rand, v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(r.Int64() - r.Int64())
	case v.CanUint():
		v.SetUint(r.Uint64())
	case v.CanFloat():
		v.SetFloat(oneOf(r, r.NormFloat64(), r.NormFloat64(), r.Float64()*1e30, math.Inf(1)))
	case kind == reflect.String:
		v.SetString(oneOf(r, "tea", "<größe>\u2028", "\ufffd\x00", "\"", "tea", "caf\xe9"))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		Fill(r, v.Elem())
	case kind == reflect.Struct:
		for i := range v.NumField() {
			Fill(r, v.Field(i))
		}
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range r.IntN(3) {
			key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
			Fill(r, key)
			Fill(r, elem)
			v.SetMapIndex(key, elem)
		}
	default:
		if length := r.IntN(3); kind == reflect.Slice {
			v.Set(reflect.MakeSlice(v.Type(), length, length))
		}
		for i := range v.Len() {
			Fill(r, v.Index(i))
		}
	}
}

// exposed returns an addressable value that may be set and read, although its field is unexported.
func exposed(v reflect.Value) reflect.Value {
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// Dump returns a text that is the same for two values only if a program cannot tell them apart,
// other than by addresses and monotonic clock readings.
func Dump(v any) string {
	if v == nil {
		return "nil"
	}
	copied := reflect.New(reflect.TypeOf(v)).Elem()
	copied.Set(reflect.ValueOf(v))
	switch v := v.(type) {
	case time.Time:
		return fmt.Sprint(v.Round(0), v.Location(), v.AddDate(0, 6, 0).UTC())
	case netip.Addr:
		return v.String()
	case big.Int:
		return v.String()
	}
	return dumpByKind(copied)
}

func dumpByKind(v reflect.Value) string {
	var parts []string
	switch kind := v.Kind(); {
	case (kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map) && v.IsNil():
		return v.Type().String() + "(nil)" // unlike a slice whose only element is nil
	case kind == reflect.Pointer:
		parts = []string{"&" + Dump(v.Elem().Interface())}
	case kind == reflect.Struct:
		for i := range v.NumField() {
			parts = append(parts, Dump(exposed(v.Field(i)).Interface()))
		}
	case kind == reflect.Map:
		for key, elem := range v.Seq2() {
			parts = append(parts, Dump(key.Interface())+": "+Dump(elem.Interface()))
		}
		slices.Sort(parts)
	case kind == reflect.Slice, kind == reflect.Array:
		for i := range v.Len() {
			parts = append(parts, Dump(v.Index(i).Interface()))
		}
	default:
		parts = []string{fmt.Sprintf("%#v", v.Interface())}
	}
	return v.Type().String() + "{" + strings.Join(parts, ", ") + "}"
}
