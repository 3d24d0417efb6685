package sqlcache

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// An analysis takes as long as hundreds of queries, so it runs in the background, and only for a
// text that is repeated. Until it has ended, the query counts as one that may write.
//
// An accepted query has a mark: an empty result that depends on its analysis. DDL on any instance
// invalidates the mark, and so the knowledge that the query changes nothing.

const (
	analyzeAtUse    = 2
	maxAnalyses     = 2
	analysisTimeout = 10 * time.Second

	// maxTemplateBytes limits the texts that are analyzed.
	maxTemplateBytes = 64 << 10

	// maxMarksBytes has room for the marks of about as many statements as are kept.
	maxMarksBytes = 32 << 20

	// No DDL outdates a refusal, so it lasts for a time, which doubles while it is repeated.
	minRefusal = 2 * time.Second
	maxRefusal = time.Minute
)

// verdict is what is known of a statement. It is immutable.
type verdict struct {
	reason string // why it is not cached; empty if it is
	kind   reasonKind
	effect analysis.Effect // at most

	// isUnchecked says that the statement was accepted, but that its mark cannot be read.
	isUnchecked bool

	// These are for refusals.
	at      time.Time
	lasts   time.Duration
	catalog uint64 // see confirmer.catalog
	isFinal bool   // the statement is not analyzed again
}

var (
	accepted = &verdict{}
	unknown  = &verdict{kind: notAnalyzed, reason: tracking.ErrNotAnalyzed.Error(), effect: analysis.Anything}
	closed   = &verdict{reason: "the cache is closed", effect: analysis.Anything}
)

// verdictOf returns the verdict on a statement, and has it analyzed if there is no current one. It
// waits for that only if mustWait is set.
func (c *Cache) verdictOf(ctx context.Context, s *statement, mustWait bool) *verdict {
	if c.life.Err() != nil {
		return closed
	}
	v := s.verdict.Load()
	if v == accepted {
		switch _, err := c.marks.GetLocal(ctx, s.markKey); {
		case err == nil:
			return v
		case !errors.Is(err, node.ErrNotFound): // the lookup of the result would fail too
			return &verdict{reason: reasonOf(err).text, isUnchecked: true}
		}
		s.forgetVerdict()
		v = nil
	}
	if v != nil && v.isFinal {
		return v
	}
	isOfThisCatalog := v != nil && v.catalog == c.confirmer.catalog.Load()
	if v != nil && time.Since(v.at) < v.lasts && (isOfThisCatalog || time.Since(v.at) < minRefusal) {
		return v
	}
	switch {
	case len(s.template) > maxTemplateBytes:
		return &verdict{kind: refused, reason: "the query text is longer than 64 KiB", effect: analysis.Anything}
	case c.node.LackedQuorum(time.Now()): // no mark would be kept, so each use would repeat the analysis
		return &verdict{reason: node.ErrNoQuorum.Error(), effect: analysis.Anything}
	case mustWait:
		return c.awaitAnalysis(ctx, s)
	case s.uses.Add(1) >= analyzeAtUse:
		c.analyzeInBackground(s)
	}
	if isOfThisCatalog { // it will probably be refused again
		return v
	}
	return unknown
}

// forgetVerdict is called once DDL has outdated the analysis of an accepted statement.
func (s *statement) forgetVerdict() { s.verdict.CompareAndSwap(accepted, nil) }

// analyzeInBackground does nothing if too many analyses run. The next use of s tries again.
func (c *Cache) analyzeInBackground(s *statement) {
	if !s.isAnalyzing.CompareAndSwap(false, true) {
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
// continues after that, for later queries.
func (c *Cache) awaitAnalysis(ctx context.Context, s *statement) *verdict {
	patience := lookupsFactor * c.cfg.LookupTimeout
	land, hasWaited := c.flights.join(ctx, s.markKey, patience)
	if hasWaited {
		if s.verdict.Load() == accepted {
			return accepted
		}
		return unknown // a refusal may be from before DDL
	}
	made := make(chan *verdict, 1)
	c.spawn(func() { // after Close, nobody joins the flight
		v := c.analyze(c.life, s)
		land()
		made <- v
	})
	select {
	case v := <-made:
		return v
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return unknown
}

// analyze sets the verdict on a statement, and returns it.
func (c *Cache) analyze(ctx context.Context, s *statement) *verdict {
	ctx, cancel := context.WithTimeout(ctx, analysisTimeout)
	defer cancel()
	v := &verdict{effect: analysis.Anything, catalog: c.confirmer.catalog.Load(), lasts: minRefusal}
	_, err := c.marks.Load(ctx, s.markKey, func(ctx context.Context) (*result, error) {
		return &result{}, c.tracker.Analyze(ctx, s.template)
	})
	if err == nil {
		s.verdict.Store(accepted)
		return accepted
	}
	v.at, v.reason = time.Now(), "failed to analyze the query: "+err.Error()
	if refusal, ok := errors.AsType[*analysis.Refusal](err); ok {
		v.kind, v.reason = refused, analysis.WithoutLoadAdvice(refusal.Reason)
		v.effect = refusal.Effect
	}
	if last := s.verdict.Load(); last != nil && last.reason == v.reason {
		v.lasts = min(2*last.lasts, maxRefusal)
	}
	s.verdict.Store(v)
	return v
}
