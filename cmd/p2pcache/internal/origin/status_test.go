package origin_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestEachSuccessIsAValueAndItsStatusLimitsCaching(t *testing.T) {
	for status, c := range map[int]struct {
		body        string
		isHeuristic bool
	}{
		200: {"value", true}, 203: {"value", true}, 204: {"", true},
		201: {"value", false}, 202: {"value", false}, 205: {"", false}, 207: {"value", false}, 226: {"value", false}, 299: {"value", false},
	} {
		for control, isCached := range map[string]bool{
			"": c.isHeuristic, "max-age=600": true, "public": true, "max-age=600, no-store, must-understand": c.isHeuristic,
		} {
			s, g := startStore(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Cache-Control", control)
				w.WriteHeader(status)
				io.WriteString(w, c.body)
			})
			v, err := configured(t, origin.Config{Spec: s.url + "/{key}"})(t.Context(), "k")
			if err != nil || v.String() != c.body || (v.TTL >= 0) != isCached {
				t.Errorf("%d with %q: got %q for %v, %v; want %q, cached: %v", status, control, v, v.TTL, err, c.body, isCached)
			}
			got, info, err := g.download("k")
			told := info.Header.Values("Cache-Control")
			if err != nil || got != c.body || slices.Contains(told, "no-cache") == isCached {
				t.Errorf("%d with %q: the object is %q with %q, %v", status, control, got, told, err)
			}
		}
	}
}

func TestOnlyARepresentationIsRevalidated(t *testing.T) {
	for status, want := range map[int]int64{203: 2, 202: 0} {
		s, g := startStore(t, rewritten(ignoring(tagged("value"), "Range"), func(reply *httptest.ResponseRecorder) {
			if reply.Code == http.StatusOK {
				reply.Code = status
			}
		}))
		load := kept(t, configured(t, origin.Config{Spec: s.url + "/{key}"}))
		for range 2 {
			wantData(t, load, "k", "value")
			g.want("k", "value")
		}
		if got := s.confirmed.Load(); got != want {
			t.Errorf("%d: %d times 304, want %d", status, got, want)
		}
	}
}

func TestNoContentReplacesAValueAndEndsItsDownload(t *testing.T) {
	s, g := startStore(t, tagged(oldContent))
	o, err := g.Open(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	s.set(raw("204 No Content\nContent-Encoding: br\n\n"))
	if _, err := o.ReadAt(make([]byte, 1), objectBytes-1); !errors.Is(err, objects.ErrChanged) {
		t.Errorf("the download got %v, want a change", err)
	}
	g.want("k", "")
	wantData(t, configured(t, origin.Config{Spec: s.url + "/{key}"}), "k", "")
}

func TestARangeThatWasNotAskedForIsNoObject(t *testing.T) {
	_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			ranged(oldContent, time.Time{})(w, r) // without a validator, so it is asked for whole
			return
		}
		raw("206 Partial Content\nContent-Range: bytes 0-4/5\nContent-Length: 5\n\nvalue")(w, r)
	})
	if got, _, err := g.download("k"); err == nil {
		t.Errorf("got %q", got)
	}
}
