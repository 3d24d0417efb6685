package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Tracker returns the part of a DB that package sqlcache is built on. Its type is internal, and may
// change with any release.
func (db *DB) Tracker() tracking.Tracker { return tracker{db} }

// tracker implements tracking.Tracker.
type tracker struct{ db *DB }

func (t tracker) CheckSession(s analysis.Session) error {
	switch known := t.db.lastSession.Load(); {
	case s.Database != t.db.database:
		return errors.New("the connection leads to another database")
	case s.IsStandby:
		return errors.New("the connection leads to a standby")
	case s.Server != t.db.follower.poller.server.current():
		return errors.New("the connection leads to a server that is not polled")
	case s.Settings != known.Settings:
		return errors.New("the connection has another role, search_path or encoding than the cache's own")
	}
	return nil
}

func (t tracker) Analyze(ctx context.Context, sql string) error {
	db := t.db
	stamp, err := memo.Stamp(ctx, db.names.all())
	if err != nil {
		return err
	}
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	session, err := db.askSession(ctx, conn.Conn())
	if err != nil {
		return err
	}
	_, v, err := db.analyses.analyze(ctx, conn.Conn(), sql, validity{stamp, session})
	if err == nil && whyUncached(v.query) != "" {
		return &analysis.Refusal{Reason: whyUncached(v.query)}
	}
	return err
}

func (t tracker) Track(ctx context.Context, s analysis.Session, sql string, args []any) error {
	db := t.db
	stamp, err := memo.Stamp(ctx, db.names.all())
	if err != nil {
		return err
	}
	if err := db.follower.check(); err != nil {
		return err
	}
	r := route{validity: validity{stamp, s}, sender: db.pool}
	known, v, err := db.analyses.lookup(ctx, sql, r.validity)
	if errors.Is(err, errUnknownSession) || (err == nil && whyUncached(v.query) != "") {
		return tracking.ErrNotAnalyzed
	}
	if err != nil {
		return err
	}
	r.analysisStamp = v.stamp
	b, err := db.bind(ctx, r, sql, v.query, withoutAmbiguous(v.query, args))
	if err != nil {
		return err
	}
	known.count(b)
	if err := b.tags.depend(ctx); err != nil {
		return err
	}
	if !db.follower.admitLoad(s.Server) {
		return errors.New("the connection leads to a server that is not polled")
	}
	return nil
}

// ambiguous replaces an argument whose text depends on the driver. It cannot be encoded, so it
// gives no row tags, and the query depends on the whole table.
type ambiguous func()

// withoutAmbiguous replaces the arguments that lib/pq may send differently than pgx.
func withoutAmbiguous(q *analysis.Query, args []any) []any {
	args = slices.Clone(args)
	for i := range min(len(args), len(q.Params)) {
		switch args[i].(type) {
		case time.Time:
			if !analysis.IsTime(q.Params[i]) {
				args[i] = ambiguous(func() {})
			}
		case float32, float64:
			args[i] = ambiguous(func() {})
		}
	}
	return args
}

func (t tracker) Confirm(ctx context.Context, s analysis.Session, effect analysis.Effect) error {
	if s.IsStandby || s.Database != t.db.database {
		return nil // it has changed nothing that is cached
	}
	f := t.db.follower
	if effect < analysis.Anything {
		polled, err := f.await(ctx, quickPoll)
		if err != nil || polled.Server == s.Server {
			return err
		}
		f.poller.conn.suspect()
	}
	polled, err := f.await(ctx, syncPoll)
	if err == nil && polled.Server != s.Server {
		f.poller.conn.suspect()
		return fmt.Errorf("%w: the cache's own connections lead to another one", tracking.ErrOtherServer)
	}
	return err
}
