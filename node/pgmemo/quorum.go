package pgmemo

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// A member without a quorum serves no value of package memo, and can invalidate none. So it does
// not poll: its invalidations would pile up, and become a purge. Its cursor stays where it is. With
// a quorum again, it continues from there, or from the shared cursor if other members have followed
// meanwhile. Package sqlcache serves hits without a quorum, so a Sync still covers those.

// errNoQuorum is about this member. If only the owner of a tag lacks a quorum, polls are retried.
var errNoQuorum error = &node.UnreachableError{Err: node.ErrNoQuorum}

// skipPoll replaces a poll on a member without a quorum. The node logs that state.
func (f *follower) skipPoll() {
	if r := f.takeRound(); r != nil {
		var err error
		if r.kind == syncPoll {
			err = f.poller.syncOnlyInstances(f.life)
		}
		r.err = cmp.Or(err, errNoQuorum)
		close(r.done)
		if err != nil {
			f.pause(retryPause, nil)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stats.LastError = node.ErrNoQuorum.Error()
	f.remedy = remedyCluster
}

// lackedQuorum reports whether the member has been without a quorum since it last caught up.
func (f *follower) lackedQuorum() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return hook.Of(f.node).LackedQuorum(f.caughtUp)
}

// cannotCache reports whether the value of a Load is outdated already, for lack of a quorum. stamp
// is what the Load has read for the tag of all values.
//
// Without a quorum, each read of a tag gives another stamp. A value with two stamps of one tag goes
// only to Gets that began before its load, even if the quorum returns meanwhile. So it needs no
// other tags, and its queries need no analysis, which would be repeated for each load.
func (db *DB) cannotCache(ctx context.Context, stamp string) bool {
	if !hook.Of(db.follower.node).LackedQuorum(time.Now()) {
		return false
	}
	again, err := memohook.Stamp(ctx, db.names.all())
	return err == nil && again != stamp
}

// sendUntracked sends the queries of a Load for which cannotCache is true.
func (db *DB) sendUntracked(ctx context.Context, queries []*pgx.QueuedQuery) (pgx.BatchResults, error) {
	batch := &pgx.Batch{}
	batch.Queue(sessionSQLFor(false))
	for _, queued := range queries {
		batch.Queue(queued.SQL, queued.Arguments...).Fn = queued.Fn
	}
	db.uncached.Add(1)
	results := db.pool.SendBatch(ctx, batch)
	session, err := analysis.ScanSession(results.QueryRow(), nil)
	if err == nil {
		err = db.checkSession(session)
	}
	if err != nil {
		return nil, cmp.Or(err, discard(batch, results))
	}
	return results, nil
}
