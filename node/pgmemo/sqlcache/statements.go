package sqlcache

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Statement describes the queries of this instance that have one text.
type Statement struct {
	// SQL is the text, with parameters in place of most literals. It may have others, and so
	// personal data.
	SQL string

	Hits   uint64 // answered from the cache
	Misses uint64 // looked up in vain, and then loaded
	Passed uint64 // sent to the database without a load

	// Reloads counts the Misses that have found an invalidated result. The others were first uses,
	// or their results had been evicted. If most misses are reloads, select fewer columns.
	Reloads uint64

	// Reason says why the latest of these queries was not cached. It is empty after a hit, and
	// after a miss whose result was cached.
	Reason string

	// Hint says what would make the cache save more, with the SQL to run. It is usually empty.
	Hint string

	// Saved estimates the time for which the hits would have waited for the database.
	Saved time.Duration

	// Verified counts the hits that were compared with the database. Races have differed because of
	// a concurrent write, and Wrong ones without one.
	Verified, Races, Wrong uint64
}

// Statements returns the queries that this instance has seen lately, the most frequent first.
func (c *Cache) Statements() []Statement {
	var all []Statement
	for _, s := range c.statements.all() {
		all = append(all, s.describe())
	}
	uses := func(s Statement) uint64 { return s.Hits + s.Misses + s.Passed }
	slices.SortFunc(all, func(a, b Statement) int {
		return cmp.Or(cmp.Compare(uses(b), uses(a)), cmp.Compare(a.SQL, b.SQL))
	})
	return all
}

const (
	// maxStatementsBytes bounds the memory if a program makes endless distinct texts.
	maxStatementsBytes = 16 << 20
	bytesPerStatement  = 512
)

// statements has the queries that were used last. It is safe for concurrent use.
type statements struct {
	totals totals

	mu         sync.Mutex // guards following
	byTemplate *simplelru.LRU[string, *statement]
	bytes      int
}

func newStatements() *statements {
	all := &statements{}
	onEviction := func(template string, _ *statement) { all.bytes -= bytesPerStatement + len(template) }
	all.byTemplate, _ = simplelru.NewLRU(math.MaxInt, onEviction) // it fails only for a size below 1
	return all
}

// of returns the statement with a template.
func (all *statements) of(template string) *statement {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s, ok := all.byTemplate.Get(template); ok {
		return s
	}
	template = strings.Clone(template) // it may be a part of a far longer text
	s := newStatement(template, &all.totals)
	all.byTemplate.Add(template, s)
	all.bytes += bytesPerStatement + len(template)
	for all.bytes > maxStatementsBytes {
		all.byTemplate.RemoveOldest()
	}
	return s
}

func (all *statements) all() []*statement {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byTemplate.Values()
}

// Caching a statement pays while its hits save more time than its misses lose. Each statement has a
// credit of that difference. Without credit, only one key in sampledKeys is loaded, which is enough
// to notice if it would pay again.
const (
	// firstCredit lets some thousand misses fill the cache.
	firstCredit = time.Second
	maxCredit   = 2 * time.Second
	minCredit   = -20 * time.Millisecond

	// resumeCredit is what a statement gets once its sampled keys have paid its debt.
	resumeCredit = 100 * time.Millisecond

	// retryAfter is when it gets that anyway. It may have so few keys that none is sampled.
	retryAfter = time.Minute

	// maxOverhead is the most that one miss is charged, so that a stall does not count as a trend.
	maxOverhead = 10 * time.Millisecond

	sampledKeys = 8

	reasonUnprofitable = "the hit ratio is too low: misses cost more time than hits save"
)

// statement is a query, whatever its arguments and literals are.
type statement struct {
	template string
	totals   *totals

	uses        atomic.Uint64 // since the last verdict was forgotten
	verdict     atomic.Pointer[verdict]
	checkedAt   atomic.Uint64 // the local.Cache.Definitions at which it was last known to be accepted
	wasAccepted atomic.Bool   // at any time
	isAnalyzing atomic.Bool

	timing, splitting, widening budget

	mu       sync.Mutex // guards following
	counts   Statement
	credit   time.Duration
	spentAt  time.Time     // when the credit was used up
	duration time.Duration // of the query, as a moving average
	timed    int           // the runs in that average
}

func newStatement(template string, sums *totals) *statement {
	return &statement{template: template, totals: sums, counts: Statement{SQL: template}, credit: firstCredit}
}

func (s *statement) describe() Statement {
	s.mu.Lock()
	counts := s.counts
	s.mu.Unlock()
	counts.Hint = s.hint(counts)
	return counts
}

// admits reports whether a miss of a key is to be loaded into the cache. A key is in hex.
func (s *statement) admits(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.credit <= 0 && time.Since(s.spentAt) >= retryAfter {
		s.credit = resumeCredit
	}
	return s.credit > 0 || strings.IndexByte("0123456789abcdef", key[0])%sampledKeys == 0
}

func (s *statement) queryTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.duration
}

func (s *statement) noteQueryTime(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteQueryTimeLocked(took)
}

func (s *statement) noteQueryTimeLocked(took time.Duration) {
	const maxTimed = 8
	s.timed = min(s.timed+1, maxTimed)
	s.duration += (took - s.duration) / time.Duration(s.timed)
}

// typicalQueryTime applies until this instance has run a query: its hits may come from others.
const typicalQueryTime = 200 * time.Microsecond

// countHit counts a hit whose lookup has taken some time. A hit of a key that is not admitted says
// nothing of the future, because its misses are not counted. One that takes a query saves no time.
func (s *statement) countHit(isAdmitted, takesQuery bool, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	saved := cmp.Or(s.duration, typicalQueryTime)
	s.counts.Hits++
	s.totals.hits.Add(1)
	if !takesQuery {
		s.counts.Saved += saved
		s.totals.saved.Add(int64(saved))
	}
	s.counts.Reason = ""
	if isAdmitted {
		s.addCreditLocked(saved - min(took, saved/2)) // a poll is shared, and is less work than a query
	}
}

// countMiss counts a load. unkept says why its result was not cached, or is nil.
func (s *statement) countMiss(isReload bool, queryTook, overhead time.Duration, unkept error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Misses++
	if isReload {
		s.counts.Reloads++
	}
	why := reasonOf(unkept)
	s.counts.Reason = why.text
	s.totals.countMiss(why)
	s.noteQueryTimeLocked(queryTook)
	s.addCreditLocked(-min(overhead, maxOverhead))
}

// charge counts the time of a load that has failed before its query.
func (s *statement) charge(lost time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addCreditLocked(-lost)
}

func (s *statement) addCreditLocked(gain time.Duration) {
	if s.credit <= 0 && s.credit+gain > 0 {
		s.credit = resumeCredit
		return
	}
	next := min(max(s.credit+gain, minCredit), maxCredit)
	if s.credit > 0 && next <= 0 {
		next = minCredit
		s.spentAt = time.Now()
	}
	s.credit = next
}

func (s *statement) countPass(why reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Passed++
	s.counts.Reason = why.text
	s.totals.countPass(why)
}

// reason says why a query is not cached. The zero value means that it is.
type reason struct {
	kind reasonKind
	text string // for Statement.Reason
}

// reasonKind is what the metrics tell of a reason, whose text may name tables and errors.
type reasonKind uint8

const (
	unavailable reasonKind = iota
	refused                // by the analysis
	notAnalyzed
	wrongResult
	unprofitable
	tooLarge
	failed
	byArgument
	byTransaction
	byConnection
	byContext
	unconfirmedWrite

	numReasonKinds
)

// reasonLabels are values of a metric's label, so they must not change.
var reasonLabels = [numReasonKinds]string{
	unavailable:      "unavailable",
	refused:          "refused",
	notAnalyzed:      "not-analyzed",
	wrongResult:      "wrong-result",
	unprofitable:     "unprofitable",
	tooLarge:         "too-large",
	failed:           "failed",
	byArgument:       "argument",
	byTransaction:    "transaction",
	byConnection:     "connection",
	byContext:        "bypass",
	unconfirmedWrite: "unconfirmed-write",
}

// reasonOf returns the reason for an error of a lookup or a load. err may be nil.
func reasonOf(err error) reason {
	if untracked, ok := errors.AsType[*tracking.UntrackedError](err); ok {
		// The text was accepted, so an argument is the cause.
		return reason{byArgument, analysis.WithoutLoadAdvice(untracked.Reason)}
	}
	switch {
	case err == nil:
		return reason{}
	case errors.Is(err, errTooLarge):
		return reason{tooLarge, err.Error()}
	case errors.Is(err, errNearBoundary):
		return reason{byArgument, err.Error()}
	case errors.Is(err, errOldTransaction):
		return reason{byTransaction, err.Error()}
	case errors.Is(err, errFailed):
		return reason{failed, err.Error()}
	case errors.Is(err, tracking.ErrNotAnalyzed):
		return reason{notAnalyzed, err.Error()}
	case errors.Is(err, memo.ErrBehind), errors.Is(err, local.ErrBehind):
		return reason{unavailable, "the cache is unavailable: invalidations from the database are more than MaxLag behind"}
	case errors.Is(err, context.DeadlineExceeded):
		return reason{unavailable, "the cache lookup timed out"}
	}
	return reason{unavailable, "the cache is unavailable: " + err.Error()}
}
