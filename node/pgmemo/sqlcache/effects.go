package sqlcache

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache/internal/sqltext"
)

// A query that may have written costs a poll, and another query for its session. Its text shows the
// functions that it calls itself, but not those behind a view, a policy or an operator. There are
// two ways to rule these out: its analysis, and a survey which finds none in the whole database.
// The survey also covers the queries that have no analysis, such as those of other schemas.
//
// Like a refusal, a survey is not outdated by the DDL of other instances, so it is repeated.

const (
	// A survey is repeated after minSurveyPause, or after surveyShare times as long as it has taken.
	minSurveyPause = 2 * time.Second
	surveyShare    = 100

	// surveyPauses is for how many of these pauses it is used, if the next one is late.
	surveyPauses = 5
)

// survey is immutable.
type survey struct {
	isClear bool // no query can call a function of a user without naming it
	at      time.Time
	pause   time.Duration
	catalog uint64 // see confirmer.catalog
}

// surveyor is safe for concurrent use.
type surveyor struct {
	cache     *Cache
	last      atomic.Pointer[survey]
	isRunning atomic.Bool
}

// run makes a survey. One that fails is not clear.
func (s *surveyor) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, analysisTimeout)
	defer cancel()
	next := &survey{at: time.Now(), pause: minSurveyPause, catalog: s.cache.confirmer.catalog.Load()}
	if hasCalls, err := s.cache.tracker.HasIndirectCalls(ctx); err == nil {
		next.isClear = !hasCalls
		next.pause = min(max(minSurveyPause, surveyShare*time.Since(next.at)), maxRefusal)
	}
	s.last.Store(next)
}

// isClear reports whether the last survey is clear and current. It starts the next one if that is
// due, which is sooner after DDL.
func (s *surveyor) isClear() bool {
	last := s.last.Load()
	age, pause := time.Since(last.at), last.pause
	isOfThisCatalog := last.catalog == s.cache.confirmer.catalog.Load()
	if !isOfThisCatalog {
		pause /= 10
	}
	if age >= pause && s.isRunning.CompareAndSwap(false, true) {
		s.cache.spawn(func() { // after Close, no survey is needed again
			s.run(s.cache.life)
			s.isRunning.Store(false)
		})
	}
	return last.isClear && isOfThisCatalog && age < surveyPauses*last.pause
}

// narrowEffect lowers the effect of a query that goes to the database to what is known of it.
func (q *call) narrowEffect(ctx context.Context) {
	if q.analyzed < q.text.Effect && q.hasAnalyzedSession() {
		q.text.Effect = q.analyzed
	}
	q.cache.narrowBySurvey(&q.text)

	// One query for the session is cheaper than a poll, and later queries can rely on it too.
	mayAsk := q.isSessionStale && q.tx < passing && q.openRows == 0 && ctx.Err() == nil
	if q.analyzed < q.text.Effect && mayAsk && q.readSession(ctx) == nil && q.hasAnalyzedSession() {
		q.text.Effect = q.analyzed
	}
}

// hasAnalyzedSession reports whether the names in a query mean the same as in its analysis.
func (q *call) hasAnalyzedSession() bool {
	isKnown := !q.isSessionStale && !q.isUnwrapped && q.session.obstacle == ""
	return isKnown && q.cache.tracker.CheckSession(q.session.Session) == nil
}

func (c *Cache) narrowBySurvey(text *sqltext.Text) {
	if text.DirectEffect == analysis.NoEffect && text.Effect != analysis.NoEffect && c.surveyor.isClear() {
		text.Effect = analysis.NoEffect
	}
}
