package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

const (
	// retirePause is the delay after each attempt to retire tables with cluster tags.
	retirePause = time.Second

	// instanceComparisonPause is the minimum interval between the periodic catalog comparisons,
	// which all instances share.
	instanceComparisonPause = 500 * time.Millisecond

	// maxKnownAge limits short polls' reuse of a full poll, and so their error in Instance.Age.
	maxKnownAge = 3 * time.Second
)

// instance runs the polls of package local, and confirms the writes of package sqlcache. It has its
// own connection, because the polls for cluster tags (follower.go) may wait for other members.
type instance struct {
	db      *DB
	results *local.Cache
	close   func()

	polled    atomic.Pointer[polledEpoch]
	hadTagged atomic.Bool   // some poll has seen a table with cluster tags
	canRetire chan struct{} // signals that some table with cluster tags can be retired

	isDisconnectDue atomic.Bool // see setResting

	polling        sync.Mutex // guards following, except that announce also calls conn.suspect
	conn           *pollConnection
	lastConn       *pgx.Conn
	isSerializable bool // lastConn's default isolation level is SERIALIZABLE
	known          knownState
	comparisonTime time.Duration // estimated duration of a catalog comparison
	tidiedAt       time.Time
}

// polledEpoch has the server and the schema epoch that the last poll has seen.
type polledEpoch struct {
	server, epoch string
	hasTagged     bool
}

func startInstance(ctx context.Context, db *DB, cfg local.Config, hasLoads bool) (*instance, error) {
	conn, err := newPollConnection(db.pool)
	if err != nil {
		return nil, err
	}
	f, list := db.follower, db.follower.poller.leases
	i := &instance{db: db, conn: conn, canRetire: make(chan struct{}, 1)}
	i.polled.Store(new(polledEpoch))
	cfg.Database, cfg.Leases, cfg.Send, cfg.MaxLag = i, list, senderFor(f.node), f.cfg.MaxLag
	i.results = local.Start(cfg)
	stopReceiving := hook.Of(f.node).HandleMessages(list.ID(), i.results.Receive)

	life, stop := context.WithCancel(context.Background())
	var retiring sync.WaitGroup
	retiring.Go(func() { i.retireOnDemand(life) })
	i.close = sync.OnceFunc(func() {
		stop()
		retiring.Wait()
		i.results.Close()
		list.Close() // writers can reach this instance for as long as it is listed
		stopReceiving()
		conn.close()
	})

	// The first poll checks that the schema has a list of instances. The second reads our lease.
	if err = i.results.Await(ctx, local.Maintain); err == nil {
		list.Enlist(ctx, !cfg.Strict)
		err = i.results.Await(ctx, local.Read)
	}
	if err != nil {
		i.close()
		return nil, fmt.Errorf("failed to poll the database for changes: %w", err)
	}
	f.isForDriver.Store(true)
	f.suspension.isAllowed.Store(!hasLoads && cfg.Poll == 0)
	return i, nil
}

// Poll implements local.Database.
func (i *instance) Poll(ctx context.Context, since xact.Snapshot, kind local.Kind) (local.News, error) {
	p, suspension := i.db.follower.poller, &i.db.follower.suspension
	ctx, cancel := context.WithTimeout(ctx, p.queryTimeout)
	defer cancel()
	i.polling.Lock()
	defer i.polling.Unlock()
	defer i.disconnectIfDueLocked()
	n, err := i.query(ctx, since, kind)
	if err != nil {
		i.conn.suspect()
		i.known = knownState{}
		p.failures.Add(1)
		suspension.isPollDue.Store(true) // the follower reports the problem
		return local.News{}, err
	}
	if n.Epoch == "" {
		return local.News{Server: n.server, Time: n.time}, nil
	}

	i.polled.Store(&polledEpoch{n.server, n.Epoch, n.HasTagged})
	suspension.noteNews(n, *p.epoch.Load())
	if n.HasTagged {
		i.hadTagged.Store(true)
	}
	if n.CanRetire {
		select {
		case i.canRetire <- struct{}{}:
		default:
		}
	}
	return local.News{
		Server: n.server, Epoch: n.Epoch, Snapshot: n.Snapshot, Tags: n.Tags, IsReset: n.Reset != "", HasDDL: n.DDL != "",
		Listing: n.Listing, HasTagged: n.HasTagged, ChangesTagged: n.ChangesTagged, Time: n.time,
		ComparisonAge: n.comparisonAge, ComparisonPause: i.comparisonPause(),
	}, nil
}

// setResting implements tracking.Tracker.SetResting. The follower decides, so it takes two calls to
// close all connections.
func (i *instance) setResting(mayRest bool) {
	f := i.db.follower
	if f.suspension.mayRest.Swap(mayRest) != mayRest {
		f.signal()
	}
	isResting := mayRest && f.suspension.isResting.Load()
	f.poller.leases.SetResting(isResting)
	i.results.SetResting(isResting)
	if !isResting {
		return
	}
	i.db.pool.Reset()
	i.isDisconnectDue.Store(true)
	if i.polling.TryLock() { // else the poll that holds it disconnects
		i.disconnectIfDueLocked()
		i.polling.Unlock()
	}
}

func (i *instance) disconnectIfDueLocked() {
	if i.isDisconnectDue.Swap(false) {
		i.conn.disconnect()
	}
}

func (i *instance) comparisonPause() time.Duration {
	return max(instanceComparisonPause, comparisonShare*i.comparisonTime)
}

// confirm implements tracking.Tracker.Confirm.
func (i *instance) confirm(ctx context.Context, w tracking.Write) error {
	receipt, err := i.announce(ctx, w)
	if err != nil {
		return err
	}
	if receipt.Server == w.Session.Server && i.needsCluster(w) {
		if err := i.confirmInCluster(ctx, w.Session.Server); err != nil {
			return err
		}
	}
	select {
	case <-receipt.Announced:
	case <-ctx.Done():
		err = tracking.ErrUnacknowledged
	}
	if receipt.Server != w.Session.Server {
		return errWriteElsewhere
	}
	return err
}

var errWriteElsewhere = fmt.Errorf("%w; unless the server has restarted, check that the cache's DSN points to the same primary", tracking.ErrOtherServer)

// announce waits for a poll after a write, and starts sending its changes to the other instances.
// It reconnects once if the poll and the write ran on different servers. If polls keep failing, it
// succeeds once all leases have expired, unless DDL or cluster tags may be involved.
func (i *instance) announce(ctx context.Context, w tracking.Write) (local.PollResult, error) {
	kind, began := local.Read, time.Now()
	if w.Effect == analysis.Anything {
		kind = local.Compare
	}
	for hasReconnected := false; ; {
		receipt, err := i.results.PollAndAnnounce(ctx, kind)
		switch {
		case err == nil && (receipt.Server == w.Session.Server || hasReconnected):
			return receipt, nil
		case err == nil:
			i.conn.suspect()
			hasReconnected = true
		case ctx.Err() != nil || errors.Is(err, local.ErrClosed):
			return receipt, err
		case kind == local.Read && !i.hadTagged.Load() && time.Since(began) >= leases.WaitOut:
			return local.PollResult{Server: w.Session.Server, Announced: leasesHaveRunOut}, nil
		}
	}
}

var leasesHaveRunOut = func() <-chan struct{} {
	closed := make(chan struct{})
	close(closed)
	return closed
}()

// needsCluster reports whether w may affect values with cluster tags: see sql/tagged.sql. It also
// returns true while the follower and this instance are in different epochs: a new epoch may have
// lost the list of tagged tables, while the cluster still has their values.
func (i *instance) needsCluster(w tracking.Write) bool {
	isResetPending := i.hadTagged.Load() && *i.db.follower.poller.epoch.Load() != i.polled.Load().epoch
	return isResetPending || i.results.TaggedChanges() != w.TaggedChanges
}

// confirmInCluster waits until a follower's poll on server has invalidated the changed cluster
// tags. It need not check for DDL, because the instance's poll has done so.
func (i *instance) confirmInCluster(ctx context.Context, server string) error {
	f := i.db.follower
	for _, kind := range []pollKind{quickPoll, syncPoll} {
		polled, err := f.await(ctx, kind)
		if err != nil || polled.Server == server {
			return err
		}
		f.poller.conn.suspect()
	}
	return errWriteElsewhere
}

// retireOnDemand takes tables off p2pcache.tagged whose values are outdated, as after a reset.
// Until a Load reads such a table again, its writes can skip confirmInCluster.
func (i *instance) retireOnDemand(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(maxIdle):
			// The follower keeps polling until they are retired.
			if i.polled.Load().hasTagged && !i.db.follower.suspension.isResting.Load() {
				i.results.Refresh()
			}
			continue
		case <-i.canRetire:
		}
		if err := i.retire(ctx); err != nil && ctx.Err() == nil {
			log := i.db.follower.node.Logger()
			log.Debug().Err(err).Msg("failed to update the list of tables that loaders read; retrying")
		}
		select {
		case <-ctx.Done():
		case <-time.After(retirePause):
		}
	}
}

func (i *instance) retire(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
	defer cancel()
	retired, err := selectValue(ctx, i.db.pool, "p2pcache.retire_tagged()")
	if err != nil {
		return err
	}
	if err := i.confirmInCluster(ctx, i.polled.Load().server); err != nil {
		return err
	}
	_, err = selectValue(ctx, i.db.pool, fmt.Sprintf("p2pcache.forget_retired(%s)", analysis.Literal(string(retired))))
	return err
}
