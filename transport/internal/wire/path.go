package wire

import (
	"context"
	"errors"
	"net/url"
	"strings"
)

// What is wrong with a path or its query.
var (
	ErrNoGroup  = errors.New("missing group: the path must be " + Prefix + "<group>/<key>")
	ErrNoKey    = errors.New("missing key: the path must be " + Prefix + "<group>/<key>")
	ErrQuery    = errors.New("unexpected URL query string; encode a question mark in a cache key as %3F")
	errNoPrefix = errors.New(`URL parameter "prefix" must not be empty; omit it to purge the whole group`)
)

const upperHex = "0123456789ABCDEF"

// AppendEscaped appends s to dst, percent-encoded. Only the unreserved characters of RFC 3986 stay
// as they are. If s consists of dots, they are encoded too, because many clients resolve such a
// path segment.
func AppendEscaped(dst []byte, s string) []byte {
	dots := strings.Trim(s, ".") == ""
	for i := range len(s) {
		c := s[i]
		if Unreserved(c) && (c != '.' || !dots) {
			dst = append(dst, c)
			continue
		}
		dst = append(dst, '%', upperHex[c>>4], upperHex[c&15])
	}
	return dst
}

// Unreserved reports whether a path has c as it is.
func Unreserved(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '.' || c == '~'
}

// RequestPath returns the escaped path for a request to a member that is served under base.
// Requests for a whole group have no key in it.
func RequestPath(base string, r Request) string {
	p := make([]byte, 0, len(base)+len(r.Group)+1+len(r.Key)+32)
	p = AppendEscaped(append(p, base...), r.Group)
	if r.Op == Get || r.Op == Set || r.Op == Remove || r.Op.HasChange() {
		p = AppendEscaped(append(p, '/'), r.Key)
	}
	return string(p)
}

// prefixQuery begins the query of a RemovePrefix.
const prefixQuery = "prefix="

// RequestQuery returns the escaped query for a request, which is mostly empty.
func RequestQuery(r Request) string {
	if r.Op != RemovePrefix {
		return ""
	}
	return string(AppendEscaped([]byte(prefixQuery), r.Key))
}

// EscapedPath returns u's path as it was sent. URL.EscapedPath would encode the path again if one
// of its bytes should have been encoded, such as a letter beyond ASCII. It then forgets which
// slashes and pluses were encoded.
func EscapedPath(u *url.URL) string {
	if sent, err := url.PathUnescape(u.RawPath); err == nil && sent == u.Path {
		return u.RawPath
	}
	return u.EscapedPath()
}

// Target is what a path and its query name. The empty string is a valid key.
type Target struct {
	Group, Key string
	HasKey     bool
	IsPrefix   bool // Key is the prefix of the keys that a DELETE removes, and HasKey is false
	HasQuery   bool // the path of a key has a query, which may be empty: see QueryHandler
}

// QueryHandler is a Handler with groups in which the URL of a key may have a query.
type QueryHandler interface {
	Handler

	// KeyWithQuery returns the key that an outside client's GET, HEAD or DELETE means by the key in
	// its path and by its encoded query. It refuses the request with a Response that is not nil.
	KeyWithQuery(ctx context.Context, group, key, query string) (string, *Response)
}

// ParseQuery parses the query of u. After the path of a key, it only notes that there is one.
func (t *Target) ParseQuery(u *url.URL) (err error) {
	if has := u.RawQuery != "" || u.ForceQuery; !has || t.HasKey {
		t.HasQuery = has
		return nil
	}
	prefix, found := strings.CutPrefix(u.RawQuery, prefixQuery)
	if !found || strings.Contains(prefix, "&") {
		return ErrQuery
	}
	t.IsPrefix = true
	if t.Key, err = url.QueryUnescape(prefix); err == nil && t.Key == "" {
		err = errNoPrefix
	}
	return err
}

// ParsePath parses an escaped path without Prefix. The key is everything after the group and a
// slash, including further slashes. If plus is set, a plus means a space.
func ParsePath(escaped string, plus bool) (Target, error) {
	group, key, hasKey := strings.Cut(escaped, "/")
	unescape := url.PathUnescape
	if plus {
		unescape = url.QueryUnescape
	}
	t := Target{HasKey: hasKey}
	var err error
	if t.Group, err = unescape(group); err != nil {
		return Target{}, err
	}
	if t.Group == "" {
		return Target{}, ErrNoGroup
	}
	t.Key, err = unescape(key)
	return t, err
}
