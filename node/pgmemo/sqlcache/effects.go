package sqlcache

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
)

// After a query that may have written, the cache must poll and reread the session. The SQL text
// shows direct function calls, but not those behind a view, a policy or an operator. Such
// hidden writes are ruled out by the query's analysis, or by a survey that finds none in the whole
// database. The survey also covers queries without an analysis, such as those on other schemas.
//
// A write that runs no user-defined code, such as a trigger, cannot change the session. If it also
// affects no watched table, it needs no poll. Instances warn each other when a survey may be
// outdated: after DDL, and before they first cache results from a table.
//
// DDL by other programs does not invalidate a survey, so it is repeated periodically. No rollback
// invalidates a result, so a transaction does not rely on it: see conn.hasUncachedRead.

const (
	// The pause between surveys is surveyShare times a survey's duration, at least minSurveyPause.
	minSurveyPause = 2 * time.Second
	surveyShare    = 100

	// surveyPauses is the age, in multiples of survey.pause, at which a survey expires.
	surveyPauses = 5
)

// survey is an immutable catalog scan that shows which statements may have hidden side effects.
type survey struct {
	analysis.Survey
	at       time.Time
	pause    time.Duration
	ddlCount uint64 // see Cache.ddlCount
	warnings uint64 // see local.Cache.TableWarnings
}

// surveyor holds the latest survey, and refreshes it on demand. It is safe for concurrent use.
type surveyor struct {
	cache     *Cache
	last      atomic.Pointer[survey]
	isRunning atomic.Bool
}

// run takes a survey. If that fails, it stores one whose IsClear is false.
func (s *surveyor) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, analysisTimeout)
	defer cancel()
	next := &survey{at: time.Now(), pause: minSurveyPause, ddlCount: s.cache.ddlCount()}
	next.warnings = s.cache.results.TableWarnings()
	if found, err := s.cache.tracker.Survey(ctx, sqltext.TrustedNames()); err == nil {
		next.Survey = found
		next.pause = min(max(minSurveyPause, surveyShare*time.Since(next.at)), maxRefusal)
	}
	s.last.Store(next)
}

// lastIfClear returns the last survey if it rules out hidden side effects. It returns nil if the
// survey has expired or predates DDL. Its Tables may still be outdated: see wasWarnedSince. It
// starts a background survey at an age of pauses * survey.pause, and sooner after a warning.
func (s *surveyor) lastIfClear(pauses time.Duration) *survey {
	last := s.last.Load()
	age, pause := time.Since(last.at), pauses*last.pause
	if s.wasWarnedSince(last) {
		pause = last.pause / 10
	}
	if age >= pause && s.isRunning.CompareAndSwap(false, true) {
		s.cache.spawn(func() { // after Close, no survey is needed again
			s.run(s.cache.life)
			s.isRunning.Store(false)
		})
	}
	if !last.IsClear || last.ddlCount != s.cache.ddlCount() || age >= surveyPauses*last.pause {
		return nil
	}
	return last
}

func (s *surveyor) wasWarnedSince(last *survey) bool {
	return last.warnings != s.cache.results.TableWarnings() || last.ddlCount != s.cache.ddlCount()
}

// ddlCount grows with each commit that may have included DDL, on this instance or another.
func (c *Cache) ddlCount() uint64 { return c.confirmer.ddlCommits.Load() + c.results.DDLWarnings() }

// narrowEffect lowers q.text.Effect for an uncached query, if its analysis or a survey allows that.
func (q *call) narrowEffect(ctx context.Context) {
	if q.verdict.effect < q.text.Effect && q.hasAnalyzedSession() {
		q.text.Effect = q.verdict.effect
	}
	q.cache.narrowBySurvey(&q.text)

	// The analysis needs a known session. Rereading it is cheaper than a poll, and is reused later.
	mayAsk := q.isSessionStale && q.tx < bypassing && q.openRows == 0 && ctx.Err() == nil
	if q.verdict.effect < q.text.Effect && mayAsk && q.readSession(ctx) == nil && q.hasAnalyzedSession() {
		q.text.Effect = q.verdict.effect
	}
}

// hasAnalyzedSession reports whether the session resolves names as the query's analysis did.
func (q *call) hasAnalyzedSession() bool {
	isKnown := !q.isSessionStale && !q.isUnwrapped && q.session.obstacle == ""
	return isKnown && q.cache.tracker.CheckSession(q.session.Session) == nil
}

// widenBySurvey raises the effect of a text that calls a user's function by a trusted name.
func (c *Cache) widenBySurvey(text *sqltext.Text) {
	if c.isStarted.Load() {
		text.Distrust(c.surveyor.last.Load().VolatileNames)
	}
}

func (c *Cache) narrowBySurvey(text *sqltext.Text) {
	isInDoubt := text.DirectEffect == analysis.NoEffect && text.Effect != analysis.NoEffect
	if isInDoubt && c.isStarted.Load() && c.surveyor.lastIfClear(1) != nil {
		text.Effect = analysis.NoEffect
	}
}

// narrowWrite returns a statement's effect on cached results, and whether it leaves the session
// unchanged, using the survey of its target table. It also updates cn.exemptedBy.
func (cn *conn) narrowWrite(text *sqltext.Text) (_ analysis.Effect, keepsSession bool) {
	surveyor := &cn.cache.surveyor
	switch {
	case !cn.cache.isStarted.Load():
		return text.DirectEffect, false
	case text.Target == "":
		return text.Effect, false
	}
	last := surveyor.lastIfClear(surveyPauses - 1)
	if last == nil || surveyor.wasWarnedSince(last) || cn.unconfirmed == analysis.Anything {
		return text.Effect, false
	}
	switch target, isKnown := last.Tables[text.Target]; {
	case !isKnown, target.RunsCode:
		return text.Effect, false
	case target.ReachesWatched:
		return text.Effect, true
	}
	cn.exemptedBy = cmp.Or(cn.exemptedBy, last)
	return analysis.NoEffect, true
}

// warnOfReads is called before a result of q is cached. If one of its tables may be newly watched,
// it warns all instances, whose surveys may still exempt that table's writes from polls.
func (c *Cache) warnOfReads(ctx context.Context, q *analysis.Query, definitions uint64) {
	isNew := func(read analysis.Read) bool {
		at, _ := c.warnedAt.Load(read.Root)
		return at != definitions
	}
	if slices.ContainsFunc(q.Reads, isNew) && c.results.Await(ctx, local.Read) == nil {
		c.results.WarnOfTable(ctx)
		for _, read := range q.Reads {
			c.warnedAt.Store(read.Root, definitions)
		}
	}
}
