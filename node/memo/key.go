package memo

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"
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
// two, unless its key is a UUID: see uuid.go.

const queryMark = "?"

var (
	errNaN     = errors.New("memo: a key must not contain NaN")
	errKey     = errors.New("the key is of another type: give each type of key its own Version")
	errKeyText = errors.New("memo: the key does not survive a round trip through MarshalText and UnmarshalText")
)

// keyTexts turns keys into text and back.
type keyTexts[K comparable] struct {
	nameParts []keyPart
	textParts []keyPart // of the readable text; nil unless a part of K has MarshalText
	isScalar  bool      // K is no struct and no array
	needsText bool      // names use MarshalText too
}

func newKeyTexts[K comparable]() (t keyTexts[K], err error) {
	key := reflect.TypeFor[K]()
	t.isScalar = key.Kind() != reflect.Struct && key.Kind() != reflect.Array
	t.nameParts, err = keyPart{}.split(key, isOpaque)
	if err != nil {
		return t, fmt.Errorf("unsupported key type: %w", err)
	}
	isWhole := func(p keyPart) bool { return p.isWhole }
	t.needsText = slices.ContainsFunc(t.nameParts, isWhole)
	parts, err := keyPart{}.split(key, isMarshaler)
	if slices.ContainsFunc(parts, isWhole) {
		t.textParts = parts
	}
	return t, err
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

// keyPart is a string, a number or a bool in a key, or a value that is encoded by MarshalText.
type keyPart struct {
	path    string // such as "Range.0"; empty for the key itself
	escaped string // path, for a query
	steps   []int  // the indices of the fields and elements in path
	isWhole bool   // it is encoded by MarshalText
}

// split returns the parts of the type at p, sorted by path. A type for which isWhole is true is not
// taken apart. It fails for a type that would not come back unchanged from its text.
func (p keyPart) split(t reflect.Type, isWhole func(reflect.Type) bool) (parts []keyPart, err error) {
	add := func(name string, step int, t reflect.Type) {
		within := keyPart{path: strings.TrimPrefix(p.path+"."+name, "."), steps: append(slices.Clone(p.steps), step)}
		more, failed := within.split(t, isWhole)
		parts, err = append(parts, more...), errors.Join(err, failed)
	}
	switch kind, v := t.Kind(), reflect.Zero(t); {
	case kind == reflect.String || kind == reflect.Bool || v.CanInt() || v.CanUint() || v.CanFloat() || isWhole(t):
		p.escaped, p.isWhole = url.QueryEscape(p.path), isWhole(t)
		return []keyPart{p}, nil
	case kind == reflect.Array:
		for i := 0; i < t.Len() && err == nil; i++ {
			add(strconv.Itoa(i), i, t.Elem())
		}
	case kind == reflect.Struct:
		for f := range t.Fields() {
			if !f.IsExported() {
				return nil, fmt.Errorf("field %s of %v is unexported; export it, or implement MarshalText and UnmarshalText", f.Name, t)
			}
			add(f.Name, f.Index[0], f.Type)
		}
	default:
		return nil, fmt.Errorf("%v is not a string, number or bool, or a struct or array of these", t)
	}
	slices.SortFunc(parts, func(a, b keyPart) int { return strings.Compare(a.path, b.path) })
	return parts, err
}

// in returns the part of a key.
func (p *keyPart) in(v reflect.Value) reflect.Value {
	for _, i := range p.steps {
		if v.Kind() == reflect.Array {
			v = v.Index(i)
		} else {
			v = v.Field(i)
		}
	}
	return v
}

// name returns the name of a key.
func (t keyTexts[K]) name(key K) (string, error) {
	name, err := t.uncheckedName(key)
	// Otherwise two keys could share a name, and so a value.
	if err == nil && t.needsText && len(introspect.Diff(key, t.parseName(name))) > 0 {
		return "", errKeyText
	}
	return name, err
}

func (t keyTexts[K]) uncheckedName(key K) (string, error) {
	if key != key { //nolint:gocritic // true if the key has a NaN
		return "", errNaN
	}
	if t.isScalar { // saves the allocation of textOf
		if text := scalarText(reflect.ValueOf(key)); standsForItself(text) {
			return text, nil
		}
	}
	return textOf(key, t.nameParts, marshalOpaque)
}

func standsForItself(text string) bool {
	return text != "" && !strings.ContainsAny(text[:1], queryMark+typedMark)
}

// readable returns the readable text of a key, and false if the type has none besides its name.
func (t keyTexts[K]) readable(key K) (string, bool) {
	if t.textParts == nil {
		return "", false
	}
	text, err := textOf(key, t.textParts, func(v reflect.Value) (string, error) {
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

// textOf returns the text of a key. marshal encodes the parts that are whole.
func textOf[K comparable](key K, parts []keyPart, marshal func(reflect.Value) (string, error)) (text string, err error) {
	whole := reflect.ValueOf(&key).Elem()
	query := append(make([]byte, 0, maxTagBytes), queryMark...)
	for i := range parts {
		p := &parts[i]
		switch v := p.in(whole); {
		case p.path != "" && v.IsZero():
			continue
		case p.isWhole:
			text, err = marshal(v)
		default:
			text = scalarText(v)
		}
		if err != nil || (p.path == "" && standsForItself(text)) {
			return text, err
		}
		query = append(append(query, p.escaped...), '=')
		query = append(append(query, url.QueryEscape(text)...), '&')
	}
	return string(bytes.TrimSuffix(query, []byte("&"))), nil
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
	key := t.parseName(name)
	if again, err := t.uncheckedName(key); err != nil || again != name {
		return key, errKey
	}
	return key, nil
}

// parseName ignores errors: its callers compare the result with what it came from.
func (t keyTexts[K]) parseName(name string) (key K) {
	whole := reflect.ValueOf(&key).Elem()
	set := func(path, text string) {
		i, ok := slices.BinarySearchFunc(t.nameParts, path, func(p keyPart, path string) int { return strings.Compare(p.path, path) })
		if ok && t.nameParts[i].isWhole {
			unmarshalOpaque(t.nameParts[i].in(whole), text)
		} else if ok {
			setScalar(t.nameParts[i].in(whole), text)
		}
	}
	query, isQuery := strings.CutPrefix(name, queryMark)
	if !isQuery {
		set("", name)
		return key
	}
	for pair := range strings.SplitSeq(query, "&") { // url.ParseQuery takes twice as long
		path, text, _ := strings.Cut(pair, "=")
		path, _ = url.QueryUnescape(path)
		text, _ = url.QueryUnescape(text)
		set(path, text)
	}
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
	query, isQuery := strings.CutPrefix(text, queryMark)
	return t.parseName(text), isQuery && t.hasFieldsOf(query)
}

// hasFieldsOf reports whether K has each field that a query names. parseName ignores the others, so
// a misspelled one would select another key.
func (t keyTexts[K]) hasFieldsOf(query string) bool {
	fields, _ := url.ParseQuery(query) // parseName ignores malformed pairs too
	for _, p := range slices.Concat(t.nameParts, t.textParts) {
		delete(fields, p.path)
	}
	return len(fields) == 0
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
