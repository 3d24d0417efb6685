package origin_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

// raw answers with exactly this text, and closes the connection.
func raw(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 "+strings.ReplaceAll(strings.Replace(text, "\n", "\nConnection: close\nEtag: \"1\"\n", 1), "\n", "\r\n"))
	}
}

// An empty want means that the reply must not be believed.
func TestReplyMustMatchRequest(t *testing.T) {
	for reply, want := range map[string]struct{ value, object string }{
		"200 OK\nContent-Length: 5\n\nvalue":                                           {"value", "value"},
		"200 OK\nContent-Range: bytes 0-4/5\n\nvalue":                                  {"value", "value"},
		"200 OK\nContent-Range: items 0-24/319\nContent-Length: 5\n\nvalue":            {"value", "value"},
		"200 OK\nContent-Range: 0-24/*\nContent-Length: 5\n\nvalue":                    {"value", "value"},
		"200 OK\nContent-Range: bytes 0-99/5\nContent-Length: 5\n\nvalue":              {"value", "value"},
		"206 Partial Content\nContent-Range: bytes 0-4/5\nContent-Length: 5\n\nvalue":  {"", "value"},
		"200 OK\nContent-Range: bytes 0-0/5\nContent-Length: 1\n\nv":                   {},
		"200 OK\nContent-Range: bytes 0-0/*\nContent-Length: 1\n\nv":                   {},
		"200 OK\nContent-Range: bytes 0-4/5\n\nvalues":                                 {},
		"206 Partial Content\nContent-Range: bytes 1-4/5\nContent-Length: 4\n\nalue":   {},
		"206 Partial Content\nContent-Range: bytes 0-4/5\nContent-Length: 6\n\nvalues": {},
		"206 Partial Content\nContent-Length: 5\n\nvalue":                              {},
		"203 Non-Authoritative\nContent-Range: bytes 0-0/5\nContent-Length: 1\n\nv":    {},
		"226 IM Used\nIM: vcdiff\nContent-Length: 5\n\ndelta":                          {},
		"304 Not Modified\n\n": {},
	} {
		s, g := startStore(t, raw(reply))
		v, err := configured(t, origin.Config{Spec: s.url + "/{key}"})(t.Context(), "k")
		if (err == nil) != (want.value != "") || err == nil && v.String() != want.value {
			t.Errorf("%q: the value is %q, %v", reply, v, err)
		}
		if got, _, err := g.download("k"); (err == nil) != (want.object != "") || got != want.object {
			t.Errorf("%q: the object is %q, %v", reply, got, err)
		}
	}
}

func TestClosedConnectionDoesNotCompleteRange(t *testing.T) {
	short := raw("200 OK\nContent-Range: bytes 0-4/5\n\nval")
	s, g := startStore(t, once(short, ranged("value", time.Time{}, "Etag", `"1"`)))
	g.want("k", "value")
	s.set(short)
	if v, err := configured(t, origin.Config{Spec: s.url + "/{key}"})(t.Context(), "k"); err == nil {
		t.Errorf("got the value %q", v)
	}
}

// MinIO answers 304 if either condition holds.
func TestA304ConfirmsOnlyItsOwnVersion(t *testing.T) {
	for _, fields := range [][2]string{{"Etag", `"%d"`}, {"Last-Modified", "Wed, 01 Jan 2020 00:00:0%d GMT"}} {
		var version atomic.Int64
		s, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Last-Modified", longAgo.Format(http.TimeFormat))
			w.Header().Set(fields[0], fmt.Sprintf(fields[1], version.Load()))
			if r.Header.Get("If-Modified-Since") != "" {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			fmt.Fprint(w, version.Load())
		})
		load := kept(t, configured(t, origin.Config{Spec: s.url + "/{key}"}))
		for _, current := range []int64{2, 2, 1} {
			version.Store(current)
			if v, err := load(t.Context(), "k"); v.String() != fmt.Sprint(current) {
				t.Errorf("%s: got %q, %v; want %d", fields[0], v, err, current)
			}
			g.want("k", fmt.Sprint(current))
		}
		if got := s.confirmed.Load(); got != 4 {
			t.Errorf("%s: %d times 304, want 4", fields[0], got)
		}
	}
}
