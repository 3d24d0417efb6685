// Package variables fills environment variables into the values of a configuration file, and takes
// their contents out of messages.
package variables

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Dollar stands for a dollar sign, so ${$}{ is a literal ${. The more common $${NAME} already means
// a dollar sign and a variable in the headers of existing files.
const Dollar = "${$}"

// maxBytes limits a text with its variables filled in.
const maxBytes = 8 << 20

// Used has the contents of the variables that were filled into a text, by name.
type Used map[string]string

// Expand replaces ${NAME} by the content of the environment variable NAME, which is not expanded
// again. It fails if the variable is not set. A dollar sign without a brace stays. Newlines around
// a content are removed: files that hold a token often end with one.
func Expand(text string) (string, Used, error) {
	var b strings.Builder
	var used Used
	for b.Len() <= maxBytes {
		before, rest, found := strings.Cut(text, "${")
		b.WriteString(before)
		if !found {
			return b.String(), used, nil
		}
		name, after, closed := strings.Cut(rest, "}")
		content, set := os.LookupEnv(name)
		switch {
		case !closed || name == "": // what follows may be the rest of a password
			return "", nil, errors.New("invalid environment variable reference; write ${NAME}, or " + Dollar + "{ for a literal ${")
		case name == "$":
			content = "$"
		case strings.Contains(name, ":") && !set:
			return "", nil, errors.New("default values for environment variables are not supported; write ${NAME} and set the variable")
		case !set:
			return "", nil, fmt.Errorf("the variable %.80s is not set", name)
		default:
			if content = strings.Trim(content, "\r\n"); used == nil {
				used = Used{}
			}
			used[name] = content
		}
		b.WriteString(content)
		text = after
	}
	return "", nil, errors.New("the setting is too long after expanding environment variables")
}

// minHidden is the length of the shortest text that Hide replaces. A shorter one would match
// unrelated parts of a message.
const minHidden = 4

// syntax are the words of an origin's URL that are no secret, and that messages use themselves.
var syntax = []string{"http", "https", "file", "group", "demo", "none"}

// Hide returns message with ${NAME} in place of each content. It also replaces the parts of a
// content between the delimiters of a URL, because a message may have a URL with its key filled in.
func (u Used) Hide(message string) string {
	names := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(u)) {
		parts := strings.FieldsFunc(u[name], func(r rune) bool { return strings.ContainsRune(":/?#@&={}\r\n", r) })
		for _, part := range append(parts, u[name]) {
			if len(part) < minHidden || slices.Contains(syntax, part) {
				continue
			}
			quoted, inPath := strconv.Quote(part), (&url.URL{Path: part}).EscapedPath()
			for _, form := range []string{part, quoted[1 : len(quoted)-1], inPath, url.PathEscape(part), url.QueryEscape(part)} {
				names[form] = "${" + name + "}"
			}
		}
	}
	var pairs []string
	for _, form := range slices.SortedFunc(maps.Keys(names), func(a, b string) int { return cmp.Compare(len(b), len(a)) }) {
		pairs = append(pairs, form, names[form])
	}
	return strings.NewReplacer(pairs...).Replace(message)
}

// HideError returns an error that wraps err, and whose text has passed Hide. It returns nil for
// nil.
func (u Used) HideError(err error) error {
	if err == nil || len(u) == 0 {
		return err
	}
	return hiddenError{err, &u}
}

type hiddenError struct {
	err  error
	used *Used // a pointer, so that errors can be compared
}

func (e hiddenError) Error() string { return e.used.Hide(e.err.Error()) }

func (e hiddenError) Unwrap() error { return e.err }
