package origin_test

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// trickling sends the bodies of serve in pieces, and calls pause before each.
func trickling(serve http.HandlerFunc, piece int, pause func(*http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		reply := httptest.NewRecorder()
		serve(reply, r)
		maps.Copy(w.Header(), reply.Header())
		w.WriteHeader(reply.Code)
		for b := range slices.Chunk(reply.Body.Bytes(), piece) {
			_ = http.NewResponseController(w).Flush()
			pause(r)
			w.Write(b)
		}
	}
}

func TestTimeoutsAreIdleTimeouts(t *testing.T) {
	t.Parallel()
	const limit = 2 * time.Second
	content := oldContent[:chunkBytes-1]
	for name, serve := range map[string]http.HandlerFunc{"chunk": tagged(content), "whole": ignoring(tagged(content), "Range")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var slow atomic.Int64
			s, _ := startStore(t, nil)
			g := objectsOf(t, origin.Config{Spec: s.url + "/{key}", Timeout: limit})
			s.set(trickling(serve, chunkBytes/32, func(*http.Request) {
				time.Sleep(limit / 20)
				slow.Store(origin.SlowChunks(g.from).Load())
			}))
			if err := g.SetTimes(node.Times{LoadTimeout: limit}); err != nil {
				t.Fatal(err)
			}
			if g.want("k", content); s.sent.Load() != int64(len(content)) {
				t.Errorf("the origin sent %d bytes, want %d", s.sent.Load(), len(content))
			}
			if left := origin.SlowChunks(g.from).Load(); (slow.Load() == 1) != (name == "chunk") || left != 0 {
				t.Errorf("%d chunks counted as slow, and %d still do", slow.Load(), left)
			}
		})
	}
}

func TestABrokenChunkIsResumed(t *testing.T) {
	content := oldContent[:2*chunkBytes]
	var pieces atomic.Int64
	for name, fail := range map[string]func(*http.Request){
		"cut":    func(*http.Request) { panic(http.ErrAbortHandler) },
		"silent": func(r *http.Request) { <-r.Context().Done(); panic(http.ErrAbortHandler) },
	} {
		s, _ := startStore(t, trickling(tagged(content), chunkBytes/2, func(r *http.Request) {
			if pieces.Add(1)%3 == 2 { // in the middle of each chunk
				fail(r)
			}
		}))
		pieces.Store(0)
		g := objectsOf(t, origin.Config{Spec: s.url + "/{key}", Timeout: 500 * time.Millisecond})
		if g.want("k", content); s.sent.Load() != int64(len(content)) {
			t.Errorf("%s: the origin sent %d bytes, want %d", name, s.sent.Load(), len(content))
		}
	}
}

// failingFor fails for a time from its first request on.
func failingFor(d time.Duration, fail, serve http.HandlerFunc) http.HandlerFunc {
	var began atomic.Pointer[time.Time]
	return func(w http.ResponseWriter, r *http.Request) {
		if began.CompareAndSwap(nil, new(time.Now())); time.Since(*began.Load()) < d {
			fail(w, r)
		} else {
			serve(w, r)
		}
	}
}

func TestDownloadSurvivesBriefOriginFailure(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]http.HandlerFunc{"429": status(429), "500": status(500), "503": status(503), "reset": cut} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			blip := func() http.HandlerFunc { return failingFor(400*time.Millisecond, fail, tagged(oldContent)) }
			s, g := startStore(t, blip())
			if got, err := g.readAround("k", func() { s.set(blip()) }); got != oldContent {
				t.Errorf("got %d bytes, %v; want the object", len(got), err)
			}
		})
	}
}

func TestARefusedChunkIsNotAskedForAgain(t *testing.T) {
	var asked atomic.Int64
	s, g := startStore(t, tagged(oldContent))
	version := g.want("k", oldContent).Version
	s.set(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.WriteHeader(http.StatusForbidden)
	})
	if err := g.from.Read(t.Context(), "k", version, make([]byte, 1), 0); err == nil || asked.Load() != 1 {
		t.Errorf("got %v after %d requests", err, asked.Load())
	}
}

func TestSlowChunksLimitConcurrentStarts(t *testing.T) {
	s, g := startStore(t, tagged(oldContent))
	version := g.want("k", oldContent).Version
	read := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return g.from.Read(ctx, "k", version, make([]byte, 1), 0)
	}
	origin.SlowChunks(g.from).Store(8)
	for range 3 {
		if err := read(4 * time.Second); err != nil {
			t.Fatalf("a fast chunk has waited for the slow ones: %v", err)
		}
	}
	for slow, want := range map[int64]int64{7: 4, 8: 1} {
		var asked atomic.Int64
		s.set(func(_ http.ResponseWriter, r *http.Request) { asked.Add(1); <-r.Context().Done() })
		origin.SlowChunks(g.from).Store(slow)
		limit, cancel := context.WithTimeout(t.Context(), time.Second)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() { g.from.Read(limit, "k", version, make([]byte, 1), 0) })
		}
		all.Wait()
		if cancel(); asked.Load() != want {
			t.Errorf("%d chunks began beside %d slow ones, want %d", asked.Load(), slow, want)
		}
	}
}

func TestReplyClosedWhileQueuedIsRetried(t *testing.T) {
	t.Parallel()
	content := strings.Repeat("x", groupBytes/5) // two of these take turns
	whole := ignoring(tagged(content), "Range")
	var closed atomic.Bool
	running := make(chan struct{})
	slow := sync.OnceFunc(func() {
		time.Sleep(500 * time.Millisecond) // the node begins to store it
		close(running)
		time.Sleep(3 * time.Second)
	})
	s, _ := startStore(t, func(w http.ResponseWriter, r *http.Request) {
		trickling(whole, len(content), func(*http.Request) {
			if r.URL.Path == "/first" {
				slow()
			} else if !closed.Swap(true) {
				panic(http.ErrAbortHandler)
			}
		})(w, r)
	})
	g := objectsOf(t, origin.Config{Spec: s.url + "/{key}", Retries: -1})
	var first sync.WaitGroup
	first.Go(func() { g.download("first") })
	defer first.Wait()
	<-running
	g.want("second", content)
}

func TestWholeObjectRetriesAreBounded(t *testing.T) {
	t.Parallel()
	whole := ignoring(tagged(strings.Repeat("x", groupBytes/5)), "Range")
	var asked atomic.Int64
	_, g := startStore(t, trickling(whole, groupBytes, func(*http.Request) {
		asked.Add(1)
		time.Sleep(1200 * time.Millisecond) // for that long, the other one is not read
		panic(http.ErrAbortHandler)
	}))
	var both sync.WaitGroup
	for _, key := range []string{"a", "b"} {
		both.Go(func() { g.wantFailure(key) })
	}
	if both.Wait(); asked.Load() > 8 {
		t.Errorf("the origin was asked %d times", asked.Load())
	}
}
