package origin_test

import (
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

// templates have a key in each place where one is allowed. The group is the first directory.
var templates = []string{
	"/{group}/{key}", "/{group}/v-{key}.json", "/{group}/{key}/data", "/{group}/{key}?v=2", "/{group}/get?name={key}",
	"/{group}/{key}/{key}",
}

// leaving are keys that some servers would read as a path to another directory.
var leaving = []string{
	".", "..", "../x", "../../private/x", "x/..", "a/../b", "./x", "a/./b", "/..", "/../x", "a//../b",
	"%2e%2e/x", "..%2fx", "%2E%2E%2Fx", "%252e%252e%252fx", "%25252525252e", ".%2e/x", "%%32%65/x", "%2%65%2e/x",
	`..\x`, `a\..\b`, "..%5cx", "%255c..%255cx",
	"..;/x", "..;v=1/x", "..%3bx/y", "..?x", "..#x", "..%3f", "..\x00", "..%00.png", ".. /x", "..%20/x",
	"..\n", "..\r\n/x", ".\t./x", ".%0a./x", "%2\t5..\\/x/..",
}

// staying are keys that look similar but are harmless.
var staying = []string{
	"a/b", "v1.2", "...", "..../x", "a..b", "..a", "a..", ".a/b.", ".git/x", "..%", "%2e%", "%2ex", "100%", "%zz", "a b+c", "a . b", "Zoë/ß",
	"//", "/a", "a//b", "a/", "https://example.com/a?b=c&d=.#e", ";", "a;..", "a?b", "a#b", "a\x00b", "a\r\nb", "\xff\xfe", "a\\b", ". a", "",
}

func TestAKeyNeverLeadsToAnotherPath(t *testing.T) {
	s := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) })
	for _, template := range templates {
		load := loader(t, s.URL+template, "public")
		for _, key := range leaving {
			v, err := load(t.Context(), key)
			if wantNotFound(t, v, err); t.Failed() {
				t.Fatalf("key %q in %s", key, template)
			}
		}
		for _, key := range staying {
			// A space in a query may also be a plus. Use %20 on both sides.
			want := strings.NewReplacer("{group}", "public", "{key}", strings.ReplaceAll(url.QueryEscape(key), "+", "%20")).Replace(template)
			if v, err := load(t.Context(), key); err != nil || v.String() != want {
				t.Errorf("key %q in %s: asked for %q, error %v; want %q", key, template, v, err, want)
			}
		}
	}
}

func TestAKeyCompletesNoDotSegmentOfTheTemplate(t *testing.T) {
	for _, c := range []struct{ template, key, want string }{
		{"http://h/.{key}", "", ""},
		{"http://h/.{key}", "/x", ""},
		{"http://h/.{key}", "a", "http://h/.a"},
		{"http://h/%2e{key}", "", ""},
		{"http://h/{key}e/x", "%2", ""},
		{"http://h/{key}{key}", "./", ""},
		{"http://h/{group}{key}", ".", ""},
		{"http://h/a/../{key}", "b", "http://h/a/../b"}, // from the operator's own template
	} {
		got, ok, err := origin.URL(c.template, "g", c.key)
		if err != nil || ok != (c.want != "") || got != c.want {
			t.Errorf("%s with %q: %q, %v, error %v; want %q", c.template, c.key, got, ok, err, c.want)
		}
	}
}

func TestPathTraversalInGroupIsRejectedAtStart(t *testing.T) {
	for _, group := range []string{".", "..", "../private", "a/..", `a\..\b`, "%2e%2e", "..;"} {
		from, err := origin.New(origin.Config{Spec: "http://127.0.0.1/{group}/{key}"}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		if load, err := from.Loader(group, limit); err == nil || load != nil {
			t.Errorf("group %q has a loader, want an error", group)
		}
		loader(t, "http://127.0.0.1/{key}", group) // the template does not contain the group's name
	}
}

// encoded matches a percent-encoded byte.
var encoded = regexp.MustCompile("%[0-9a-fA-F]{2}")

// decodeOnce decodes a path like a server, even if it is invalid.
func decodeOnce(text string) string {
	return encoded.ReplaceAllStringFunc(text, func(code string) string {
		b, _ := url.PathUnescape(code)
		return b
	})
}

// readers are the ways in which servers interpret a decoded path.
var readers = map[string]func(string) string{
	"any server": func(p string) string { return p },
	"windows":    func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
	"java":       removing(";[^/]*"),
	"c":          removing("(?s)\x00.*"),
	"a proxy":    removing("(?s)[?#].*"),
	"a browser":  removing("[\t\r\n]"),
}

func removing(pattern string) func(string) string {
	find := regexp.MustCompile(pattern)
	return func(p string) string { return find.ReplaceAllString(p, "") }
}

// dotted matches keys that may be refused. They have a segment that consists of dots after servers
// have removed other characters.
var dotted = regexp.MustCompile(`(?s)(^|[/\\])[\t\r\n]*\.[\t\r\n]*(\.[\t\r\n]*)?[ \t\r\n]*($|[/\\;?#\x00])`)

// FuzzKeyPathWithSlashes checks that a key stays below the directory if its slashes are kept.
func FuzzKeyPathWithSlashes(f *testing.F) {
	for _, key := range append(append(leaving, staying...), "/etc/passwd", "a//b", "a/", "") {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		target, err := origin.URLOf(origin.Config{Spec: "http://h/public/{key}", Slashes: origin.KeepSlashes}, "g", key)
		if err != nil {
			t.Fatal(err)
		}
		for text, last := strings.TrimPrefix(target, "http://h"), ""; text != last; last, text = text, decodeOnce(text) {
			for reader, read := range readers {
				got := path.Clean(read(text))
				if got != "/public" && !strings.HasPrefix(got, "/public/") || strings.HasPrefix(text, "/public//") {
					t.Errorf("key %q leads to %q, as %s reads %q", key, got, reader, text)
				}
			}
		}
	})
}

// FuzzKeyPath checks that the URL of a key is below the group's directory for every reader, however
// often the reader decodes it. Only keys with a dot segment may be refused.
func FuzzKeyPath(f *testing.F) {
	for _, key := range append(leaving, staying...) {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		target, ok, err := origin.URL("http://h/public/{key}", "g", key)
		if err != nil {
			t.Fatal(err)
		}
		text, last := strings.TrimPrefix(target, "http://h"), ""
		if !ok {
			for text = key; text != last; {
				last, text = text, decodeOnce(strings.NewReplacer("\t", "", "\r", "", "\n", "").Replace(text))
			}
			if !dotted.MatchString(text) {
				t.Errorf("key %q is refused, and has no dot segment", key)
			}
			return
		}
		for text != last {
			last, text = text, decodeOnce(text)
			for reader, read := range readers {
				if got := path.Clean(read(text)); got != "/public" && !strings.HasPrefix(got, "/public/") {
					t.Errorf("key %q leads to %q, as %s reads %q", key, got, reader, text)
				}
			}
		}
	})
}
