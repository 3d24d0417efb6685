package memo

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// A key travels to its owner as text, which operators also see:
//
//	42                         a number
//	chairs                     a string; it is quoted if it is empty, or begins with " or !
//	{Category:"chairs",Page:2} a struct
//	[1,2]                      an array
//
// The fields of a struct are sorted by name, and those that are zero are left out. So a version
// that adds a field, or moves one, encodes the old keys alike. JSON would not do: it replaces bytes
// that are no UTF-8.

// checkKeyType fails for a type whose values would not come back unchanged from their text.
func checkKeyType(t reflect.Type) error {
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Array:
		return checkKeyType(t.Elem())
	case t.Kind() == reflect.Struct:
		for f := range t.Fields() {
			if !f.IsExported() {
				return fmt.Errorf("the field %s of %v is not exported", f.Name, t)
			}
			if err := checkKeyType(f.Type); err != nil {
				return err
			}
		}
	case t.Kind() != reflect.String && t.Kind() != reflect.Bool && !zero.CanInt() && !zero.CanUint() && !zero.CanFloat():
		return fmt.Errorf("%v is no string, number or bool, and no struct or array of these", t)
	}
	return nil
}

var (
	errNaN = errors.New("memo: a key must not contain NaN, which is not equal to itself")
	errKey = errors.New("the key is of another type: give each type of key its own Version")
)

// keyText returns the text of a key whose type was checked.
func keyText[K comparable](key K) (string, error) {
	v := reflect.ValueOf(key)
	switch {
	case !v.Equal(v):
		return "", errNaN
	case v.Kind() == reflect.String && isBare(v.String()):
		return v.String(), nil
	}
	return string(appendKey(nil, v)), nil
}

func isBare(text string) bool { return text != "" && text[0] != '"' && text[0] != aliasMark[0] }

func appendKey(b []byte, v reflect.Value) []byte {
	switch {
	case v.CanInt():
		return strconv.AppendInt(b, v.Int(), 10)
	case v.CanUint():
		return strconv.AppendUint(b, v.Uint(), 10)
	case v.CanFloat():
		return strconv.AppendFloat(b, cmp.Or(v.Float(), math.Abs(v.Float())), 'g', -1, v.Type().Bits()) // -0 equals 0
	case v.Kind() == reflect.Bool:
		return strconv.AppendBool(b, v.Bool())
	case v.Kind() == reflect.String:
		return strconv.AppendQuote(b, v.String())
	}
	var parts []string
	if v.Kind() == reflect.Array {
		for i := range v.Len() {
			parts = append(parts, string(appendKey(nil, v.Index(i))))
		}
		return fmt.Appendf(b, "[%s]", strings.Join(parts, ","))
	}
	for f, value := range v.Fields() {
		if !value.Equal(reflect.Zero(f.Type)) {
			parts = append(parts, string(appendKey([]byte(f.Name+":"), value)))
		}
	}
	slices.Sort(parts)
	return fmt.Appendf(b, "{%s}", strings.Join(parts, ","))
}

// parseKey is the inverse of keyText. It refuses all other texts for a key, because no removal
// would reach their values.
func parseKey[K comparable](text string) (key K, err error) {
	if v := reflect.ValueOf(&key).Elem(); v.Kind() == reflect.String && isBare(text) {
		v.SetString(text)
	} else {
		cutKey(text, v)
	}
	if again, err := keyText(key); err != nil || again != text {
		return key, errKey
	}
	return key, nil
}

// cutKey sets v to the key at the start of a text, and returns the rest. It reports no errors,
// because parseKey finds them.
func cutKey(text string, v reflect.Value) (rest string) {
	switch v.Kind() {
	case reflect.String:
		quoted, _ := strconv.QuotedPrefix(text)
		s, _ := strconv.Unquote(quoted)
		v.SetString(s)
		return text[len(quoted):]
	case reflect.Array:
		text = strings.TrimPrefix(text, "[")
		for i := range v.Len() {
			text = cutKey(strings.TrimPrefix(text, ","), v.Index(i))
		}
		return strings.TrimPrefix(text, "]")
	case reflect.Struct:
		for text = strings.TrimPrefix(text, "{"); text != "" && text[0] != '}'; {
			var name string
			name, text, _ = strings.Cut(strings.TrimPrefix(text, ","), ":")
			if f, ok := v.Type().FieldByName(name); ok {
				text = cutKey(text, v.FieldByIndex(f.Index))
			}
		}
		return strings.TrimPrefix(text, "}")
	}
	end := strings.IndexAny(text+",", ",]}")
	setScalar(v, text[:end])
	return text[end:]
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
	default:
		v.SetBool(text == "true")
	}
}

// An alias is another name of a key in the group. Nothing is kept under it. So a Get of an alias
// joins a load of that alias, or begins one.

const (
	aliasMark  = "!"
	aliasBytes = len(aliasMark) + 16
)

func aliasOf(name string, number uint64) string {
	return fmt.Sprintf("%s%016x%s", aliasMark, number, name)
}

// cutAlias returns the text of a key in the group, and whether the key is an alias.
func cutAlias(key string) (name string, isAlias bool) {
	if len(key) > aliasBytes && strings.HasPrefix(key, aliasMark) {
		return key[aliasBytes:], true
	}
	return key, false
}
