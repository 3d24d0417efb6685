package sqlcache

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
)

// verify runs a query that has hit, and returns the database's rows.
func (q *call) verify(ctx context.Context, cached hit) (driver.Rows, error) {
	rows, err := q.read()
	if err != nil {
		return nil, err
	}
	if rows.hasFailed() {
		return rows, nil
	}
	isEqual := rows.rest == nil && slices.Equal(rows.sortedRows(), cached.sortedRows())
	isWrong := !isEqual && q.survivesPoll(ctx, cached)
	s := q.statement
	s.totals.countVerified(isEqual, isWrong)
	s.mu.Lock()
	s.counts.Verified++
	switch {
	case isWrong:
		s.counts.Wrong++
	case !isEqual:
		s.counts.Races++
	}
	s.mu.Unlock()
	if isEqual && q.verdict.query.List != nil { // the order of its rows must not depend on chance
		return &bufferedRows{result: cached.result}, nil
	}
	if isWrong {
		q.cache.wrongResultAt.Store(new(time.Now()))
		s.verdict.Store(&verdict{kind: wrongResult, reason: "caching is disabled for this query: a cached result differed from the database", effect: analysis.Anything, isFinal: true})
		q.cache.log.Error().Str("sql", s.template).
			Msg("verification failed: a cached result differs from the database without a concurrent write; this member no longer caches the query")
	}
	return rows, nil
}

// survivesPoll reports whether a result is still served after a poll. If a write or the clock had
// caused a difference, it would not be.
func (q *call) survivesPoll(ctx context.Context, cached hit) bool {
	ctx, cancel := context.WithTimeout(ctx, q.cache.cfg.WriteTimeout)
	defer cancel()
	if q.cache.results.Await(ctx, local.Compare) != nil {
		return false
	}
	again, err := q.layout.get(ctx)
	return err == nil && slices.Equal(again.entries, cached.entries)
}

// sortedRows returns a text for each row, and then the names of the columns. The order of rows
// does not count, because it is often undefined.
func (r *result) sortedRows() []string {
	texts := make([]string, 0, 1+r.rows)
	for row := range r.rows {
		var text []byte
		for _, v := range r.values[row*len(r.columns):][:len(r.columns)] {
			var ok bool
			text, ok = appendValue(text, v)
			if !ok {
				text = fmt.Append(text, v)
			}
		}
		texts = append(texts, string(text))
	}
	slices.Sort(texts)
	for _, c := range r.columns {
		texts = append(texts, c.name)
	}
	return texts
}
