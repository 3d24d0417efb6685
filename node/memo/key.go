package memo

import (
	"encoding"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
)

// A key travels to its owner as text, which is its name. A number or a string mostly stands for
// itself. Other keys are written like the query of a URL: ?Category=chairs&Page=2
//
// The fields are sorted by name, and those that are zero are left out. So a version that adds a
// field, or moves one, encodes the old keys alike. JSON would not do: it replaces bytes that are no
// UTF-8.
//
// A name uses MarshalText only for a struct with unexported fields, so it lists a UUID by its 16
// elements. Snapshots and other members depend on these names. A key also has a readable text,
// which uses MarshalText wherever it can, and has times in UTC. A value has a tag for each of the
// two.

const queryMark = "?"

var (
	errNaN     = errors.New("memo: a key must not contain NaN")
	errKey     = errors.New("the key is of another type: give each type of key its own Version")
	errKeyText = errors.New("memo: the key does not survive a round trip through MarshalText and UnmarshalText")
)

// keyTexts turns keys into text and back.
type keyTexts[K comparable] struct {
	isScalar  bool // K is no struct and no array
	hasText   bool // a part of K has MarshalText
	needsText bool // names use it too
}

func newKeyTexts[K comparable]() (t keyTexts[K], err error) {
	zero := reflect.ValueOf(new(K)).Elem()
	t.isScalar = zero.Kind() != reflect.Struct && zero.Kind() != reflect.Array
	err = eachPart(zero, "", isOpaque, func(_ string, v reflect.Value) error {
		t.needsText = t.needsText || isOpaque(v.Type())
		return nil
	})
	if err != nil {
		return t, fmt.Errorf("unsupported key type: %w", err)
	}
	return t, eachPart(zero, "", isMarshaler, func(_ string, v reflect.Value) error {
		t.hasText = t.hasText || isMarshaler(v.Type())
		return nil
	})
}

var (
	marshalerType   = reflect.TypeFor[encoding.TextMarshaler]()
	unmarshalerType = reflect.TypeFor[encoding.TextUnmarshaler]()
)

// isMarshaler reports whether the readable text of a type is that of MarshalText. A struct that
// only embeds such a type has the method too, but it would leave out the other fields.
func isMarshaler(t reflect.Type) bool {
	if t.PkgPath() == "" || !reflect.PointerTo(t).Implements(marshalerType) {
		return false
	}
	if t.Kind() != reflect.Struct || t.NumField() == 1 || isOpaque(t) {
		return true
	}
	for f := range t.Fields() {
		if f.Anonymous && reflect.PointerTo(f.Type).Implements(marshalerType) {
			return false
		}
	}
	return true
}

// isOpaque reports whether only MarshalText and UnmarshalText can encode a type.
func isOpaque(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	if p := reflect.PointerTo(t); !p.Implements(marshalerType) || !p.Implements(unmarshalerType) {
		return false
	}
	return introspect.HasUnexportedField(t)
}

// eachPart calls do with each string, number and bool in an addressable key, and with the path to
// it. A part for whose type isWhole is true is not taken apart. eachPart fails for a type that
// would not come back unchanged from its text.
func eachPart(v reflect.Value, path string, isWhole func(reflect.Type) bool, do func(path string, v reflect.Value) error) (err error) {
	within := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch kind := v.Kind(); {
	case kind == reflect.String || kind == reflect.Bool || v.CanInt() || v.CanUint() || v.CanFloat() || isWhole(v.Type()):
		return do(path, v)
	case kind == reflect.Array:
		for i := 0; i < v.Len() && err == nil; i++ {
			err = eachPart(v.Index(i), within(strconv.Itoa(i)), isWhole, do)
		}
	case kind == reflect.Struct:
		for f, value := range v.Fields() {
			if !f.IsExported() {
				return fmt.Errorf("field %s of %v is unexported; export it, or implement MarshalText and UnmarshalText", f.Name, v.Type())
			}
			err = errors.Join(err, eachPart(value, within(f.Name), isWhole, do))
		}
	default:
		return fmt.Errorf("%v is not a string, number or bool, or a struct or array of these", v.Type())
	}
	return err
}

// name returns the name of a key.
func (t keyTexts[K]) name(key K) (string, error) {
	if t.isScalar {
		return scalarName(key)
	}
	name, err := textOf(key, isOpaque, marshalOpaque)
	if err != nil || !t.needsText {
		return name, err
	}
	// Otherwise two keys could share a name, and so a value.
	if len(introspect.Diff(key, parseName[K](name))) > 0 {
		return "", errKeyText
	}
	return name, nil
}

// scalarName is textOf for a string, a number or a bool, which mostly needs no query.
func scalarName[K comparable](key K) (string, error) {
	v := reflect.ValueOf(key)
	if text := scalarText(v); standsForItself(text) && v.Equal(v) {
		return text, nil
	}
	return textOf(key, isOpaque, marshalOpaque)
}

func standsForItself(text string) bool {
	return text != "" && !strings.ContainsAny(text[:1], queryMark+typedMark)
}

// readable returns the readable text of a key, and false if the type has none besides its name.
func (t keyTexts[K]) readable(key K) (string, bool) {
	if !t.hasText {
		return "", false
	}
	text, err := textOf(key, isMarshaler, func(v reflect.Value) (string, error) {
		if instant, ok := v.Interface().(time.Time); ok {
			v = reflect.ValueOf(new(instant.UTC())).Elem()
		}
		return marshalPart(v)
	})
	return text, err == nil
}

func marshalPart(v reflect.Value) (string, error) {
	text, err := v.Addr().Interface().(encoding.TextMarshaler).MarshalText()
	if err != nil {
		return "", fmt.Errorf("memo: failed to encode a key: %w", err)
	}
	return string(text), nil
}

// marshalOpaque adds the zone to a time whose offset changes, as RFC 9557 does:
// 2026-03-08T00:00:00-05:00[America/New_York]. Without it, a Load would add days of 24 hours.
func marshalOpaque(v reflect.Value) (string, error) {
	text, err := marshalPart(v)
	if t, ok := v.Interface().(time.Time); ok && err == nil {
		_, nextChange := t.ZoneBounds()
		if name := t.Location().String(); !nextChange.IsZero() && locationNamed(name) != nil {
			text += "[" + name + "]"
		}
	}
	return text, err
}

func unmarshalOpaque(v reflect.Value, text string) {
	t, isTime := v.Addr().Interface().(*time.Time)
	var zone string
	if isTime {
		text, zone, _ = strings.Cut(strings.TrimSuffix(text, "]"), "[")
	}
	_ = v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text)) // see parseName
	if zone == "" {
		return
	}
	if location := locationNamed(zone); location != nil {
		*t = t.In(location)
	}
}

// locations has the zones that were found by their names. time.LoadLocation reads a file.
var locations sync.Map

func locationNamed(name string) *time.Location {
	if known, ok := locations.Load(name); ok {
		return known.(*time.Location)
	}
	location, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}
	locations.Store(name, location)
	return location
}

// textOf returns the text of a key. marshal encodes the parts for whose types isWhole is true.
func textOf[K comparable](key K, isWhole func(reflect.Type) bool, marshal func(reflect.Value) (string, error)) (string, error) {
	v, query := reflect.ValueOf(&key).Elem(), url.Values{}
	err := eachPart(v, "", isWhole, func(path string, v reflect.Value) error {
		switch {
		case path != "" && v.IsZero():
		case isWhole(v.Type()):
			text, err := marshal(v)
			query.Set(path, text)
			return err
		default:
			query.Set(path, scalarText(v))
		}
		return nil
	})
	switch text := query.Get(""); {
	case err != nil:
		return "", err
	case !v.Equal(v):
		return "", errNaN
	case standsForItself(text):
		return text, nil
	}
	return queryMark + query.Encode(), nil
}

// scalarText does not use package fmt, which would call the String method of a type.
func scalarText(v reflect.Value) string {
	switch {
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case v.CanFloat() && v.IsZero(): // also -0, which equals 0
		return "0"
	case v.CanFloat():
		return strconv.FormatFloat(v.Float(), 'g', -1, v.Type().Bits())
	case v.Kind() == reflect.Bool:
		return strconv.FormatBool(v.Bool())
	}
	return v.String()
}

// parse is the inverse of name. It refuses all other texts for a key, because no invalidation would
// reach their values.
func (t keyTexts[K]) parse(name string) (K, error) {
	if t.isScalar && standsForItself(name) {
		var key K
		setScalar(reflect.ValueOf(&key).Elem(), name)
		if again, err := scalarName(key); err != nil || again != name {
			return key, errKey
		}
		return key, nil
	}
	key := parseName[K](name)
	if again, err := textOf(key, isOpaque, marshalOpaque); err != nil || again != name {
		return key, errKey
	}
	return key, nil
}

// parseName ignores errors: its callers compare the result with what it came from.
func parseName[K comparable](name string) (key K) {
	query := url.Values{"": {name}}
	if rest, ok := strings.CutPrefix(name, queryMark); ok {
		query, _ = url.ParseQuery(rest)
	}
	_ = eachPart(reflect.ValueOf(&key).Elem(), "", isOpaque, func(path string, v reflect.Value) error {
		if !isOpaque(v.Type()) {
			setScalar(v, query.Get(path))
		} else if query.Has(path) {
			unmarshalOpaque(v, query.Get(path))
		}
		return nil
	})
	return key
}

// parseTyped returns the key that an operator means by a text, such as a UUID in upper case, or the
// fields of a struct in another order.
func (t keyTexts[K]) parseTyped(text string) (key K, ok bool) {
	if u, ok := any(&key).(encoding.TextUnmarshaler); ok && isMarshaler(reflect.TypeFor[K]()) {
		err := u.UnmarshalText([]byte(text))
		return key, err == nil
	}
	if s := reflect.ValueOf(&key).Elem(); s.Kind() == reflect.String {
		s.SetString(text)
		return key, true
	}
	return parseName[K](text), strings.HasPrefix(text, queryMark)
}

func setScalar(v reflect.Value, text string) {
	switch {
	case v.CanInt():
		n, _ := strconv.ParseInt(text, 10, 64)
		v.SetInt(n)
	case v.CanUint():
		n, _ := strconv.ParseUint(text, 10, 64)
		v.SetUint(n)
	case v.CanFloat():
		n, _ := strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(n)
	case v.Kind() == reflect.Bool:
		v.SetBool(text == "true")
	default:
		v.SetString(text)
	}
}

// form says how a key of the group names a key of the cache.
type form uint8

const (
	plainForm form = iota
	typedForm      // see deploy.go
)

// A typed name is typedMark, the 16 digits of a shape, typedMark, and the name.
const (
	typedMark  = "!"
	shapeBytes = len(typedMark) + 16
)

// nameIn is cutName without the form.
func nameIn(key string) string {
	name, _ := cutName(key)
	return name
}

// cutName returns the name in a key of the group.
func cutName(key string) (string, form) {
	if len(key) <= shapeBytes || !strings.HasPrefix(key, typedMark) {
		return key, plainForm
	}
	if name, isTyped := strings.CutPrefix(key[shapeBytes:], typedMark); isTyped {
		return name, typedForm
	}
	return key, plainForm
}
