package introspect

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Cloner makes deep copies of the values of one type. It is safe for concurrent use.
type Cloner[V any] struct{ plan *plan }

// NewCloner returns nil unless V is plain data, of which a codec has no reason to omit or convert a
// part. A plain type has no interface, no hidden field, no encoding of its own and no cycle.
func NewCloner[V any]() *Cloner[V] {
	t := reflect.TypeFor[V]()
	if !isPlain(t, map[reflect.Type]bool{}) {
		return nil
	}
	var p planner
	return &Cloner[V]{plan: p.planFor(t)}
}

// encoders are the interfaces by which types choose their own encodings.
var encoders = []reflect.Type{
	reflect.TypeFor[json.Marshaler](),
	reflect.TypeFor[encoding.TextMarshaler](),
	reflect.TypeFor[encoding.BinaryMarshaler](),
	reflect.TypeFor[interface{ GobEncode() ([]byte, error) }](),
	reflect.TypeFor[interface{ MarshalMsgpack() ([]byte, error) }](),
	reflect.TypeFor[interface{ MarshalCBOR() ([]byte, error) }](),
}

// isPlain has the types that contain t in outer.
func isPlain(t reflect.Type, outer map[reflect.Type]bool) bool {
	if t == reflect.TypeFor[time.Time]() {
		return true
	}
	if outer[t] || slices.ContainsFunc(encoders, reflect.PointerTo(t).Implements) {
		return false
	}
	outer[t] = true
	defer delete(outer, t)
	switch t.Kind() {
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		return false
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return isPlain(t.Elem(), outer)
	case reflect.Map:
		return t.Key().Kind() != reflect.Pointer && isPlain(t.Key(), outer) && isPlain(t.Elem(), outer)
	case reflect.Struct:
		for f := range t.Fields() {
			isOmitted := strings.Contains(string(f.Tag), `:"-"`)
			if !f.IsExported() || isOmitted || !isPlain(f.Type, outer) {
				return false
			}
		}
	}
	return true
}

// Clone returns a copy of v that shares no memory with it, except for the zones of times.
func (c *Cloner[V]) Clone(v V) V {
	detach(reflect.ValueOf(&v).Elem(), c.plan)
	return v
}

// detach replaces what v refers to by copies.
func detach(v reflect.Value, p *plan) {
	if p == nil {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(strings.Clone(v.String())) // it may be a small part of a large one
	case reflect.Struct:
		for _, f := range p.fields {
			detach(v.Field(f.index), f.plan)
		}
	case reflect.Array:
		detachElements(v, p.elem)
	case reflect.Slice:
		if !v.IsNil() {
			elements := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
			reflect.Copy(elements, v)
			detachElements(elements, p.elem)
			v.Set(elements)
		}
	case reflect.Pointer:
		if !v.IsNil() {
			v.Set(detached(v.Elem(), p.elem).Addr())
		}
	case reflect.Map:
		if !v.IsNil() {
			entries := reflect.MakeMapWithSize(v.Type(), v.Len())
			for key, value := range v.Seq2() {
				entries.SetMapIndex(detached(key, p.key), detached(value, p.elem))
			}
			v.Set(entries)
		}
	}
}

func detachElements(v reflect.Value, p *plan) {
	for i := 0; p != nil && i < v.Len(); i++ {
		detach(v.Index(i), p)
	}
}

// detached returns an addressable deep copy.
func detached(v reflect.Value, p *plan) reflect.Value {
	clone := reflect.New(v.Type()).Elem()
	clone.Set(v)
	detach(clone, p)
	return clone
}
