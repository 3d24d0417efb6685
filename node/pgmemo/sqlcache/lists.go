package sqlcache

import (
	"cmp"
	"context"
	"database/sql/driver"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Lists rarely repeat, but their values do. Both layouts in this file are for an analysis.List, and
// return the rows by ascending value, on a hit and on a miss. The rows of one value keep the
// database's order.

const (
	maxListValues = 1000

	// maxWideRows is the most rows of a query without its list that are filtered.
	maxWideRows = 200
)

// listValue is an integer, a text, or a UUID in its usual form.
type listValue struct {
	number int64
	text   string
}

func (v listValue) compare(other listValue) int {
	return cmp.Or(cmp.Compare(v.number, other.number), cmp.Compare(v.text, other.text))
}

var (
	maxIntegers = map[uint32]int64{pgtype.Int2OID: math.MaxInt16, pgtype.Int4OID: math.MaxInt32, pgtype.Int8OID: math.MaxInt64}
	uuidText    = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

	// arrayText matches what lib/pq makes of a slice, if no element needs an escape.
	arrayText = regexp.MustCompile(`^\{(-?\d+|"[^"\\,]*")(,(-?\d+|"[^"\\,]*"))*\}$`)
)

// listValueOf fails unless the server is certain to accept a value for a type. A hit must not hide
// the error.
func listValueOf(v any, oid uint32) (_ listValue, ok bool) {
	text, isText := v.(string)
	switch oid {
	case pgtype.TextOID, pgtype.VarcharOID:
		return listValue{text: text}, isText && utf8.ValidString(text) && !strings.Contains(text, "\x00")
	case pgtype.UUIDOID:
		return listValue{text: strings.ToLower(text)}, uuidText.MatchString(text)
	}
	number, ok := v.(int64)
	if isText {
		var err error
		number, err = strconv.ParseInt(text, 10, 64)
		ok = err == nil
	}
	most, isInteger := maxIntegers[oid]
	return listValue{number: number}, ok && isInteger && number <= most && number >= -most
}

// list is an analysis.List with its argument.
type list struct {
	*analysis.List
	values []listValue // ascending and distinct, and without nulls, which match no row
}

func listOf(described *analysis.List, arg any) (l list, ok bool) {
	elements, _ := arg.([]any)
	if text, isText := arg.(string); isText && arrayText.MatchString(text) {
		for element := range strings.SplitSeq(text[1:len(text)-1], ",") {
			elements = append(elements, strings.Trim(element, `"`))
		}
	}
	if len(elements) > maxListValues {
		return l, false
	}
	for _, element := range elements {
		if element == nil {
			continue
		}
		v, ok := listValueOf(element, described.Type)
		if !ok {
			return l, false
		}
		l.values = append(l.values, v)
	}
	slices.SortFunc(l.values, listValue.compare)
	l.List, l.values = described, slices.Compact(l.values)
	return l, len(l.values) > 0
}

// divide returns the rows of each value, and leaves out the others.
func (l list) divide(r *result) (parts []*result, ok bool) {
	if l.Output >= len(r.columns) { // DDL has overtaken the load
		return nil, false
	}
	for range l.values {
		parts = append(parts, r.withoutRows())
	}
	for row := range slices.Chunk(r.values, len(r.columns)) {
		cell := row[l.Output]
		if text, isBytes := cell.([]byte); isBytes { // as a UUID is with lib/pq
			cell = string(text)
		}
		v, ok := listValueOf(cell, l.Type)
		if !ok {
			return nil, false
		}
		if i, isListed := slices.BinarySearchFunc(l.values, v, listValue.compare); isListed {
			parts[i].addRow(row)
		}
	}
	return parts, true
}

// concatenated is only for serving, because it has no size.
func concatenated(parts []*result) *result {
	all := &result{columns: parts[0].columns}
	for _, part := range parts {
		all.rows += part.rows
	}
	all.values = make([]driver.Value, 0, all.rows*len(all.columns))
	for _, part := range parts {
		all.values = append(all.values, part.values...)
	}
	return all
}

// split is the layout with an entry for each value of a list. A hit needs all of them. A miss runs
// the whole query, so no result has rows of two snapshots.
type split struct {
	q    *call
	list list
	keys []string // of the values; nil before get
}

// splitLayout returns nil if the call has no such list.
func (q *call) splitLayout() *split {
	described := q.verdict.query.List
	if described == nil {
		return nil
	}
	l, ok := listOf(described, q.values[described.Param-1])
	if !ok {
		return nil
	}
	return &split{q: q, list: l}
}

func (l *split) setKeys() {
	if l.keys != nil {
		return
	}
	prefix := l.q.keyWithout(partKey, l.list.Param)
	for _, v := range l.list.values {
		var buffer [128]byte
		b := appendNumber(append(buffer[:0], prefix...), uint64(v.number))
		l.keys = append(l.keys, digestOf(append(b, v.text...)))
	}
}

func (l *split) get(ctx context.Context) (hit, error) {
	l.setKeys()
	found, err := l.q.get(ctx, l.keys...)
	if err != nil {
		return found, err
	}
	parts := make([]*result, len(found.entries))
	for i, entry := range found.entries {
		parts[i] = entry.(*result)
	}
	found.result = concatenated(parts)
	l.q.statement.splitting.earn(queryCost + len(parts))
	return found, nil
}

func (l *split) load(ctx context.Context) (driver.Rows, error) {
	q := l.q
	request := q.beginLoad()
	return q.load(ctx, request, func(rows *bufferedRows, _ tracking.Tracked) error {
		parts, ok := l.list.divide(rows.result)
		if ok {
			if ordered := concatenated(parts); ordered.rows == rows.rows {
				rows.result = ordered
				return l.keep(ctx, request, parts)
			}
		}
		q.statement.splitting.suspend() // the driver has another form for the values
		return nil
	})
}

// keep gives each new part the tags of its own value. That takes no query, as there is no join.
func (l *split) keep(ctx context.Context, request tracking.Query, parts []*result) error {
	l.setKeys()
	c := l.q.cache
	request.Args, request.IsPart, request.IsReload = slices.Clone(request.Args), true, false
	for i, v := range l.list.values {
		if c.results.Has(l.keys[i]) {
			continue
		}
		element := any(v.text)
		if _, isInteger := maxIntegers[l.list.Type]; isInteger {
			element = v.number
		}
		request.Load, request.Args[l.list.Param-1] = request.Load.Fork(), []any{element}
		if _, err := c.tracker.Track(ctx, request); err != nil {
			return err
		}
		c.results.Keep(request.Load, l.keys[i], parts[i])
		l.q.statement.splitting.spend(1)
	}
	return nil
}

// widened is the layout that filters the result of the query without its list, such as all
// favorites of a user. If that has too many rows, the narrow layout is used.
type widened struct {
	q, wide   *call
	list      list
	narrow    layout
	isTooWide bool
}

// wideQuery is a query without its list. It is in no statistics.
type wideQuery struct {
	sql       string
	text      sqltext.Text
	statement *statement
}

// wideQueryOf returns nil if a statement has none.
func wideQueryOf(template string, described *analysis.List) *wideQuery {
	if described == nil || !described.CanWiden {
		return nil
	}
	sql, ok := sqltext.WithoutList(template, described.Param)
	if !ok {
		return nil
	}
	w := &wideQuery{sql: fmt.Sprint(sql, " LIMIT ", maxWideRows+1)}
	w.text = sqltext.Parse(w.sql)
	w.statement = newStatement(w.text.Template, new(totals))
	return w
}

// widenedLayout returns nil if the call cannot be widened at present.
func (q *call) widenedLayout(ctx context.Context, l list, narrow layout) *widened {
	w := q.verdict.wide
	isEncodable := q.traits.hasTypedQueries || q.text.IsAdded(l.Param) // else a hit could hide an error
	if w == nil || !isEncodable || q.text.Hints != "" || q.traits.mayUseGenericPlan || !q.statement.widening.allows() {
		return nil
	}
	wide := &call{conn: q.conn, sql: w.sql, text: w.text, statement: w.statement, definitions: q.definitions}
	for i, value := range q.values {
		if i+1 == l.Param {
			continue
		}
		oid := q.verdict.query.Params[i]
		_, isBool := value.(bool)
		if _, ok := listValueOf(value, oid); !ok && (!isBool || oid != pgtype.BoolOID) {
			return nil
		}
		wide.args = append(wide.args, driver.NamedValue{Ordinal: len(wide.args) + 1, Value: value})
	}
	wide.run = func() (driver.Rows, error) { return q.base.QueryContext(ctx, wide.sql, wide.args) }
	wide.verdict = q.cache.verdictOf(ctx, w.statement, q.definitions, false)
	if !wide.verdict.isAccepted() || wide.setKey() != nil {
		return nil
	}
	wide.args = slices.Concat(q.traits.customPlan, wide.args)
	return &widened{q: q, wide: wide, list: l, narrow: narrow}
}

// filter fails if a result of the wide query may lack rows.
func (l *widened) filter(r *result) (_ *result, ok bool) {
	if r.rows > maxWideRows {
		return nil, false
	}
	parts, ok := l.list.divide(r)
	if !ok {
		return nil, false
	}
	return concatenated(parts), true
}

func (l *widened) get(ctx context.Context) (hit, error) {
	found, err := l.q.get(ctx, l.wide.key)
	if err != nil {
		return found, err
	}
	filtered, ok := l.filter(found.result)
	if !ok {
		l.isTooWide = true
		return l.narrow.get(ctx)
	}
	l.q.statement.widening.earn(queryCost)
	return hit{filtered, found.entries}, nil
}

func (l *widened) load(ctx context.Context) (driver.Rows, error) {
	if l.isTooWide {
		return l.narrow.load(ctx)
	}
	var (
		rows    driver.Rows
		loadErr error
	)
	added := tracking.Statement{SQL: l.wide.text.Template, Args: l.wide.values}
	own := tracking.Statement{SQL: l.q.text.Template, Args: l.q.values}
	soon, cancel := l.q.limitLookups(ctx)
	defer cancel()
	err := l.q.cache.tracker.RunIfCheap(soon, added, own, func() { rows, loadErr = l.loadWide(ctx) })
	if err != nil {
		l.q.statement.widening.suspend()
	}
	if rows != nil || loadErr != nil {
		return rows, loadErr
	}
	return l.narrow.load(ctx)
}

// loadWide returns no rows if the wide query has too many.
func (l *widened) loadWide(ctx context.Context) (driver.Rows, error) {
	s, began := l.q.statement, time.Now()
	loaded, err := whole{l.wide}.load(ctx)
	if err != nil {
		return nil, err
	}
	if rows, ok := loaded.(*bufferedRows); ok && rows.rest == nil && !rows.hasFailed() {
		if filtered, ok := l.filter(rows.result); ok {
			s.widening.spend(rows.rows - filtered.rows)
			// The program's own query is not timed, and may be far faster.
			s.countMiss(l.q.isReload, min(time.Since(began), maxOverhead), 0, nil)
			return &bufferedRows{result: filtered}, nil
		}
	}
	s.widening.spend(queryCost + maxWideRows)
	return nil, loaded.Close()
}
