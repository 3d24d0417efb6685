package sqlcache

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// maxTransactionAge is for how long the start of a transaction is derived from the server's present
// time. Its clock may have been set since.
const maxTransactionAge = 10 * time.Second

var (
	errNearBoundary   = errors.New("the time is too close to a value that the query compares it with")
	errOldTransaction = errors.New("the transaction has begun too long ago to know its now()")
)

// timed is the layout of a query that compares times with columns. Its key lacks these times, and
// its entry has a window for each: see analysis.Clock. A load outside the windows replaces it.
//
// An argument may also be a fixed time, such as the start of a page. So a result that does not
// depend on the server's time is kept under its whole key too.
type timed struct {
	q        *call
	wholeKey string            // empty if the result depends on the server's time
	times    []tracking.Window // what each clock may show; zero for an argument that is in the key
}

// timedLayout returns nil if the layout is of no use. Otherwise it replaces the call's key.
func (q *call) timedLayout() *timed {
	clocks, usesServerTime := q.verdict.query.Clocks, q.verdict.query.UsesServerTime()
	if len(clocks) == 0 || (!usesServerTime && !q.statement.timing.allows()) {
		return nil
	}
	l := &timed{q: q, times: make([]tracking.Window, len(clocks))}
	var omitted []int
	for i, clock := range clocks {
		if clock.Param == 0 || (clock.IsMixed && !q.traits.hasTypedQueries) || q.hasRetypedArgument() {
			continue
		}
		if at, ok := q.timeOf(q.values[clock.Param-1], clock.Type); ok {
			l.times[i] = windowOf(at, at)
			omitted = append(omitted, clock.Param)
		}
	}
	if !usesServerTime {
		if omitted == nil {
			return nil
		}
		l.wholeKey = q.key
	}
	q.key = q.keyWithout(timedKey, omitted...)
	return l
}

// hasRetypedArgument reports whether pgx may send an argument otherwise than its plain value. If it
// does not know the type of a parameter, it goes by that in Go.
func (q *call) hasRetypedArgument() bool {
	return !q.traits.hasTypedQueries && slices.ContainsFunc(q.args, func(arg driver.NamedValue) bool {
		switch arg.Value.(type) {
		case pgtype.TimestampValuer, pgtype.DateValuer, pgtype.Float4, float32, *float32:
			return true
		}
		return false
	})
}

// windowOf rounds outwards. pgx cuts off nanoseconds, and the server rounds those of lib/pq.
func windowOf(earliest, latest time.Time) tracking.Window {
	return tracking.Window{First: earliest.UnixMicro(), Last: latest.Add(time.Microsecond - 1).UnixMicro()}
}

// timeOf returns the value that the server makes of an argument, unless that is in doubt. For a
// type without a zone, it is in UTC.
func (q *call) timeOf(arg any, oid uint32) (at time.Time, ok bool) {
	switch arg := arg.(type) {
	case time.Time:
		_, offset := arg.Zone()
		keepsOffset := q.traits.hasTypedQueries && offset%60 == 0 // other drivers may convert to UTC
		at, ok = arg, oid == pgtype.TimestamptzOID || offset == 0 || keepsOffset
	case string:
		var hasZone bool
		at, hasZone, ok = parseTime(arg)
		ok = ok && (hasZone || oid != pgtype.TimestamptzOID || slices.Contains(utcNames, q.session.zone))
	}
	if _, offset := at.Zone(); oid != pgtype.TimestamptzOID {
		at = at.UTC().Add(time.Duration(offset) * time.Second)
	}
	if oid == pgtype.DateOID {
		at = at.Truncate(24 * time.Hour)
	}
	return at, ok && at.Year() >= 1980 && at.Year() < 9999 // before, zones had any offsets
}

var (
	utcNames = []string{"UTC", "Etc/UTC", "GMT"}

	// isoTime matches the texts that Go and the server read alike, whatever the DateStyle is.
	isoTime = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d:\d\d(?:\.\d{1,9})?)(Z|[+-](?:0\d|1[0-5]):[0-5]\d)?$`)
)

func parseTime(text string) (at time.Time, hasZone, ok bool) {
	parts := isoTime.FindStringSubmatch(text)
	if parts == nil {
		return at, false, false
	}
	at, err := time.Parse(time.RFC3339, parts[1]+"T"+parts[2]+cmp.Or(parts[3], "Z"))
	return at, parts[3] != "", err == nil
}

// readServerTime sets the time of now(), for a query that the server has got since some moment.
func (l *timed) readServerTime(ctx context.Context, since time.Time) error {
	q := l.q
	i := slices.IndexFunc(q.verdict.query.Clocks, func(c analysis.Clock) bool { return c.Param == 0 })
	if i < 0 {
		return nil
	}
	from, to := since, time.Now()
	if q.tx != idle {
		from, to = q.beginSentAt, q.begunAt
		if time.Since(from.Round(0)) > maxTransactionAge {
			return errOldTransaction
		}
	}
	earliest, latest, err := q.cache.results.ServerTime(ctx, from, to, q.pollPatience)
	l.times[i] = windowOf(earliest, latest)
	return err
}

func (l *timed) isWithin(windows []tracking.Window) bool {
	return slices.EqualFunc(windows, l.times, tracking.Window.Contains)
}

func (l *timed) get(ctx context.Context) (hit, error) {
	q := l.q
	if l.wholeKey != "" {
		if found, err := q.get(ctx, l.wholeKey); !errors.Is(err, local.ErrMissing) {
			return found, err
		}
	}
	found, err := q.get(ctx, q.key)
	if err == nil {
		err = l.readServerTime(ctx, time.Now())
	}
	if err != nil {
		return hit{}, err
	}
	if !l.isWithin(found.windows) {
		return hit{}, local.ErrMissing
	}
	q.statement.timing.earn(queryCost)
	return found, nil
}

func (l *timed) load(ctx context.Context) (driver.Rows, error) {
	q, results, began := l.q, l.q.cache.results, time.Now()
	if err := l.readServerTime(ctx, began); err != nil {
		return q.pass(ctx, reasonOf(err))
	}
	request := q.beginLoad()
	request.Times, request.Zone = make([]time.Time, len(l.times)), q.session.zone
	for i, w := range l.times {
		if w != (tracking.Window{}) {
			request.Times[i] = time.UnixMicro(w.First)
			q.statement.timing.spend(queryCost * len(q.verdict.query.Clocks[i].Boundaries))
		}
	}
	return q.load(ctx, request, func(rows *bufferedRows, tracked tracking.Tracked) error {
		err := l.checkWindows(ctx, tracked, began)
		if err == nil {
			bounded := *rows.result
			bounded.windows = tracked.Windows
			results.Drop(q.key)
			results.Keep(request.Load, q.key, &bounded)
		}
		if l.wholeKey == "" {
			return err
		}
		results.Keep(request.Load, l.wholeKey, rows.result)
		return nil
	})
}

// checkWindows returns nil if the query of a load has run within the windows that it has found.
func (l *timed) checkWindows(ctx context.Context, tracked tracking.Tracked, began time.Time) error {
	switch err := tracked.WindowsErr; {
	case errors.Is(err, context.DeadlineExceeded):
		l.q.statement.timing.spend(maxDebt / 4)
		return err
	case err != nil:
		return &tracking.UntrackedError{Reason: err.Error()}
	case l.q.session.hasStandardIntervals, l.q.hasRetypedArgument():
		return &tracking.UntrackedError{Reason: "with this IntervalStyle or query execution mode, the cache may read an interval differently"}
	}
	if err := l.readServerTime(ctx, began); err != nil {
		return err
	}
	if !l.isWithin(tracked.Windows) {
		return errNearBoundary
	}
	return nil
}
