package origin_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node/objects"
)

// redirecting leads from the key k to a location. All files have one ETag and one time. Those with
// "new" in their URL have newContent.
func redirecting(location func() string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/k":
			http.Redirect(w, r, location(), http.StatusFound)
		case strings.Contains(r.RequestURI, "new"):
			ranged(newContent, longAgo, "Etag", `"1"`)(w, r)
		default:
			ranged(oldContent, longAgo, "Etag", `"1"`)(w, r)
		}
	}
}

// inTurn returns the locations one after the other, and then the last one again and again.
func inTurn(locations ...string) func() string {
	var asked atomic.Int64
	return func() string { return locations[min(int(asked.Add(1)), len(locations))-1] }
}

func TestAStableTargetIsPartOfTheVersion(t *testing.T) {
	other := service(t, ranged(newContent, longAgo, "Etag", `"1"`)).URL
	signed := func(path string) func() string { return func() string { return path + "?s=" + rand.Text() } }
	for name, move := range map[string][2]http.HandlerFunc{
		"path":                    {redirecting(inTurn("/old")), redirecting(inTurn("/new"))},
		"query":                   {redirecting(inTurn("/get?v=old")), redirecting(inTurn("/get?v=new"))},
		"host":                    {redirecting(inTurn("/file")), redirecting(inTurn(other + "/file"))},
		"path with signed query":  {redirecting(signed("/old")), redirecting(signed("/new"))},
		"a file becomes a link":   {ranged(oldContent, longAgo, "Etag", `"1"`), redirecting(inTurn("/new"))},
		"a link becomes the file": {redirecting(inTurn("/old")), ranged(newContent, longAgo, "Etag", `"1"`)},
	} {
		t.Run(name, func(t *testing.T) {
			s, g := startStore(t, move[0])
			g.use(origin.Config{Spec: s.url + "/{key}", RedirectHosts: []string{other}})
			g.wantChanged("k", func() { s.set(move[1]) })
			g.want("k", newContent)
		})
	}
}

func TestClientValidatorsAreScopedToRedirectTarget(t *testing.T) {
	s, g := startStore(t, redirecting(inTurn("/old")))
	before, again := g.want("k", oldContent), g.want("k", oldContent)
	s.set(redirecting(inTurn("/new")))
	after := g.want("k", newContent)
	if tag := before.Header.Get("Etag"); tag != again.Header.Get("Etag") || tag == after.Header.Get("Etag") || !after.ModTime.IsZero() {
		t.Errorf("got %+v, %+v, and after the move %+v; want one ETag for each target, and no ModTime", before, again, after)
	}
}

func TestRedirectMovedDuringStatIsNotTreatedAsSigned(t *testing.T) {
	s, g := startStore(t, redirecting(inTurn("/new", "/old")))
	g.wantChanged("k", func() { s.set(redirecting(inTurn("/new"))) })
}

func TestRedirectJoinsVersionOnceUnsigned(t *testing.T) {
	s, g := startStore(t, redirecting(func() string { return "/" + rand.Text() }))
	g.want("k", oldContent)
	s.set(redirecting(inTurn("/old")))
	g.want("k", oldContent)
	g.want("k", oldContent)
	s.set(redirecting(inTurn("/new")))
	g.want("k", newContent)
}

// Most signatures change only once a second, so consecutive requests lead to the same URL.
func TestDownloadSurvivesSignatureChange(t *testing.T) {
	expiry := time.Now().Add(time.Hour).Unix()
	for _, format := range []string{"/%d/file", "/%x/file", "/exp=%d000~acl=*/file", "/file?md5=x&expires=%d", "/file?X-Amz-Signature=x%d"} {
		s, g := startStore(t, redirecting(inTurn(fmt.Sprintf(format, expiry))))
		got, err := g.readAround("k", func() { s.set(redirecting(inTurn(fmt.Sprintf(format, expiry+1)))) })
		if got != oldContent {
			t.Errorf("%s: got %d bytes, %v; want the object", format, len(got), err)
		}
	}
}

func TestChunkIsRetriedIfMirrorChanges(t *testing.T) {
	s, g := startStore(t, redirecting(inTurn("/old")))
	got, err := g.readAround("k", func() { s.set(redirecting(inTurn("/new/1", "/new/2", "/old", "/new/1", "/old"))) })
	if got != oldContent {
		t.Errorf("got %d bytes, %v; want the object from the first mirror", len(got), err)
	}
}

func TestASignedObjectIsConfirmedWithOneByte(t *testing.T) {
	s, g := startStore(t, redirecting(func() string { return "/" + rand.Text() }))
	g.want("k", oldContent)
	s.sent.Store(0)
	s.set(func(w http.ResponseWriter, r *http.Request) { // without the body of a redirect
		if r.URL.Path != "/k" {
			ranged(oldContent, longAgo, "Etag", `"1"`)(w, r)
			return
		}
		w.Header().Set("Location", "/"+rand.Text())
		w.WriteHeader(http.StatusFound)
	})
	if info := g.want("k", oldContent); s.sent.Load() != 1 || info.Header.Get("Etag") != `"1"` {
		t.Errorf("the origin sent %d bytes, and the ETag is %s; want 1 and the origin's", s.sent.Load(), info.Header.Get("Etag"))
	}
}

// A stored version may have the path on its first line, and no pin.
func TestStoredVersionsOfRedirectsStayValid(t *testing.T) {
	line := func(hashed string) string { return fmt.Sprintf("%016x-%d", xxhash.Sum64String(hashed), objectBytes) }
	released := line(`"1" /old `) + "\n" + line(`"1" `)
	signed := func() string { return "/" + rand.Text() }
	for name, c := range map[string]struct {
		location   func() string
		read       error // of a chunk of the released version
		ignorePath bool  // a new version ends with the identity alone
	}{"stable": {inTurn("/old"), nil, false}, "moved": {inTurn("/moved"), objects.ErrChanged, false}, "signed": {signed, nil, true}} {
		_, g := startStore(t, redirecting(c.location))
		if err := g.from.Read(t.Context(), "k", released, make([]byte, 1), 5); !errors.Is(err, c.read) {
			t.Errorf("%s: got %v, want %v", name, err, c.read)
		}
		if version := g.want("k", oldContent).Version; strings.HasSuffix(version, "\n"+line(`"1" `)) != c.ignorePath {
			t.Errorf("%s: the version is %q", name, version)
		}
	}
}

func TestClientsGetTheStrictestLimitsOfARedirect(t *testing.T) {
	const year = "public, max-age=31536000, immutable"
	for _, c := range []struct {
		status                 int
		redirect, target, want string
	}{
		{302, "", year, "no-cache"},
		{307, "no-cache", year, "no-cache"},
		{302, "no-store", year, "no-store, no-cache"},
		{302, "private, max-age=60", year, "private, max-age=60"},
		{302, "max-age=60", year, "max-age=60"},
		{302, "max-age=60", "", "max-age=60"},
		{302, "max-age=600", "max-age=60, must-revalidate", "must-revalidate, max-age=60"},
		{302, "max-age=0, s-maxage=60", year, "max-age=0, s-maxage=60"},
		{302, "max-age=60, stale-if-error=30", year, "max-age=60, stale-if-error=30"},
		{302, "max-age=60", "max-age=60, stale-while-revalidate=30", "max-age=60"},
		{301, "max-age=60", year, "max-age=60"},
		{301, "", year, year},
	} {
		_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/k" {
				w.Header().Set("Cache-Control", c.redirect)
				http.Redirect(w, r, "/file", c.status)
				return
			}
			tagged("content", "Cache-Control", c.target)(w, r)
		})
		// A slow machine adds to the age, and so takes from the lifetimes.
		began := time.Now()
		if got := g.want("k", "content").Header.Get("Cache-Control"); got != c.want && time.Since(began) < time.Second {
			t.Errorf("%d with %q, then %q: clients get %q, want %q", c.status, c.redirect, c.target, got, c.want)
		}
	}
}

func TestInfoWithoutPinKeepsChunksUnlessRedirectMoved(t *testing.T) {
	line := func(hashed string) string { return fmt.Sprintf("%016x-%d", xxhash.Sum64String(hashed), objectBytes) }
	released := objects.Info{Size: objectBytes, Version: line(`"1" /old `) + "\n" + line(`"1" `)}
	for name, location := range map[string]func() string{
		"stable": inTurn("/old"), "moved": inTurn("/moved"), "signed": func() string { return "/" + rand.Text() },
	} {
		_, g := startStore(t, redirecting(location))
		today := g.from
		g.from = fixedInfo{today, released}
		o, err := g.Open(t.Context(), "k")
		if err != nil {
			t.Fatal(err)
		}
		o.Close()
		g.from = today
		if version := g.want("k", oldContent).Version; (version == released.Version) == (name == "moved") {
			t.Errorf("%s: the version is %q, after %q", name, version, released.Version)
		}
	}
}

// fixedInfo is an origin whose Stat always returns one Info.
type fixedInfo struct {
	origin.Objects
	info objects.Info
}

func (f fixedInfo) Stat(context.Context, string) (objects.Info, error) { return f.info, nil }
