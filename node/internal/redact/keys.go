package redact

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"

	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node/internal/cause"
)

const (
	// maxLoggedKey is how many characters of a key are logged.
	maxLoggedKey = 200

	// minSecretBytes is the length of the shortest key that is replaced in a text. A shorter one
	// would match parts of other words.
	minSecretBytes = 6
)

// Keys decides how errors and logs show the keys of one group. They are opaque if the group has no
// origin, or has node.GroupConfig.OpaqueKeys. The zero value shows them, and so does nil. It is
// safe for concurrent use.
type Keys struct{ areOpaque atomic.Bool }

// Hide makes the keys opaque.
func (k *Keys) Hide() { k.areOpaque.Store(true) }

// AreOpaque reports whether Hide was called.
func (k *Keys) AreOpaque() bool { return k != nil && k.areOpaque.Load() }

// ForError returns a key as an error may name it.
func (k *Keys) ForError(key string) string {
	if k.AreOpaque() {
		return Hidden
	}
	return key
}

// ForLog returns the beginning of a key or a prefix, without its query, which may be a signature.
func (k *Keys) ForLog(key string) string {
	return fmt.Sprintf("%.*s", maxLoggedKey, querykey.Path(k.ForError(key)))
}

// Filter removes keys from texts that a Loader has written. A nil Filter changes nothing.
type Filter struct{ replacer func() *strings.Replacer }

// Filter returns a Filter for some keys, or nil unless they are opaque.
func (k *Keys) Filter(keys ...string) *Filter {
	if !k.AreOpaque() {
		return nil
	}
	return &Filter{sync.OnceValue(func() *strings.Replacer { return replacerOf(keys) })}
}

func replacerOf(keys []string) *strings.Replacer {
	var forms []string
	for _, key := range keys {
		for _, part := range partsOf(key) {
			if len(part) >= minSecretBytes {
				quoted := strconv.Quote(part)
				forms = append(forms, part, quoted[1:len(quoted)-1], url.PathEscape(part), url.QueryEscape(part))
			}
		}
	}
	slices.SortFunc(forms, func(a, b string) int { return len(b) - len(a) }) // the first match wins
	var pairs []string
	for _, form := range forms {
		pairs = append(pairs, form, Hidden)
	}
	return strings.NewReplacer(pairs...)
}

// partsOf returns a key, and what a Loader may take from it: the token in "session:TOKEN", the path
// of an object, or the fields of a struct of package memo.
func partsOf(key string) []string {
	isSeparator := func(r rune) bool { return strings.ContainsRune(":/|,; \x00", r) }
	isSign := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	parts := slices.Concat([]string{key}, strings.FieldsFunc(key, isSeparator), strings.FieldsFunc(key, isSign))
	_, query, _ := strings.Cut(key, "?")
	fields, _ := url.ParseQuery(query) // it returns the valid ones
	for _, values := range fields {
		parts = append(parts, values...)
	}
	return parts
}

// Text returns a text without the keys.
func (f *Filter) Text(text string) string {
	if f == nil {
		return text
	}
	return f.replacer().Replace(text)
}

// Error returns err, wrapped if its text has one of the keys. err may be nil.
func (f *Filter) Error(err error) error {
	if f == nil || err == nil {
		return err
	}
	text := fmt.Sprint(err)
	if filtered := f.Text(text); filtered != text {
		return cause.WithText(filtered, err)
	}
	return err
}

// Panic must be deferred. It continues a panic with a text that lacks the keys.
func (f *Filter) Panic() {
	if f == nil {
		return
	}
	if value := recover(); value != nil {
		panic(f.Text(fmt.Sprint(value)))
	}
}
