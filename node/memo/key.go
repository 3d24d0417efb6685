package memo

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
)

// A key travels to its owner as text, which operators also see. A number or a string mostly stands
// for itself. Other keys are written like the query of a URL: ?Category=chairs&Page=2
//
// The fields are sorted by name, and those that are zero are left out. So a version that adds a
// field, or moves one, encodes the old keys alike. JSON would not do: it replaces bytes that are no
// UTF-8.

const queryMark = "?"

var (
	errNaN = errors.New("memo: a key must not contain NaN, which is not equal to itself")
	errKey = errors.New("the key is of another type: give each type of key its own Version")
)

// eachScalar calls do with each string, number and bool in a key, and with the path to it. It fails
// for a type that would not come back unchanged from its text.
func eachScalar(v reflect.Value, path string, do func(path string, v reflect.Value)) (err error) {
	within := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch kind := v.Kind(); {
	case kind == reflect.String || kind == reflect.Bool || v.CanInt() || v.CanUint() || v.CanFloat():
		do(path, v)
	case kind == reflect.Array:
		for i := 0; i < v.Len() && err == nil; i++ {
			err = eachScalar(v.Index(i), within(strconv.Itoa(i)), do)
		}
	case kind == reflect.Struct:
		for f, value := range v.Fields() {
			if !f.IsExported() {
				return fmt.Errorf("the field %s of %v is not exported", f.Name, v.Type())
			}
			err = errors.Join(err, eachScalar(value, within(f.Name), do))
		}
	default:
		return fmt.Errorf("%v is no string, number or bool, and no struct or array of these", v.Type())
	}
	return err
}

// keyText returns the text of a key.
func keyText[K comparable](key K) (string, error) {
	v, query := reflect.ValueOf(&key).Elem(), url.Values{}
	err := eachScalar(v, "", func(path string, v reflect.Value) {
		if path == "" || !v.IsZero() {
			query.Set(path, scalarText(v))
		}
	})
	switch text := query.Get(""); {
	case err != nil:
		return "", err
	case !v.Equal(v):
		return "", errNaN
	case text != "" && !strings.ContainsAny(text[:1], queryMark+aliasMark):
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

// parseKey is the inverse of keyText. It refuses all other texts for a key, because no removal
// would reach their values. That check also finds the errors that it ignores before.
func parseKey[K comparable](text string) (key K, err error) {
	query := url.Values{"": {text}}
	if rest, ok := strings.CutPrefix(text, queryMark); ok {
		query, _ = url.ParseQuery(rest)
	}
	_ = eachScalar(reflect.ValueOf(&key).Elem(), "", func(path string, v reflect.Value) { setScalar(v, query.Get(path)) })
	if again, err := keyText(key); err != nil || again != text {
		return key, errKey
	}
	return key, nil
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
