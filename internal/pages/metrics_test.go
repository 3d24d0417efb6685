package pages_test

import (
	"bytes"
	"flag"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/pages/command"
	"github.com/p2pcache/p2pcache/node"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// ours returns the lines of /metrics about the node, without those about Go, the process and the
// build.
func ours(t testing.TB, p http.Handler) string {
	t.Helper()
	w := ask(p, http.MethodGet, "/metrics")
	if w.Code != http.StatusOK {
		t.Fatalf("/metrics: %d %s", w.Code, w.Body)
	}
	var lines []string
	for line := range strings.Lines(w.Body.String()) {
		if strings.Contains(line, "p2pcache_") && !strings.Contains(line, "build_info") {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "")
}

// Scripts depend on these metrics.
func TestMetricsMatchGoldenFile(t *testing.T) {
	golden := filepath.Join("testdata", "metrics.txt")
	got := ours(t, shown(t))
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("metrics:\n%s\nwant, as in %s:\n%s", got, golden, want)
	}
}

func TestMetricsIncludeProcessAndBuild(t *testing.T) {
	body := ask(shown(t), http.MethodGet, "/metrics").Body.String()
	for _, want := range []string{"\ngo_goroutines ", "\np2pcache_build_info{goversion=\"go1."} {
		if !strings.Contains(body, want) {
			t.Errorf("no %q in /metrics", want)
		}
	}
}

func TestMetricsFollowPrometheusConventions(t *testing.T) {
	families, err := command.NewRegistry(fake{peer: "node2"}).Gather()
	if err != nil {
		t.Fatal(err)
	}
	problems, err := promlint.NewWithMetricFamilies(families).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

// wantLinesOfPrometheusClient checks that p serves the lines that package nodeprom yields for n, in
// any order that keeps the lines of a metric together.
func wantLinesOfPrometheusClient(t *testing.T, p *pages.Pages, n pages.Node) {
	t.Helper()
	got, want := ours(t, p), ours(t, promhttp.HandlerFor(command.NewRegistry(n), promhttp.HandlerOpts{}))
	if !slices.Equal(slices.Sorted(strings.Lines(got)), slices.Sorted(strings.Lines(want))) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	metric := ""
	for line := range strings.Lines(got) {
		if strings.HasPrefix(line, "# ") {
			metric = strings.Fields(line)[2]
		} else if !strings.HasPrefix(line, metric) {
			t.Errorf("%q is among the lines of %s", line, metric)
		}
	}
}

func TestMetricsHaveNoSeriesTwice(t *testing.T) {
	n := edited{fake{peer: "\xff"}, func(s *node.Stats) {
		s.Problems = append(s.Problems, s.Problems...)
		hook.AddDatabase(s, hook.Of(s).Databases[0])
		hook.AddSQLCache(s, hook.Of(s).SQLCaches[0])
		for _, name := range []string{"\xff", "\xfe"} {
			s.Groups = append(s.Groups, s.Groups[0])
			s.Groups[len(s.Groups)-1].Name = name
		}
	}}
	wantLinesOfPrometheusClient(t, show(t, pages.Config{}, n), n) // the client fails on a duplicate
}

func TestMetricsMatchPrometheusClient(t *testing.T) {
	n := fake{peer: "\xff\"\\\n"}
	own, client := show(t, pages.Config{}, n), showExtended(t, pages.Config{}, n)
	wantLinesOfPrometheusClient(t, own, n)
	wantLinesOfPrometheusClient(t, client, n)
	got := ask(own, http.MethodGet, "/metrics").Body.String()
	if _, err := promlint.New(strings.NewReader(got)).Lint(); err != nil {
		t.Errorf("the text cannot be parsed: %v", err)
	}
	for line := range strings.Lines(ask(client, http.MethodGet, "/metrics").Body.String()) {
		if strings.Contains(line, "process_") && runtime.GOOS != "linux" || strings.HasPrefix(line, "# HELP") {
			continue
		}
		if withoutValue := line[:strings.LastIndex(line, " ")+1]; !strings.Contains(got, "\n"+withoutValue) {
			t.Errorf("%q is missing", line)
		}
		if strings.HasPrefix(line, "# TYPE") && !strings.Contains(got, line) {
			t.Errorf("want %q", line)
		}
	}
}

func TestAHostilePeersNameDoesNotHideTheMetrics(t *testing.T) {
	p := show(t, pages.Config{}, fake{peer: "\xff\"\n"})
	if got, want := ours(t, p), `peer="`+"\uFFFD"+`\"\n"`; !strings.Contains(got, want) {
		t.Errorf("no %s in\n%s", want, got)
	}
}

func BenchmarkMetrics(b *testing.B) {
	p := shown(b)
	b.ReportAllocs()
	for b.Loop() {
		if body := ask(p, http.MethodGet, "/metrics").Body.Bytes(); !bytes.Contains(body, []byte("p2pcache_members 2")) {
			b.Fatalf("%s", body)
		}
	}
}
