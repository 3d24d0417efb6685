package pages

import (
	"bufio"
	"compress/gzip"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/metrics"
)

// This file serves metrics without the registry of Prometheus' client. That client imports package
// expvar, which would publish the command line of every program that imports package nodeadmin. It
// also keeps all series of a scrape in memory.

const (
	// scrapeTimeout is how long a client may take to read the metrics.
	scrapeTimeout = time.Minute

	scrapeBufferBytes = 32 << 10
)

var scrapeErrors = &metrics.Desc{
	Name: "promhttp_metric_handler_errors_total", Help: "Requests for the metrics that failed, in whole or in part.", Labels: []string{"cause"},
}

// metricsHandler serves the metrics of n, of the process and of the build.
func metricsHandler(n Node, log zerolog.Logger) http.Handler {
	return MetricsHandler(n, log, gatherProcess)
}

// MetricsHandler returns a handler that streams the metrics of n, followed by those that gather
// returns. If gather fails, its error is logged, and what it has returned is still served.
func MetricsHandler(n Node, log zerolog.Logger, gather func() ([]*dto.MetricFamily, error)) http.Handler {
	return &scrapes{stats: scrapedStats{read: n.Stats}, gather: gather, log: log}
}

// scrapes is the handler for /metrics.
type scrapes struct {
	stats  scrapedStats
	gather func() ([]*dto.MetricFamily, error)
	log    zerolog.Logger

	unread, unwritten atomic.Uint64 // for scrapeErrors
}

// ServeHTTP implements http.Handler.
func (s *scrapes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// This fails only for a ResponseWriter that has no deadlines.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(scrapeTimeout))
	stats, isShared := s.stats.acquire()
	defer s.stats.release(stats)

	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Add("Vary", "Accept-Encoding")
	var err error
	if acceptsGzip(r) && !isShared { // a compressor takes a megabyte, so their number is bounded too
		w.Header().Set("Content-Encoding", "gzip")
		err = s.writeCompressed(w, stats)
	} else {
		err = s.write(w, stats)
	}
	if err != nil {
		s.unwritten.Add(1)
	}
}

func (s *scrapes) writeCompressed(w io.Writer, stats *sharedStats) error {
	compressed, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	if err := s.write(compressed, stats); err != nil {
		return err
	}
	return compressed.Close()
}

func (s *scrapes) write(w io.Writer, stats *sharedStats) error {
	out := bufio.NewWriterSize(w, scrapeBufferBytes)
	text := newTextSink(out)
	metrics.Report(stats.get(), text)

	families, err := s.gather()
	if err != nil {
		s.unread.Add(1)
		s.log.Warn().Err(err).Msg("failed to collect some process metrics")
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(out, family); err != nil {
			return err
		}
	}
	text.Counter(scrapeErrors, float64(s.unwritten.Load()), "encoding")
	text.Counter(scrapeErrors, float64(s.unread.Load()), "gathering")
	return out.Flush()
}

func acceptsGzip(r *http.Request) bool {
	for offer := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		name, weight, hasWeight := strings.Cut(strings.ReplaceAll(offer, " ", ""), ";q=")
		if name == "gzip" {
			q, _ := strconv.ParseFloat(weight, 64) // 0 if it is invalid
			return !hasWeight || q > 0
		}
	}
	return false
}

// BuildInfo returns the metric that says what runs, and the values of its labels.
func BuildInfo() (d *metrics.Desc, labels []string) {
	version, revision := Build()
	d = &metrics.Desc{Name: "p2pcache_build_info", Help: "Always 1; its labels say what runs.", Labels: []string{"version", "revision", "goversion"}}
	return d, []string{version, revision, runtime.Version()}
}
