package sqlcache

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// An analysis takes as long as hundreds of queries, so it runs in the background, and only for a
// text that is repeated. Until it has ended, the query counts as one that may write.
//
// DDL can outdate the analysis of an accepted query, and so the knowledge that it changes nothing.
// That is checked again whenever a poll has shown some DDL.

const (
	analyzeAtUse    = 2
	maxAnalyses     = 2
	analysisTimeout = 10 * time.Second

	// maxTemplateBytes limits the texts that are analyzed.
	maxTemplateBytes = 64 << 10

	// No DDL outdates a refusal, so it lasts for a time, which doubles while it is repeated.
	minRefusal = 2 * time.Second
	maxRefusal = time.Minute
)

// verdict is what is known of a statement. It is immutable.
type verdict struct {
	reason string // why it is not cached; empty if it is
	kind   reasonKind
	effect analysis.Effect // at most

	// These are for accepted statements.
	query *analysis.Query
	wide  *wideQuery // or nil
	hint  string     // see watchHint

	// These are for refusals.
	at       time.Time
	lasts    time.Duration
	ddlCount uint64 // see Cache.ddlCount
	isFinal  bool   // the statement is not analyzed again
}

func (v *verdict) isAccepted() bool { return v != nil && v.query != nil }

var (
	unknown = &verdict{kind: notAnalyzed, reason: tracking.ErrNotAnalyzed.Error(), effect: analysis.Anything}
	closed  = &verdict{reason: "the cache is closed", effect: analysis.Anything}
)

// verdictOf returns the verdict on a statement, and has it analyzed if there is no current one. It
// waits for that only if mustWait is set. definitions is from local.Cache.Definitions.
func (c *Cache) verdictOf(ctx context.Context, s *statement, definitions uint64, mustWait bool) *verdict {
	if c.life.Err() != nil {
		return closed
	}
	v := s.verdict.Load()
	if v.isAccepted() {
		if s.checkedAt.Load() == definitions {
			return v
		}
		if c.tracker.Analysis(ctx, c.results.BeginLoad(), s.template) == v.query {
			s.checkedAt.Store(definitions)
			return v
		}
		s.forgetVerdict(v)
		v = nil
	}
	if v != nil && v.isFinal {
		return v
	}
	isOfThisCatalog := v != nil && v.ddlCount == c.ddlCount()
	if v != nil && time.Since(v.at) < v.lasts && (isOfThisCatalog || time.Since(v.at) < minRefusal) {
		return v
	}
	switch {
	case len(s.template) > maxTemplateBytes:
		return &verdict{kind: refused, reason: "the query text is longer than 64 KiB", effect: analysis.Anything}
	case mustWait:
		c.awaitAnalysis(ctx, "local "+s.template, func() { c.analyze(c.life, s) })
		if now := s.verdict.Load(); now != v && now != nil { // a former refusal may be from before DDL
			return now
		}
		return unknown
	case s.uses.Add(1) >= analyzeAtUse:
		c.analyzeInBackground(s)
	}
	if isOfThisCatalog { // it will probably be refused again
		return v
	}
	return unknown
}

// forgetVerdict is called once DDL has outdated the analysis of an accepted statement.
func (s *statement) forgetVerdict(v *verdict) { s.verdict.CompareAndSwap(v, nil) }

// analyzeInBackground does nothing if too many analyses run. The next use of s tries again.
func (c *Cache) analyzeInBackground(s *statement) {
	if c.awaitsWatch.Load() || !s.isAnalyzing.CompareAndSwap(false, true) {
		return
	}
	select {
	case c.analyzing <- struct{}{}:
	default:
		s.isAnalyzing.Store(false)
		return
	}
	c.spawn(func() { // after Close, no analysis is needed again
		c.analyze(c.life, s)
		s.isAnalyzing.Store(false)
		<-c.analyzing
	})
}

// awaitAnalysis waits for an analysis as long as a load may take before its query. The analysis
// continues after that, for later queries. Concurrent calls with the same name share one.
func (c *Cache) awaitAnalysis(ctx context.Context, name string, analyze func()) {
	ctx, cancel := context.WithTimeout(ctx, patienceOf(ctx, lookupsFactor*c.cfg.LookupTimeout))
	defer cancel()
	land, hasWaited := c.flights.join(ctx, name, maxFlightWait)
	if hasWaited {
		return
	}
	done := make(chan struct{})
	c.spawn(func() { // after Close, nobody joins the flight
		analyze()
		land()
		close(done)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// analyzeForLoads makes the analysis that the Loads of package memo need. If it fails, their values
// are not cached.
func (c *Cache) analyzeForLoads(s *statement) {
	ctx, cancel := context.WithTimeout(c.life, analysisTimeout)
	defer cancel()
	c.group.inLoad(ctx, func(ctx context.Context) { _, _ = c.tracker.Analyze(ctx, nil, s.template) })
}

// analyze sets the verdict on a statement.
func (c *Cache) analyze(ctx context.Context, s *statement) {
	ctx, cancel := context.WithTimeout(ctx, analysisTimeout)
	defer cancel()
	v := &verdict{effect: analysis.Anything, ddlCount: c.ddlCount(), lasts: minRefusal}
	definitions := c.results.Definitions()
	query, err := c.tracker.Analyze(ctx, c.results.BeginLoad(), s.template)
	if err == nil {
		accepted := &verdict{query: query, wide: wideQueryOf(s.template, query.List), hint: watchHint(query)}
		c.warnOfReads(ctx, query, definitions)
		s.checkedAt.Store(definitions)
		s.wasAccepted.Store(true)
		s.verdict.Store(accepted)
		return
	}
	v.at, v.reason = time.Now(), "failed to analyze the query: "+err.Error()
	if refusal, ok := errors.AsType[*analysis.Refusal](err); ok {
		v.kind, v.reason = refused, analysis.WithoutLoadAdvice(refusal.Reason)
		v.effect = refusal.Effect
	}
	if last := s.verdict.Load(); last != nil && last.reason == v.reason {
		v.lasts = min(2*last.lasts, maxRefusal)
	} else if strings.Contains(v.reason, "p2pcache.watch(") {
		c.noteMigration()
	}
	s.verdict.Store(v)
}
