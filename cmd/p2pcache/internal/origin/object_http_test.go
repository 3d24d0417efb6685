package origin_test

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

var longAgo = time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)

// store is an HTTP service that counts what it sends. It refuses all methods but GET.
type store struct {
	url             string
	sent, confirmed atomic.Int64 // bytes of bodies, and replies with 304

	mu    sync.Mutex // guards serve
	serve http.HandlerFunc
}

func startStore(t *testing.T, serve http.HandlerFunc) (*store, *objectGroup) {
	t.Helper()
	s := &store{serve: serve}
	s.url = service(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("the origin got a %s", r.Method)
		}
		s.mu.Lock()
		serve := s.serve
		s.mu.Unlock()
		serve(countedReply{w, s}, r)
	}).URL
	return s, objectsOf(t, origin.Config{Spec: s.url + "/{key}"})
}

func (s *store) set(serve http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serve = serve
}

type countedReply struct {
	http.ResponseWriter
	store *store
}

func (w countedReply) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w countedReply) Write(b []byte) (int, error) {
	w.store.sent.Add(int64(len(b)))
	return w.ResponseWriter.Write(b)
}

func (w countedReply) WriteHeader(code int) {
	if code == http.StatusNotModified {
		w.store.confirmed.Add(1)
	}
	w.ResponseWriter.WriteHeader(code)
}

// ranged answers ranges and conditions. fields are names and values, in turn.
func ranged(content string, changed time.Time, fields ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for i := 0; i < len(fields); i += 2 {
			w.Header().Set(fields[i], fields[i+1])
		}
		http.ServeContent(w, r, "", changed, strings.NewReader(content))
	}
}

// tagged is ranged with a strong ETag.
func tagged(content string, fields ...string) http.HandlerFunc {
	return ranged(content, time.Time{}, append(fields, "Etag", fmt.Sprintf(`"%.8x"`, content))...)
}

// ignoring hides fields of the request from serve.
func ignoring(serve http.HandlerFunc, names ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for _, name := range names {
			r.Header.Del(name)
		}
		serve(w, r)
	}
}

// justChanged is ranged for content that has changed in the second of the reply.
func justChanged(content string, fields ...string) http.HandlerFunc {
	now := time.Now()
	return ranged(content, now, append(fields, "Date", now.UTC().Format(http.TimeFormat))...)
}

// rewritten changes the replies of serve.
func rewritten(serve http.HandlerFunc, change func(*httptest.ResponseRecorder)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		reply := httptest.NewRecorder()
		serve(reply, r)
		change(reply)
		maps.Copy(w.Header(), reply.Header())
		w.WriteHeader(reply.Code)
		w.Write(reply.Body.Bytes())
	}
}

func withoutLength(content string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).Flush()
		io.WriteString(w, content)
	}
}

// kindsOfOrigins make the handler for a content. changed differs for each content.
var kindsOfOrigins = map[string]struct {
	serve     func(content string, changed time.Time) http.HandlerFunc
	wasted    int64 // bytes that are sent twice: one for each further look at the version, or the first chunk
	confirmed bool  // by a 304
}{
	"ETag":          {wasted: 1, confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc { return tagged(c) }},
	"Last-Modified": {wasted: 1, confirmed: true, serve: func(c string, at time.Time) http.HandlerFunc { return ranged(c, at) }},
	"weak ETag and Last-Modified": {wasted: 1, confirmed: true, serve: func(c string, at time.Time) http.HandlerFunc {
		return ranged(c, at, "Etag", fmt.Sprintf(`W/"%d"`, at.Unix()))
	}},
	"weak ETag": {wasted: chunkBytes, confirmed: true, serve: func(c string, at time.Time) http.HandlerFunc {
		return ranged(c, time.Time{}, "Etag", fmt.Sprintf(`W/"%d"`, at.Unix()))
	}},
	"no validator": {wasted: chunkBytes, serve: func(c string, _ time.Time) http.HandlerFunc { return ranged(c, time.Time{}) }},
	"no ranges":    {confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc { return ignoring(tagged(c), "Range") }},
	"no length":    {serve: func(c string, _ time.Time) http.HandlerFunc { return withoutLength(c) }},
	"no size in Content-Range": {wasted: 1, confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Range") == "" || r.Header.Get("If-None-Match") != "" {
				ignoring(tagged(c), "Range")(w, r)
				return
			}
			w.Header().Set("Content-Range", "bytes 0-0/*")
			w.WriteHeader(http.StatusPartialContent)
			io.WriteString(w, c[:1])
		}
	}},
	"200 for a range": {wasted: 1, confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc {
		return rewritten(tagged(c), func(reply *httptest.ResponseRecorder) {
			if reply.Code == http.StatusPartialContent {
				reply.Code = http.StatusOK
			}
		})
	}},
	"ranges that do not say so": {wasted: chunkBytes, confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc {
		return rewritten(tagged(c), func(reply *httptest.ResponseRecorder) {
			if reply.Header().Del("Content-Range"); reply.Code == http.StatusPartialContent {
				reply.Code = http.StatusOK
			}
		})
	}},
	"an ETag for each reply": {wasted: chunkBytes + 1, serve: func(c string, _ time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			ranged(c, time.Time{}, "Etag", `"`+rand.Text()+`"`)(w, r)
		}
	}},
	"the present as Last-Modified": {wasted: chunkBytes, serve: func(c string, _ time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { justChanged(c)(w, r) }
	}},
	"a signed redirect": {wasted: 2, serve: func(c string, _ time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/signed/") {
				tagged(c)(w, r)
				return
			}
			w.Header().Set("Location", "/signed/"+rand.Text())
			w.WriteHeader(http.StatusFound)
		}
	}},
	"capped ranges": {confirmed: true, serve: func(c string, _ time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			var first, last int
			if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err == nil {
				r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", first, min(last, first+5000)))
			}
			tagged(c)(w, r)
		}
	}},
}

func TestEachKindOfOriginSendsAnObjectOnce(t *testing.T) {
	for name, kind := range kindsOfOrigins {
		t.Run(name, func(t *testing.T) {
			s, g := startStore(t, kind.serve(oldContent, longAgo))
			g.want("k", oldContent)
			if sent := s.sent.Swap(0); sent != objectBytes+kind.wasted {
				t.Errorf("the origin sent %d bytes, want %d", sent, objectBytes+kind.wasted)
			}
			g.want("k", oldContent)
			g.want("k", oldContent)
			if kind.confirmed && (s.sent.Load() != 0 || s.confirmed.Load() != 2) {
				t.Errorf("the origin sent %d bytes again, and 304 %d times; want 0 and 2", s.sent.Load(), s.confirmed.Load())
			}
			s.set(kind.serve(newContent, longAgo.Add(time.Hour)))
			g.want("k", newContent)
		})
	}
}

func TestADownloadNeverMixesVersions(t *testing.T) {
	for name, kind := range kindsOfOrigins {
		t.Run(name, func(t *testing.T) {
			s, g := startStore(t, kind.serve(oldContent, longAgo))
			got, err := g.readAround("k", func() { s.set(kind.serve(newContent, longAgo.Add(time.Hour))) })
			if !strings.HasPrefix(oldContent, got) || got != oldContent && !errors.Is(err, objects.ErrChanged) {
				t.Errorf("got %d bytes, %v; want the old version, or its beginning and ErrChanged", len(got), err)
			}
			g.want("k", newContent)
		})
	}
}

func TestAWeakETagJoinsNoChunks(t *testing.T) {
	s, g := startStore(t, ranged(oldContent, time.Time{}, "Etag", `W/"1"`))
	g.wantChanged("k", func() {
		s.set(ranged(newContent, time.Time{}, "Etag", `W/"1"`))
		if err := g.Remove(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAnObjectThatIsDeletedOrShortenedDuringADownload(t *testing.T) {
	s, g := startStore(t, tagged(oldContent))
	g.wantChanged("deleted", func() { s.set(http.NotFound) })
	g.wantError(node.ErrNotFound, "deleted")
	s.set(tagged(oldContent))
	g.wantChanged("shortened", func() { s.set(tagged("x")) })
	g.want("shortened", "x")
}

func TestAnEmptyObject(t *testing.T) {
	s, g := startStore(t, tagged(""))
	g.want("200", "")
	s.set(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			w.Header().Set("Content-Range", "bytes */0")
			w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
		}
	})
	g.want("416", "")
}

func TestObjectTooLargeToReadWhole(t *testing.T) {
	large := strings.Repeat("x", groupBytes/2+1)
	for _, serve := range []http.HandlerFunc{ignoring(tagged(large), "Range"), withoutLength(large)} {
		_, g := startStore(t, serve)
		if _, _, err := g.download("k"); !errors.Is(err, node.ErrTooLarge) || !strings.Contains(err.Error(), "let the origin answer ranges") {
			t.Errorf("got %v, want ErrTooLarge with advice", err)
		}
	}
}

func TestCacheControlGovernsRefetch(t *testing.T) {
	for control, want := range map[string]struct{ sent, confirmed int64 }{
		`no-cache="Set-Cookie", max-age=600`: {0, 0}, `no-cache="Content-Type", max-age=600`: {0, 1},
		"max-age=600": {0, 0}, "no-cache": {0, 1}, "no-store": {objectBytes + chunkBytes, 0}, "private, max-age=600": {objectBytes + chunkBytes, 0},
	} {
		s, g := startStore(t, tagged(oldContent, "Cache-Control", control))
		g.want("k", oldContent)
		s.sent.Store(0)
		g.want("k", oldContent)
		if s.sent.Load() != want.sent || s.confirmed.Load() != want.confirmed {
			t.Errorf("%s: %d bytes and %d times 304, want %+v", control, s.sent.Load(), s.confirmed.Load(), want)
		}
	}
}

func TestTheSameVersionGetsTheNewFields(t *testing.T) {
	for _, ignored := range [][]string{nil, {"If-None-Match"}, {"If-None-Match", "Range"}} {
		s, g := startStore(t, ignoring(tagged(oldContent, "Cache-Control", "no-cache"), ignored...))
		g.want("k", oldContent)
		s.set(ignoring(tagged(oldContent, "Cache-Control", "max-age=5"), ignored...))
		if got := g.want("k", oldContent).Header.Get("Cache-Control"); got != "max-age=5" {
			t.Errorf("an origin that ignores %q: got Cache-Control %q, want the new one", ignored, got)
		}
	}
}

// S3 keeps the ETag if only an object's fields are replaced, and its 304 has only some of them.
func TestRevalidationWithNewTimeUpdatesHeaders(t *testing.T) {
	likeS3 := func(changed time.Time, kind string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-None-Match") != `"1"` {
				ranged(oldContent, changed, "Etag", `"1"`, "Content-Type", kind)(w, r)
				return
			}
			w.Header().Set("Etag", `"1"`)
			w.Header().Set("Last-Modified", changed.Format(http.TimeFormat))
			w.WriteHeader(http.StatusNotModified)
		}
	}
	s, g := startStore(t, likeS3(longAgo, "binary/octet-stream"))
	g.want("k", oldContent)
	s.sent.Store(0)
	s.set(likeS3(longAgo.Add(time.Hour), "text/css"))
	for range 2 {
		if info := g.want("k", oldContent); info.Header.Get("Content-Type") != "text/css" || !info.ModTime.After(longAgo) {
			t.Errorf("got %+v, want the new type and time", info)
		}
	}
	if sent := s.sent.Load(); sent != 1 {
		t.Errorf("the origin sent %d bytes again, want 1", sent)
	}
}

// A server that compares times confirms a file that was replaced by an older one.
func TestAnObjectThatIsRolledBack(t *testing.T) {
	s, g := startStore(t, ranged(newContent, longAgo.Add(time.Hour)))
	g.want("k", newContent)
	s.set(ranged(oldContent, longAgo))
	g.want("k", oldContent)
}

func TestAnEncodingIsPassedOnAndCookiesAreNot(t *testing.T) {
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	io.WriteString(zip, oldContent)
	zip.Close()
	serve := tagged(packed.String(), "Content-Encoding", "gzip", "Content-Type", "text/css", "Set-Cookie", "a=b")
	for _, serve := range []http.HandlerFunc{serve, ignoring(serve, "Range")} {
		_, g := startStore(t, serve)
		for range 2 { // the second Info is from a 304
			if h := g.want("k", packed.String()).Header; h.Get("Content-Encoding") != "gzip" || h.Get("Content-Type") != "text/css" || h.Get("Set-Cookie") != "" {
				t.Errorf("got the header %v", h)
			}
		}
	}
}

func TestValidatorsCountOnlyForTheirURL(t *testing.T) {
	redirect := func(to, content string, changed time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != to {
				http.Redirect(w, r, to, http.StatusFound)
				return
			}
			ranged(content, changed)(w, r)
		}
	}
	t.Run("after a redirect", func(t *testing.T) {
		s, g := startStore(t, redirect("/v1", oldContent, longAgo))
		g.wantChanged("k", func() { s.set(redirect("/v2", newContent, longAgo.Add(time.Hour))) })
		g.want("k", newContent)
		s.set(ranged(oldContent, longAgo))
		g.want("k", oldContent)
	})
	t.Run("after a change of the origin", func(t *testing.T) {
		_, g := startStore(t, ranged(oldContent, longAgo))
		g.want("k", oldContent)
		other, _ := startStore(t, ranged(newContent, longAgo.Add(-time.Hour)))
		g.use(origin.Config{Spec: other.url + "/{key}"})
		g.want("k", newContent)
	})
}

// once answers one request with first, and all others with rest.
func once(first, rest http.HandlerFunc) http.HandlerFunc {
	var done atomic.Bool
	return func(w http.ResponseWriter, r *http.Request) {
		if done.Swap(true) {
			rest(w, r)
		} else {
			first(w, r)
		}
	}
}

// cutBody sends the header of serve, and half of its body.
func cutBody(serve http.HandlerFunc) http.HandlerFunc {
	half := rewritten(serve, func(reply *httptest.ResponseRecorder) { reply.Body.Truncate(reply.Body.Len() / 2) })
	return func(w http.ResponseWriter, r *http.Request) {
		half(w, r)
		_ = http.NewResponseController(w).Flush()
		cut(w, r)
	}
}

func TestADownloadOutlastsAFailure(t *testing.T) {
	for name, fail := range map[string]http.HandlerFunc{
		"a body that is cut": cutBody(tagged(oldContent)),
		"Retry-After": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		},
		"an internal error":       status(http.StatusInternalServerError),
		"a range that is ignored": ignoring(tagged(oldContent), "Range"),
	} {
		t.Run(name, func(t *testing.T) {
			s, g := startStore(t, tagged(oldContent))
			if got, err := g.readAround("k", func() { s.set(once(fail, tagged(oldContent))) }); err != nil || got != oldContent {
				t.Errorf("got %d bytes, %v; want the object", len(got), err)
			}
		})
	}
}

// S3 throttles without a Retry-After.
func TestDownloadSurvivesThrottlingBeyondRetryLimit(t *testing.T) {
	var refusals atomic.Int64
	s, _ := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Range"), fmt.Sprintf("bytes=%d-", 10*chunkBytes)) && refusals.Add(1) <= 2 {
			s3test.WriteError(w, http.StatusServiceUnavailable, "SlowDown")
			return
		}
		tagged(oldContent)(w, r)
	})
	s3test.Setenv(t, s.url)
	o, err := objectsOf(t, origin.Config{Spec: "s3://b", Retries: 1}).Open(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	if _, err := o.ReadAt(make([]byte, 1), 10*chunkBytes); err != nil || refusals.Load() != 3 {
		t.Errorf("got %v after %d requests, want the chunk after 3", err, refusals.Load())
	}
}

func TestABodyThatIsCutIsNoObject(t *testing.T) {
	t.Parallel()
	for _, serve := range []http.HandlerFunc{ignoring(tagged(oldContent), "Range"), withoutLength(oldContent)} {
		s, g := startStore(t, once(cutBody(serve), once(cutBody(serve), serve)))
		g.want("k", oldContent)
		s.set(cutBody(serve))
		g.wantFailure("other")
	}
}

func TestTheOptionsOfAnOriginApplyToObjects(t *testing.T) {
	s, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/hidden") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		tagged(r.RequestURI)(w, r)
	})
	g.want("a/b", "/a%2Fb")
	g.wantFailure("hidden")
	g = objectsOf(t, origin.Config{Spec: s.url + "/public/{key}", NotFound: []int{403}, Slashes: origin.KeepSlashes})
	g.want("a/b c?d", "/public/a/b%20c%3Fd")
	g.wantError(node.ErrNotFound, "hidden", "..", "../secret", "a/../../secret", `..\secret`, "/secret")
}

// testObjectsOfABucket is a part of TestAnS3Server, because a real server is slow to start.
func testObjectsOfABucket(t *testing.T, server *s3test.Server) {
	spec := "s3://" + s3test.Bucket + "/public"
	g := objectsOf(t, origin.Config{Spec: spec})
	for _, key := range []string{"a/kept", "replaced", "deleted"} {
		server.Put("public/"+key, []byte(oldContent), http.Header{"Content-Type": {"text/css"}})
	}
	info := g.want("a/kept", oldContent)
	if again := g.want("a/kept", oldContent); again.Version != info.Version || again.Header.Get("Content-Type") != "text/css" {
		t.Errorf("got %+v and then %+v, want one version with its type", info, again)
	}
	server.Put("public/empty", nil, nil)
	g.want("empty", "")
	server.Put("public/packed", []byte(oldContent), http.Header{"Content-Encoding": {"br"}})
	if got := g.want("packed", oldContent).Header.Get("Content-Encoding"); got != "br" {
		t.Errorf("got the encoding %q, want br", got)
	}
	g.wantChanged("replaced", func() { server.Put("public/replaced", []byte(newContent), nil) })
	g.want("replaced", newContent)
	g.wantChanged("deleted", func() { server.Delete("public/deleted") })
	g.wantError(node.ErrNotFound, "deleted", "", "../secret", "a/../../secret", "/secret", "2/k")
	objectsOf(t, origin.Config{Spec: "s3://no-such-bucket"}).wantFailure("k")

	// A file of credentials that is missing is no missing object.
	withoutKeys(t)
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::1:role/r")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", filepath.Join(t.TempDir(), "missing"))
	objectsOf(t, origin.Config{Spec: spec}).wantFailure("a/kept")
}

func TestAColdSmallObjectCostsOneRequest(t *testing.T) {
	for name, kind := range kindsOfOrigins {
		if name == "no size in Content-Range" {
			continue
		}
		var asked atomic.Int64
		small := oldContent[:2000]
		_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/k" { // a redirect is a part of the request
				asked.Add(1)
			}
			kind.serve(small, longAgo)(w, r)
		})
		if g.want("k", small); asked.Load() != 1 {
			t.Errorf("%s: %d requests", name, asked.Load())
		}
	}
}

func TestRecentTimestampETagJoinsNoChunks(t *testing.T) {
	now := time.Now()
	likeNginx := func(content string) http.HandlerFunc {
		return ranged(content, now, "Date", now.UTC().Format(http.TimeFormat), "Etag", fmt.Sprintf(`"%x-%x"`, now.Unix(), len(content)))
	}
	s, g := startStore(t, likeNginx(oldContent))
	if got, err := g.readAround("k", func() { s.set(likeNginx(newContent)) }); got != oldContent {
		t.Errorf("got %d bytes, %v; want the old version", len(got), err)
	}
	g.want("k", newContent)
}

// The object was just published, so its modification time is still a weak validator.
func TestNewOversizedObjectWaitsForStrongValidator(t *testing.T) {
	t.Parallel()
	large, published := randomText(3, groupBytes), time.Now()
	var asked atomic.Int64
	_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		date := time.Now()
		if asked.Add(1) == 1 {
			date = published
		}
		ranged(large, published, "Date", date.UTC().Format(http.TimeFormat))(w, r)
	})
	g.want("k", large)
}

// Members of commit 465fd8f4 compare the first line of a version with these.
func TestStoredVersionsOfObjectsStayValid(t *testing.T) {
	_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/k", http.StatusFound)
			return
		}
		ranged(oldContent, longAgo, "Etag", `"1"`)(w, r)
	})
	for key, hashed := range map[string]string{"k": `"1" `, "moved": `"1" /k `} {
		released := fmt.Sprintf("%016x-%d", xxhash.Sum64String(hashed), objectBytes)
		if got, _, _ := strings.Cut(g.want(key, oldContent).Version, "\n"); got != released {
			t.Errorf("%s has the version %q, want %q", key, got, released)
		}
		for _, version := range []string{released, released + "\nPROVISIONAL"} {
			if err := g.from.Read(t.Context(), key, version, make([]byte, 1), 5); err != nil {
				t.Errorf("%s with the version %q: %v", key, version, err)
			}
		}
	}
}
