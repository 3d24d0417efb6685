package pgmemo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// retirePause follows each attempt to retire the tables of earlier releases.
const retirePause = time.Second

// instance runs the polls of package local, and confirms the writes of package sqlcache. It has a
// connection of its own, because the follower's polls may be waiting for other members.
type instance struct {
	db      *DB
	results *local.Cache
	close   func()

	polled    atomic.Pointer[polledEpoch]
	hadTagged atomic.Bool   // some poll has seen a table with cluster tags
	canRetire chan struct{} // has a signal if a poll has said so

	// Only Poll uses these.
	conn           *pollConnection
	lastConn       *pgx.Conn
	isSerializable bool // by default, on lastConn
	known          knownState
}

// polledEpoch is where the last poll has run.
type polledEpoch struct{ server, epoch string }

func startInstance(ctx context.Context, db *DB, cfg local.Config) (*instance, error) {
	conn, err := newPollConnection(db.pool)
	if err != nil {
		return nil, err
	}
	f, list := db.follower, db.follower.poller.leases
	i := &instance{db: db, conn: conn, canRetire: make(chan struct{}, 1)}
	i.polled.Store(new(polledEpoch))
	cfg.Database, cfg.Leases, cfg.Send, cfg.MaxLag = i, list, senderFor(f.node), f.cfg.MaxLag
	i.results = local.Start(cfg)
	stopReceiving := node.HandleMessages(f.node, list.ID(), i.results.Receive)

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

	// The first poll finds out whether the schema has a list, and the second one shows the lease.
	if err = i.results.Await(ctx, local.Maintain); err == nil {
		list.Enlist(ctx, !cfg.Strict)
		err = i.results.Await(ctx, local.Read)
	}
	if err != nil {
		i.close()
		return nil, fmt.Errorf("failed to poll the database for changes: %w", err)
	}
	f.isForDriver.Store(true)
	return i, nil
}

// Poll implements local.Database.
func (i *instance) Poll(ctx context.Context, since xact.Snapshot, kind local.Kind) (local.News, error) {
	p := i.db.follower.poller
	ctx, cancel := context.WithTimeout(ctx, p.queryTimeout)
	defer cancel()
	n, err := i.query(ctx, since, kind)
	if err != nil {
		i.conn.suspect()
		i.known = knownState{}
		p.revision.noteError(err)
		return local.News{}, err
	}
	if n.Epoch == "" {
		return local.News{Server: n.server}, nil
	}

	i.polled.Store(&polledEpoch{n.server, n.Epoch})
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
		Listing: n.Listing, HasTagged: n.HasTagged, ChangesTagged: n.ChangesTagged, ComparisonAge: n.comparisonAge,
	}, nil
}

// query returns news without an epoch only if no transaction has ended. If the epoch has ended, it
// starts the next one first.
func (i *instance) query(ctx context.Context, since xact.Snapshot, kind local.Kind) (*news, error) {
	conn, err := i.connect(ctx)
	if err != nil {
		return nil, err
	}
	if kind <= local.Read && i.known.allowsShortPolls() {
		found, server, err := i.read(ctx, conn, rowsSQL, since, kind)
		if err != nil {
			return nil, err
		}
		if n, ok := i.known.newsOf(found, server, since); ok {
			return n, nil
		}
		kind = local.Read
	}

	newsSQL := func(since string) string { return i.db.follower.poller.revision.newsSQL(since, readsForInstance) }
	mustTidy := kind == local.Maintain
	for range maxEpochTries {
		n := new(news)
		if kind >= local.Maintain {
			if err := i.maintain(ctx, conn, kind, mustTidy, n); err != nil {
				return nil, err
			}
		}
		began := time.Now()
		found, server, err := i.read(ctx, conn, newsSQL, since, kind)
		n.server = server
		if err == nil && found != nil {
			err = json.Unmarshal(found, n)
		}
		switch {
		case err != nil:
			return nil, err
		case n.Reader == readsForCluster: // the schema was upgraded, and has left out untagged tables
			kind = max(kind, local.Maintain)
			continue
		case n.Epoch != "":
			i.known.remember(n, began)
			return n, nil
		case found == nil && server == i.polled.Load().server:
			return n, nil
		}
		kind, mustTidy = local.Compare, true
	}
	return nil, errNoEpoch
}

func (i *instance) connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := i.conn.get(ctx, false)
	if err != nil || conn == i.lastConn {
		return conn, err
	}
	row, err := selectRow(ctx, conn, "pg_catalog.current_setting('default_transaction_isolation')")
	if err != nil {
		return nil, err
	}
	i.lastConn, i.isSerializable = conn, string(row[0]) == "serializable"
	return conn, nil
}

func (i *instance) maintain(ctx context.Context, conn *pgx.Conn, kind local.Kind, mustTidy bool, n *news) (err error) {
	p := i.db.follower.poller
	var maxAge time.Duration
	if kind == local.Maintain {
		maxAge = p.maxComparisonAge
	}
	n.comparisonAge, err = callMaintain(ctx, conn, maxAge, mustTidy)
	if err != nil {
		return err
	}
	return p.revision.refresh(ctx, conn)
}

// read returns the result of a call that takes a snapshot. That is nil for a Check if no
// transaction has ended. Hits and writes wait for this, so it is a prepared statement if possible.
func (i *instance) read(
	ctx context.Context, conn *pgx.Conn, call func(since string) string, since xact.Snapshot, kind local.Kind,
) (found []byte, server string, err error) {
	list := func(since, mustRead string) string {
		return "CASE WHEN " + mustRead + " OR pg_catalog.pg_current_snapshot()::text <> " + since +
			" THEN (" + call(since+"::pg_catalog.pg_snapshot") + ")::text END, " + analysis.ServerSQL
	}
	mustRead := kind > local.Check
	if i.isSerializable || !i.db.follower.poller.revision.isCurrent.Load() { // read_changes may write
		var row [][]byte
		row, err = selectRow(ctx, conn, list(literal(since.String()), fmt.Sprint(mustRead)))
		if err == nil {
			found, server = row[0], string(row[1])
		}
	} else {
		err = conn.QueryRow(ctx, "SELECT "+list("$1::text", "$2::bool"), since.String(), mustRead).Scan(&found, &server)
	}
	i.conn.server = server
	return found, server, err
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

var errWriteElsewhere = fmt.Errorf("%w; check that the cache's DSN points to the same primary", tracking.ErrOtherServer)

// announce waits for a poll after a write, on the write's server if it can get one there.
func (i *instance) announce(ctx context.Context, w tracking.Write) (local.Receipt, error) {
	kind, began := local.Read, time.Now()
	if w.Effect == analysis.Anything {
		kind = local.Compare
	}
	for hasReconnected := false; ; {
		receipt, err := i.results.Announce(ctx, kind)
		switch {
		case err == nil && (receipt.Server == w.Session.Server || hasReconnected):
			return receipt, nil
		case err == nil:
			i.conn.suspect()
			hasReconnected = true
		case ctx.Err() != nil || errors.Is(err, local.ErrClosed):
			return receipt, err
		case kind == local.Read && !i.hadTagged.Load() && time.Since(began) >= leases.WaitOut:
			return local.Receipt{Server: w.Session.Server, Announced: leasesHaveRunOut}, nil
		}
	}
}

var leasesHaveRunOut = func() <-chan struct{} {
	closed := make(chan struct{})
	close(closed)
	return closed
}()

// needsCluster reports whether a write may have changed a value with cluster tags. A new epoch may
// have lost the list of their tables, while the cluster still has the values.
func (i *instance) needsCluster(w tracking.Write) bool {
	isResetPending := i.hadTagged.Load() && *i.db.follower.poller.epoch.Load() != i.polled.Load().epoch
	return isResetPending || i.results.TaggedChanges() != w.TaggedChanges
}

// confirmInCluster waits for a poll of the cluster. The catalog has been compared already.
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

// retireOnDemand ends the waits for the cluster that members of earlier releases have caused.
func (i *instance) retireOnDemand(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-i.canRetire:
		}
		if err := i.retire(ctx); err != nil && ctx.Err() == nil {
			log := i.db.follower.node.Logger()
			log.Debug().Err(err).Msg("failed to retire the cluster tags of an earlier release; retrying")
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
	_, err = selectValue(ctx, i.db.pool, fmt.Sprintf("p2pcache.forget_retired(%s)", literal(string(retired))))
	return err
}
