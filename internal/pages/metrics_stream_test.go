package pages_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// scraper is a client that passes each part of a reply to a function, and keeps nothing.
type scraper func(part []byte)

func (scraper) Header() http.Header { return http.Header{} }
func (scraper) WriteHeader(int)     {}

func (s scraper) Write(part []byte) (int, error) {
	s(part)
	return len(part), nil
}

func (s scraper) scrape(p *pages.Pages) {
	p.ServeHTTP(s, httptest.NewRequest(http.MethodGet, "/metrics", nil))
}

// withGroups returns a node with many groups.
func withGroups(t testing.TB, count int) *node.Node {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	for i := range count {
		if _, err := n.NewGroup(fmt.Sprint("group-", i), node.GroupConfig{MaxBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

func TestAScrapeAllocatesFarLessThanItSends(t *testing.T) {
	group := withGroups(t, 1).Stats().Groups[0]
	groups := make([]node.GroupStats, 500)
	for i := range groups {
		groups[i] = group
		groups[i].Name = fmt.Sprint("group-", i)
	}
	n := edited{edit: func(s *node.Stats) { s.Groups = groups }}
	for _, p := range []*pages.Pages{show(t, pages.Config{}, n), showExtended(t, pages.Config{}, n)} {
		p.Close() // its background work would allocate too
		var sent uint64
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		scraper(func(part []byte) { sent += uint64(len(part)) }).scrape(p)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > sent/2 {
			t.Errorf("allocated %d bytes to send %d", allocated, sent)
		}
	}
}

func TestUnusedGroupsAmongManyHaveNoHistograms(t *testing.T) {
	n := withGroups(t, 101)
	g, _ := n.Group("group-0")
	if err := g.Set(t.Context(), "k", node.Value{}); err != nil {
		t.Fatal(err)
	}
	text := ours(t, show(t, pages.Config{}, edited{edit: func(s *node.Stats) { s.Groups = n.Stats().Groups }}))
	if got := strings.Count(text, "_seconds_count{"); got != 1 {
		t.Errorf("got %d histograms, want only that of the write", got)
	}
	if want := `p2pcache_writes_total{group="group-1"} 0`; !strings.Contains(text, want) {
		t.Errorf("%s is missing", want)
	}
}

func TestStalledScrapesShareTheirCountersAndDelayNobody(t *testing.T) {
	var reads atomic.Int64
	p := show(t, pages.Config{}, edited{edit: func(s *node.Stats) { s.Members = int(reads.Add(1)) }})
	p.Close() // its background work would read too
	reads.Store(0)

	resume := make(chan struct{})
	var stalled sync.WaitGroup
	for range 10 {
		writing := make(chan struct{})
		stall := sync.OnceFunc(func() {
			close(writing)
			<-resume
		})
		stalled.Go(func() { scraper(func([]byte) { stall() }).scrape(p) })
		<-writing
	}
	if !strings.Contains(ours(t, p), "\np2pcache_members 3\n") || reads.Load() != 3 {
		t.Errorf("%d results of Stats are in memory; want 3, and the newest served", reads.Load())
	}
	close(resume)
	stalled.Wait()
	if !strings.Contains(ours(t, p), "\np2pcache_members 4\n") {
		t.Error("counters are still shared after the stalled scrapes have ended")
	}
}

func TestMetricsAreCompressedOnRequest(t *testing.T) {
	p := shown(t)
	for accepted, want := range map[string]string{"gzip": "gzip", "zstd, gzip; q=0.5": "gzip", "gzip;q=0": "", "br": ""} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil)
		r.Header.Set("Accept-Encoding", accepted)
		p.ServeHTTP(w, r)
		if got := w.Header().Get("Content-Encoding"); got != want {
			t.Fatalf("%s: the encoding is %q, want %q", accepted, got, want)
		}
		var body io.Reader = w.Body
		if want == "gzip" {
			body, _ = gzip.NewReader(body)
		}
		if text, err := io.ReadAll(body); err != nil || !strings.Contains(string(text), "\np2pcache_members 2\n") {
			t.Errorf("%s: got %.80q, %v", accepted, text, err)
		}
	}
}

func BenchmarkScrapeOf10000Groups(b *testing.B) {
	p := showExtended(b, pages.Config{}, pages.Of(withGroups(b, 10_000)))
	p.Close()
	b.ReportAllocs()
	for b.Loop() {
		scraper(func([]byte) {}).scrape(p)
	}
}
