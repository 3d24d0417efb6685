package origin

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/p2pcache/p2pcache/node/objects"
)

const (
	groupPlaceholder = "{group}"
	keyPlaceholder   = "{key}"
)

// template is a URL with placeholders for the group and the key.
type template struct {
	text        string
	home        *url.URL // the scheme, the host and the port
	keepSlashes bool     // a / in a key is not encoded
}

// parseTemplate refuses a text that does not give a valid URL. It also refuses placeholders in the
// host.
func parseTemplate(text string) (template, error) {
	text = encodeSpaces(text)
	if !strings.Contains(text, keyPlaceholder) {
		return template{}, fmt.Errorf("the URL must contain %s, as in http://HOST/PATH/{group}/{key}", keyPlaceholder)
	}
	sample := strings.NewReplacer(groupPlaceholder, "g", keyPlaceholder, "k").Replace(text)
	if strings.ContainsAny(sample, "{}") {
		return template{}, fmt.Errorf("unknown placeholder; only %s and %s are supported", groupPlaceholder, keyPlaceholder)
	}
	if strings.Contains(authority(text), "{") {
		return template{}, errors.New("the URL's host must not contain a placeholder such as {key}; put it in the path or the query string")
	}
	u, err := url.Parse(sample)
	switch {
	case err != nil:
		return template{}, urlError(text, err)
	case u.Host == "":
		return template{}, errors.New("the URL has no host; use http://HOST/PATH/{group}/{key}")
	case u.Fragment != "":
		return template{}, errors.New("the URL must not have a fragment; write a literal # as %23")
	}
	return template{text: text, home: &url.URL{Scheme: u.Scheme, Host: u.Host}}, nil
}

// encodeSpaces encodes the spaces in the path and the query of a URL, and leaves out those around
// it. net/http would send one in a query as it is, and so break the request.
func encodeSpaces(text string) string {
	text = strings.TrimSpace(text)
	host := "://" + authority(text)
	before, after, _ := strings.Cut(text, host)
	return before + host + strings.ReplaceAll(after, " ", "%20")
}

// quoted matches the quoted parts of an error message of net/url.
var quoted = regexp.MustCompile(` ?"(?:[^"\\]|\\.)*"`)

// urlError returns the reason in an error of net/url without any part of the URL. net/url would
// quote a part of a password with a slash, because it takes that for a port.
func urlError(wrong string, err error) error {
	reason := quoted.ReplaceAllString(errors.Unwrap(err).Error(), "")
	if strings.Contains(wrong, "@") {
		reason += "; percent-encode the password: / as %2F, ? as %3F, # as %23, % as %25 and a space as %20"
	}
	return errors.New(reason)
}

// authority returns the part of a URL between the scheme and the path.
func authority(text string) string {
	_, rest, _ := strings.Cut(text, "://")
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		return rest[:end]
	}
	return rest
}

// keyTemplate is a template with the group filled in.
type keyTemplate struct {
	parts       []string // the key belongs between them
	keepSlashes bool
	keepQuery   bool // a key may have a query: see objects.KeepQuery
}

// withGroup fills in the group. It fails if the group would change the path.
func (t template) withGroup(group string) (keyTemplate, error) {
	parts := strings.Split(t.text, groupPlaceholder)
	// If slashes are kept, the keys of a group a/b would also be keys of the group a.
	if len(parts) > 1 && (!isSafeBetween(parts, group) || t.keepSlashes && strings.Contains(group, "/")) {
		return keyTemplate{}, fmt.Errorf("group name %q cannot be used in the origin's URL: it would change the path", group)
	}
	return keyTemplate{parts: strings.Split(strings.Join(parts, percentEncode(group)), keyPlaceholder), keepSlashes: t.keepSlashes}, nil
}

// url returns the URL of key. ok is false if the key would change the path or a parameter.
func (k keyTemplate) url(key string) (text string, ok bool) {
	var query string
	if k.keepQuery {
		key, query = objects.SplitQuery(key)
	}
	if !isSafeBetween(k.parts, key) || k.keepSlashes && !isRelative(key) {
		return "", false
	}
	if k.keepSlashes {
		return withQuery(strings.Join(k.parts, encodePath(key)), query)
	}
	return withQuery(strings.Join(k.parts, percentEncode(key)), query)
}

// encodePath is percentEncode, but keeps slashes.
func encodePath(s string) string { return strings.ReplaceAll(percentEncode(s), "%2F", "/") }

// percentEncode encodes all bytes of s except the unreserved ones (RFC 3986, section 2.3).
func percentEncode(s string) string {
	return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") // a + of s has become %2B
}
