package pgmemo

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// trackerHolder is embedded in DB under an unexported name.
type trackerHolder = tracking.Holder //nolint:unused // read through tracking.Of

// tracker is the part of a DB that package sqlcache is built on.
type tracker struct{ db *DB }

func (t tracker) Start(ctx context.Context, cfg local.Config, hasLoads bool) (_ *local.Cache, err error) {
	t.db.instance, err = startInstance(ctx, t.db, cfg, hasLoads)
	if err != nil {
		return nil, err
	}
	return t.db.instance.results, nil
}

func (t tracker) Leases() *leases.List { return t.db.follower.poller.leases }

func (t tracker) SetResting(isResting bool) { t.db.instance.setResting(isResting) }

func (t tracker) Failures() uint64 { return t.db.follower.poller.failures.Load() }

func (t tracker) Confirm(ctx context.Context, w tracking.Write) error {
	return t.db.instance.confirm(ctx, w)
}

func (t tracker) CheckSession(s analysis.Session) error {
	switch known := t.db.lastSession.Load(); {
	case s.Database != t.db.database:
		return tracking.ErrOtherDatabase
	case s.IsStandby:
		return tracking.ErrStandby
	case s.Server != t.db.instance.polled.Load().server:
		t.db.instance.results.Refresh() // the server may have restarted
		return tracking.ErrOtherServer
	case s.Settings != known.Settings:
		return tracking.ErrOtherSettings
	}
	return nil
}

func (t tracker) RenewSettings(ctx context.Context) error {
	db := t.db
	conn, err := pgx.ConnectConfig(ctx, db.pool.Config().ConnConfig)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	before := db.lastSession.Load()
	session, err := db.askSession(ctx, conn)
	if err == nil && session.Settings != before.Settings {
		db.pool.Reset()
	}
	return err
}

// localLoad collects the tags of a result that sqlcache stores, as package memo does for a value.
type localLoad struct {
	*local.Load
	names tagNames
}

type localLoadKey struct{}

// with returns a context that carries load, or ctx itself if load is nil.
func (t tracker) with(ctx context.Context, load *local.Load) context.Context {
	if load == nil {
		return ctx
	}
	return context.WithValue(ctx, localLoadKey{}, &localLoad{load, t.db.names})
}

func localLoadOf(ctx context.Context) *localLoad {
	l, _ := ctx.Value(localLoadKey{}).(*localLoad)
	return l
}

// depend records that the result depends on tags. It strips the Config.Name prefix, so that the
// tags match those in messages from instances with a different name.
func (l *localLoad) depend(tags []string) {
	for _, tag := range tags {
		l.Depend(strings.TrimPrefix(tag, l.names.prefix))
	}
}

// stampOf returns a tag's stamp, and makes the localLoad or memo load in ctx depend on the tag.
func stampOf(ctx context.Context, tag string) (string, error) {
	l := localLoadOf(ctx)
	if l == nil {
		return memohook.Stamp(ctx, tag)
	}
	stamp := l.Stamp(strings.TrimPrefix(tag, l.names.prefix))
	return string(binary.BigEndian.AppendUint32(nil, uint32(stamp))), nil
}

func allowsOptionalTags(ctx context.Context) bool {
	return localLoadOf(ctx) != nil || memohook.AllowOptionalTags(ctx)
}

func (t tracker) Analysis(ctx context.Context, load *local.Load, sql string) *analysis.Query {
	ctx = t.with(ctx, load)
	stamp, err := stampOf(ctx, t.db.names.all())
	if err != nil {
		return nil
	}
	_, v, err := t.db.analyses.lookup(ctx, sql, validity{stamp, *t.db.lastSession.Load()})
	if err != nil || whyUncached(v.query) != "" {
		return nil
	}
	return v.query
}

func (t tracker) Analyze(ctx context.Context, load *local.Load, sql string) (*analysis.Query, error) {
	db, ctx := t.db, t.with(ctx, load)
	stamp, err := stampOf(ctx, db.names.all())
	if err != nil {
		return nil, err
	}
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	session, err := db.askSession(ctx, conn.Conn())
	if err != nil {
		return nil, err
	}
	_, v, err := db.analyses.analyze(ctx, conn.Conn(), sql, validity{stamp, session}, byDriver)
	if err != nil {
		return nil, err
	}
	if whyUncached(v.query) != "" {
		return nil, &analysis.Refusal{Reason: whyUncached(v.query)}
	}
	return v.query, nil
}

func (t tracker) Survey(ctx context.Context, trustedNames []string) (analysis.Survey, error) {
	conn, err := t.db.pool.Acquire(ctx)
	if err != nil {
		return analysis.Survey{}, err
	}
	defer conn.Release()
	return analysis.TakeSurvey(ctx, conn.Conn(), trustedNames)
}

func (t tracker) RunIfCheap(ctx context.Context, added, own tracking.Statement, run func()) error {
	q := addedQuery{added: added, own: own, selectValue: t.selectValue}
	account, err := t.db.costs.admit(ctx, q)
	if err != nil {
		return err
	}
	began := time.Now()
	run()
	account.settle(ctx, q, began, nil)
	return nil
}

func (t tracker) selectValue(ctx context.Context, sql string, args []any) (value []byte, err error) {
	err = t.db.pool.QueryRow(ctx, sql, args...).Scan(&value)
	return value, err
}

func (t tracker) Track(ctx context.Context, q tracking.Query) (tracked tracking.Tracked, _ error) {
	db, ctx := t.db, t.with(ctx, q.Load)
	stamp, err := stampOf(ctx, db.names.all())
	if err == nil && q.Load == nil {
		err = db.follower.check()
	}
	if err != nil {
		return tracked, err
	}
	r := route{validity: validity{stamp, q.Session}, sender: db.pool}
	known, v, err := db.analyses.lookup(ctx, q.SQL, r.validity)
	if errors.Is(err, errUnknownSession) || (err == nil && whyUncached(v.query) != "") {
		return tracked, tracking.ErrNotAnalyzed
	}
	if err != nil {
		return tracked, err
	}
	if q.Load != nil && v.query != q.Analysis {
		return tracked, tracking.ErrNotAnalyzed
	}
	r.analysisStamp = v.stamp
	args, err := withoutAmbiguous(v.query, q.Args)
	if err != nil {
		return tracked, err
	}
	b, err := db.bind(ctx, r, q.SQL, v.query, args)
	if err != nil {
		return tracked, err
	}
	if !q.IsPart {
		known.count(b)
	}
	if q.IsReload {
		known.reloads.all.Add(1)
	}
	if err := b.tags.depend(ctx); err != nil {
		return tracked, err
	}
	if q.Load == nil && !db.follower.admitLoad(q.Session.Server) {
		return tracked, tracking.ErrOtherServer
	}
	tracked.Comment = r.commented("")
	if q.Times != nil {
		tracked.Windows, tracked.WindowsErr = b.windows(ctx, q.Times, q.Zone)
	}
	return tracked, nil
}

// ambiguous is a placeholder for an argument whose encoding depends on the driver. It cannot be
// encoded, so it yields no row tags, and the query depends on the whole table.
type ambiguous func()

// withoutAmbiguous returns args with a placeholder for each argument that the program's driver may
// encode differently than DB.pool. It fails if an argument may mean the current time.
func withoutAmbiguous(q *analysis.Query, args []any) ([]any, error) {
	args = slices.Clone(args)
	for i, oid := range q.Params[:min(len(args), len(q.Params))] {
		elements, isArray := args[i].([]any)
		if !isArray {
			elements = args[i : i+1]
		}
		mayBeTime := analysis.IsTime(oid) || analysis.IsUserDefined(oid) // such as a domain
		if mayBeTime && slices.ContainsFunc(elements, hasClockWord) {
			return nil, untracked("an argument such as 'now' or 'today' may depend on the current time")
		}
		if slices.ContainsFunc(elements, func(v any) bool { return !hasOneMeaning(oid, v) }) {
			args[i] = ambiguous(func() {})
		}
	}
	return args, nil
}

func hasClockWord(v any) bool {
	switch v := v.(type) {
	case string:
		return clockWord.MatchString(v)
	case []byte:
		return clockWord.Match(v)
	}
	return false
}

// hasOneMeaning reports whether lib/pq and all modes of pgx send the same value for v, an argument
// or array element for a parameter of type oid. If pgx does not know the parameter's type, it sends
// a []byte in hex, true as "t", and a time in UTC.
func hasOneMeaning(oid uint32, v any) bool {
	isOf := func(oids ...uint32) bool { return slices.Contains(oids, oid) }
	switch v := v.(type) {
	case nil, int64, string:
		return true
	case bool:
		return isOf(pgtype.BoolOID, pgtype.BoolArrayOID)
	case float64:
		return isOf(pgtype.Float4OID, pgtype.Float8OID, pgtype.NumericOID)
	case []byte:
		return isOf(pgtype.ByteaOID, pgtype.ByteaArrayOID, pgtype.JSONOID, pgtype.JSONBOID)
	case time.Duration:
		return isOf(pgtype.IntervalOID)
	case time.Time:
		isKey := isOf(pgtype.DateOID, pgtype.DateArrayOID)
		return analysis.IsTime(oid) && (!isKey || v.Day() == v.UTC().Day())
	}
	return false
}
