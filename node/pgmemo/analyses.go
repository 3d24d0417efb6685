package pgmemo

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

const (
	// maxAnalysesBytes bounds the memory if a program puts values into the text of its queries. It
	// has room for about 30,000 ordinary ones.
	maxAnalysesBytes = 64 << 20

	// These estimate the memory of an analysis, besides its texts.
	bytesPerQuery = 1024
	bytesPerRead  = 256
	bytesPerName  = 32
	bytesPerValue = 64

	// reparseAfter is when a refused query is parsed again, because its names may mean other objects.
	reparseAfter = 10 * time.Second
)

// analyses has the analyses of the queries that this member's loads have run. It is safe for
// concurrent use.
type analyses struct {
	log   zerolog.Logger
	names tagNames
	count atomic.Uint64 // see Stats.Analyses

	onUntracked func() // is called if an analysis finds a table whose writes could be missed
	onTagged    func() // is called after an analysis for values with cluster tags

	mu        sync.Mutex // guards following
	known     *simplelru.LRU[analysisKey, *knownQuery]
	bytes     int             // of known
	untracked map[uint32]bool // the tables that were logged as untracked, by OID
}

// caller says where a query comes from, which decides what the log says of it.
type caller int

const (
	byLoader caller = iota
	byDriver        // package sqlcache, in a Load or for a result of its own
)

// analysisKey has the Settings of an analysis.Session.
type analysisKey struct {
	settings, sql string
	isLocal       bool // the stamps of its verdicts are those of a localLoad
}

func keyOfAnalysis(ctx context.Context, sql string, valid validity) analysisKey {
	return analysisKey{settings: valid.session.Settings, sql: sql, isLocal: localLoadOf(ctx) != nil}
}

// knownQuery is a query that a load has run.
type knownQuery struct {
	key   analysisKey
	hash  uint64        // of key
	turn  chan struct{} // is held during an analysis, so that concurrent loads share it
	last  atomic.Pointer[verdict]
	bytes int // guarded by analyses.mu

	runs, coarseRuns, eachRuns atomic.Uint64
	reloads                    reloadCounts
}

// verdict is the result of an analysis.
type verdict struct {
	validity validity
	at       time.Time
	query    *analysis.Query
	stamp    string            // that the tag of the query's ID had before it was recorded
	refusal  *analysis.Refusal // in place of query
}

// validity says for which loads a verdict holds. The tag of all values must keep the stamp that was
// read before it, and so must the tag of its ID, which DDL invalidates. Only the server on which it
// was made has recorded its objects.
type validity struct {
	stamp   string
	session analysis.Session
}

func newAnalyses(log zerolog.Logger, names tagNames) *analyses {
	a := &analyses{log: log, names: names, untracked: make(map[uint32]bool)}
	onEviction := func(_ analysisKey, k *knownQuery) { a.bytes -= k.bytes }
	a.known, _ = simplelru.NewLRU(math.MaxInt, onEviction) // it fails only for a size below 1
	return a
}

// lookup returns the analysis of a query for the Load of ctx. If there is no valid one, it fails
// with errUnknownSession.
func (a *analyses) lookup(ctx context.Context, sql string, valid validity) (*knownQuery, *verdict, error) {
	a.mu.Lock()
	k, ok := a.known.Get(keyOfAnalysis(ctx, sql, valid))
	a.mu.Unlock()
	if !ok {
		return nil, nil, errUnknownSession
	}
	v, err := a.validVerdict(ctx, k, valid)
	if v == nil && err == nil {
		err = errUnknownSession
	}
	return k, v, err
}

// validVerdict returns the last analysis of a query, or nil if that does not hold for the Load of
// ctx. The Load depends on its tag.
func (a *analyses) validVerdict(ctx context.Context, k *knownQuery, valid validity) (*verdict, error) {
	v := k.last.Load()
	if v == nil || v.query == nil || v.validity != valid {
		return nil, nil
	}
	stamp, err := stampOf(ctx, a.names.analysis(v.query.ID))
	if err != nil || stamp != v.stamp {
		return nil, err
	}
	return v, nil
}

// analyze is like lookup, but makes the analysis on a connection unless there is a valid one. If
// the query is refused, the error is an *analysis.Refusal.
func (a *analyses) analyze(ctx context.Context, conn *pgx.Conn, sql string, valid validity, by caller) (*knownQuery, *verdict, error) {
	k := a.entry(keyOfAnalysis(ctx, sql, valid))
	if v, err := a.validVerdict(ctx, k, valid); v != nil || err != nil {
		return k, v, err
	}
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	if v, err := a.validVerdict(ctx, k, valid); v != nil || err != nil {
		return k, v, err
	}
	last := k.last.Load()
	isRecentRefusal := last != nil && last.refusal != nil && last.validity == valid && time.Since(last.at) < reparseAfter
	if isRecentRefusal && last.refusal.Holds(ctx, conn) {
		return nil, nil, last.refusal
	}

	a.count.Add(1)
	var stamp string
	next, err := newVerdict(ctx, conn, analysis.Request{
		SQL: sql, Settings: valid.session.Settings, IsTagged: !k.key.isLocal, GivesUp: by == byDriver,
		AllowsServerTime: k.key.isLocal,
		BeforeRecord: func(id string) (err error) {
			stamp, err = stampOf(ctx, a.names.analysis(id))
			return err
		},
	})
	if errors.Is(err, analysis.ErrSessionChanged) {
		return nil, nil, errUnknownSession
	}
	if err != nil {
		return nil, nil, err
	}
	next.validity, next.stamp = valid, stamp
	a.store(k, next)
	if last == nil || (last.query == nil) != (next.query == nil) {
		a.report(next, by)
	}
	if next.refusal != nil {
		return nil, nil, next.refusal
	}
	a.reportUntracked(next.query)
	if !k.key.isLocal {
		a.onTagged()
	}
	return k, next, nil
}

// newVerdict returns a verdict without a validity.
func newVerdict(ctx context.Context, conn *pgx.Conn, r analysis.Request) (*verdict, error) {
	q, err := analysis.Analyze(ctx, conn, r)
	if refusal, ok := errors.AsType[*analysis.Refusal](err); ok {
		return &verdict{at: time.Now(), refusal: refusal}, nil
	}
	if err != nil {
		return nil, err
	}
	return &verdict{at: time.Now(), query: q}, nil
}

func (a *analyses) entry(key analysisKey) *knownQuery {
	a.mu.Lock()
	defer a.mu.Unlock()
	k, ok := a.known.Get(key)
	if !ok {
		k = &knownQuery{key: key, hash: xxhash.Sum64String(key.settings + key.sql), turn: make(chan struct{}, 1)}
		a.known.Add(key, k)
		a.resizeLocked(k, 0)
	}
	return k
}

func (a *analyses) store(k *knownQuery, v *verdict) {
	k.last.Store(v)
	a.mu.Lock()
	defer a.mu.Unlock()
	if present, _ := a.known.Peek(k.key); present == k {
		a.resizeLocked(k, v.bytes())
	}
}

// resizeLocked accounts for the verdict of a query, and evicts others if necessary.
func (a *analyses) resizeLocked(k *knownQuery, verdictBytes int) {
	a.bytes -= k.bytes
	k.bytes = bytesPerQuery + len(k.key.settings) + len(k.key.sql) + verdictBytes
	a.bytes += k.bytes
	for a.bytes > maxAnalysesBytes {
		a.known.RemoveOldest()
	}
}

func (v *verdict) bytes() (sum int) {
	if v.refusal != nil {
		return v.refusal.Bytes()
	}
	for _, read := range v.query.Reads {
		sum += bytesPerRead + bytesPerName*len(read.Uses)
		for _, key := range read.Keys {
			for _, column := range key.Columns {
				sum += bytesPerValue * len(column.Values)
			}
		}
	}
	for _, lookup := range v.query.Lookups {
		sum += 2*bytesPerRead + len(lookup.SQL)
	}
	for _, clock := range v.query.Clocks {
		for _, boundary := range clock.Boundaries {
			sum += bytesPerRead + len(boundary.SQL)
		}
	}
	return sum
}

func (a *analyses) all() []*knownQuery {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.known.Values()
}

// report logs what the user can improve. It leaves the SQL to DB.Queries, because literals in it
// may be secret.
func (a *analyses) report(v *verdict, by caller) {
	if v.refusal != nil {
		level := zerolog.WarnLevel
		if v.refusal.ReadsNoUserTable { // an ORM sends such queries through sqlcache at each start
			level = zerolog.DebugLevel
		}
		reason := v.refusal.Reason
		if by == byDriver {
			reason = analysis.WithoutLoadAdvice(reason)
		}
		a.log.WithLevel(level).Str("reason", reason).Msg("cannot cache a query: changes to its result cannot be detected")
		return
	}
	level := zerolog.InfoLevel
	if by == byDriver { // it gets all queries of a program, and many of these filter by other columns
		level = zerolog.DebugLevel
	}
	for _, d := range dependenciesOf(v.query) {
		if d.Hint != "" {
			a.log.WithLevel(level).Str("table", d.Table).Str("hint", d.Hint).Msg("query filters by an unwatched column, so a write to any row of the table can invalidate it")
		}
	}
}

// reportUntracked warns once of each table that is not tracked, however many queries read it.
func (a *analyses) reportUntracked(q *analysis.Query) {
	if whyUncached(q) != "" {
		a.onUntracked()
	}
	for _, read := range q.Reads {
		if !a.setUntracked(read.Root, read.Untracked != "") {
			continue
		}
		if read.Untracked == "" {
			a.log.Info().Str("table", read.Table).Msg("table is tracked again; caching of its queries resumed")
		} else {
			a.log.Warn().Str("table", read.Table).Str("reason", read.Untracked).Msg("cannot track writes to a watched table; its queries run uncached")
		}
	}
}

func (a *analyses) setUntracked(table uint32, isUntracked bool) (hasChanged bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	hasChanged = a.untracked[table] != isUntracked
	if isUntracked {
		a.untracked[table] = true
	} else {
		delete(a.untracked, table)
	}
	return hasChanged
}
