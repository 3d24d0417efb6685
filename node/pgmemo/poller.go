package pgmemo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// Why polls are correct: the rows in p2pcache.changes become visible together with their data, and
// a load reads the stamps of its tags before its data. So a load either sees a commit, or has a
// stamp that a later poll invalidates. A snapshot lists the open transactions, so the order of
// commits does not matter. A cursor moves only after its invalidations, so a race or a crash only
// repeats work.

const (
	// minQueryTimeout is for a busy database. The limit ends a poll whose connection is dead.
	minQueryTimeout = 3 * time.Second

	// invalidationTimeout is longer than it takes to replace an owner that has died.
	invalidationTimeout = 30 * time.Second

	// closeGrace is how long Close waits for an invalidation that is under way.
	closeGrace = 3 * time.Second

	// tidyEvery saves most calls of Sync the work of pruning. Only polls and short READ COMMITTED
	// writes prune p2pcache.changes, so it grows if there are neither.
	tidyEvery = 500 * time.Millisecond
)

// pollKind says how much a poll does. Each kind includes the ones before it.
type pollKind int

const (
	noPoll        pollKind = iota
	quickPoll              // invalidates the writes
	fullPoll               // and the DDL, unless some member has compared the catalog recently
	comparingPoll          // accepts no comparison that has begun before it
	syncPoll               // misses no commit of any connection that the program's pool has had
)

// poller invalidates what has changed in the database. Only the follower's goroutine polls.
type poller struct {
	tags    *memo.Tags
	names   tagNames
	cursors *cursors
	leader  *leader
	conn    *pollConnection
	server  polledServer

	triggers *triggerCheck
	leases   *leases.List
	failures atomic.Uint64 // of polls and of renewals of the lease; after each, the schema may be gone

	epoch     atomic.Pointer[string] // of the last poll that has succeeded
	hasTagged bool                   // see news.HasTagged

	queryTimeout     time.Duration
	maxComparisonAge time.Duration
	tidiedAt         time.Time // see p2pcache.maintain
}

// newPoller passes the requests of other members to pollForPeer.
func newPoller(n *node.Node, tags *memo.Tags, pool *pgxpool.Pool, names tagNames, cfg Config, pollForPeer func(context.Context, pollKind) progress) (*poller, error) {
	conn, err := newPollConnection(pool)
	if err != nil {
		return nil, err
	}
	c, err := newCursors(n, cfg.group())
	if err != nil {
		conn.close()
		return nil, err
	}
	l, err := newLeader(n, cfg.qualified("pgmemo.polls"), c, pollForPeer)
	if err != nil {
		conn.close()
		return nil, errors.Join(err, c.close())
	}
	p := &poller{
		tags: tags, names: names, cursors: c, leader: l, conn: conn, triggers: newTriggerCheck(n, c, conn, cfg),
		queryTimeout: max(cfg.MaxLag/3, minQueryTimeout), maxComparisonAge: cfg.maxComparisonAge(),
	}
	p.epoch.Store(new(""))
	p.leases = startLeases(n, pool, &p.failures)
	return p, nil
}

func (p *poller) close() error {
	p.leases.Close()
	p.conn.close()
	return errors.Join(p.leader.close(), p.cursors.close())
}

// progress returns what this member knows to be invalidated.
func (p *poller) progress() progress {
	return progress{Cursor: p.cursors.own, Server: p.server.current()}
}

// pollByLeader does the work of a syncPoll or a quickPoll without a query, and reports whether it
// could. For a syncPoll, the leader must poll the server to which all connections of this member's
// program lead.
func (p *poller) pollByLeader(ctx context.Context, isSync bool) bool {
	known := p.progress()
	if known.Server == "" || (isSync && !p.conn.isCurrent(ctx)) {
		return false
	}
	next, ok := p.leader.ask(ctx, isSync, known)
	if ok {
		p.cursors.own = next
	}
	return ok
}

// outcome is what a poll has done.
type outcome struct {
	comparisonAge  time.Duration // of the comparison of the catalog on which a full poll relies
	comparisonTook time.Duration
	tags           int    // how many it has invalidated
	reset          string // why it has invalidated everything, if it has
	ddl            string // an object whose queries it has invalidated, if any
}

// news is what a poll has read. The exported fields are those of p2pcache.news_after.
type news struct {
	cursor
	leases.Listing
	Tags  []string
	Reset string
	DDL   string

	HasTagged     bool // values with cluster tags may depend on some table
	ChangesTagged bool // on one that has changed
	CanRetire     bool // see p2pcache.retire_tagged

	State  string                    // see p2pcache.current_state; empty if short polls cannot be used
	Tables map[string]describedTable // some of those that have changed, by OID

	circumstances
}

// circumstances are those of a poll.
type circumstances struct {
	server         string    // see analysis.ServerSQL
	time           time.Time // of the server; only instances read it
	comparisonAge  time.Duration
	comparisonTook time.Duration
}

// poll invalidates the tags of the commits since the cursor.
func (p *poller) poll(ctx context.Context, kind pollKind) (outcome, error) {
	began := time.Now()
	since, err := p.cursors.read(ctx)
	if err != nil {
		return outcome{}, err
	}
	n, err := p.query(ctx, since, kind)
	if err == nil && n.Epoch != since.Epoch && n.Epoch == p.cursors.own.Epoch {
		// Another member has seen another server. This one's connection may predate a switchover.
		p.conn.suspect()
		n, err = p.query(ctx, since, kind)
	}
	if err != nil {
		p.conn.suspect()
		p.failures.Add(1)
		return outcome{}, err
	}

	if n.DDL != "" || n.Reset != "" {
		p.triggers.suspect()
	}
	lastForeignLoad := p.server.leaveFor(n.server)
	epochBegan := began.Add(-time.Duration(n.EpochAge * float64(time.Second)))
	reset := n.Reset
	switch {
	case since.Epoch != n.Epoch:
		reset = p.cursors.explainEpoch(since, n.cursor)
	case lastForeignLoad.After(epochBegan): // the reset by another member may have come before it
		reset = "this member cached values from the previous PostgreSQL server"
	}
	tags := []string{p.names.all()}
	if reset == "" {
		tags = p.names.prefixed(n.Tags)
	}
	next, o := n.cursor, outcome{comparisonAge: n.comparisonAge, comparisonTook: n.comparisonTook}
	if reset == "" && len(tags) > 0 {
		if further, ok := p.leader.ask(ctx, kind == syncPoll, progress{Cursor: next, Server: n.server}); ok {
			next, tags = further, nil
		}
	}
	if len(tags) > 0 {
		if err := p.invalidate(ctx, tags); err != nil {
			return outcome{}, err
		}
		o.tags, o.reset, o.ddl = len(tags), reset, n.DDL
	}
	p.server.enter(n.server)
	p.cursors.advance(ctx, next, len(tags) > 0)
	if reset != "" { // a member with an earlier cursor would repeat it
		p.cursors.share(ctx)
	}
	p.epoch.Store(&n.Epoch)
	p.hasTagged = n.HasTagged
	if kind == syncPoll {
		return o, p.syncInstances(ctx, n.Listing)
	}
	return o, nil
}

// syncInstances makes a Sync cover the hits of sqlcache, which need no cluster tags.
func (p *poller) syncInstances(ctx context.Context, listing leases.Listing) error {
	p.leases.Observe(listing)
	select {
	case <-p.leases.AskToPoll(listing):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncOnlyInstances is the part of a syncPoll that needs no quorum. An empty cursor reads no
// changes.
func (p *poller) syncOnlyInstances(ctx context.Context) error {
	n, err := p.query(ctx, cursor{}, syncPoll)
	if err != nil {
		p.conn.suspect()
		p.failures.Add(1)
		return err
	}
	return p.syncInstances(ctx, n.Listing)
}

// invalidate continues for closeGrace after ctx has ended. An interrupted invalidation would be
// retried in the background, and be logged as abandoned when the program closes its node.
func (p *poller) invalidate(ctx context.Context, tags []string) error {
	patient, cancel := context.WithTimeout(context.WithoutCancel(ctx), invalidationTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(closeGrace, cancel) })
	defer stop()
	if err := p.tags.Remove(patient, tags...); err != nil {
		return clusterError{fmt.Errorf("failed to invalidate cached values: %w", err)}
	}
	return nil
}

// query reads the news. If the epoch has ended, it starts the next one first.
func (p *poller) query(ctx context.Context, since cursor, kind pollKind) (*news, error) {
	ctx, cancel := context.WithTimeout(ctx, p.queryTimeout)
	defer cancel()
	conn, err := p.conn.get(ctx, kind == syncPoll)
	if err != nil {
		return nil, err
	}
	for range maxEpochTries {
		n := new(news)
		if kind >= fullPoll {
			if err := p.maintain(ctx, conn, kind, n); err != nil {
				return nil, err
			}
		}
		if err := p.readChanges(ctx, conn, since, kind, n); err != nil || n.Epoch != "" {
			return n, err
		}
		kind = max(kind, comparingPoll)
		p.tidiedAt = time.Time{}
	}
	return nil, errNoEpoch
}

// maxEpochTries bounds how often a poll starts an epoch.
const maxEpochTries = 3

var errNoEpoch = errors.New("cannot read database changes: the tables in schema p2pcache were reset repeatedly during one poll")

// The readers of p2pcache.news_after.
const (
	readsForCluster  = "cluster"
	readsForSync     = "sync"
	readsForInstance = "instance"
)

func newsSQL(since, reader string) string {
	return fmt.Sprintf("p2pcache.news_after(%s, '%s')", since, reader)
}

// readChanges calls p2pcache.news_after. Most quick polls find that no transaction has ended, and
// save that call. Snapshots and servers have only numbers, so they need no quoting.
func (p *poller) readChanges(ctx context.Context, conn *pgx.Conn, since cursor, kind pollKind, n *news) error {
	reader := readsForCluster
	if kind == syncPoll {
		reader = readsForSync
	}
	call := newsSQL(fmt.Sprintf("'%s'", since.Snapshot), reader)
	server := p.server.current()
	maySkip := kind == quickPoll && server != "" && since.Epoch == p.cursors.own.Epoch
	if maySkip {
		call = fmt.Sprintf("CASE WHEN pg_catalog.pg_current_snapshot()::text <> '%s' THEN %s END", since.Snapshot, call)
	}
	row, err := selectRow(ctx, conn, call+", "+analysis.ServerSQL)
	if err != nil {
		return err
	}
	n.server = string(row[1])
	p.conn.server = n.server
	if row[0] != nil {
		return json.Unmarshal(row[0], n)
	}
	if n.server == server { // else the empty epoch causes a full poll
		n.cursor, n.HasTagged = since, p.hasTagged
	}
	return nil
}

// maintain calls p2pcache.maintain, and notes on which comparison of the catalog the news rely.
func (p *poller) maintain(ctx context.Context, conn *pgx.Conn, kind pollKind, n *news) error {
	var maxAge time.Duration
	if kind == fullPoll {
		maxAge = p.maxComparisonAge
	}
	began := time.Now()
	mustTidy := began.Sub(p.tidiedAt) >= tidyEvery
	row, err := selectRow(ctx, conn, maintainSQL(maxAge, mustTidy))
	if err != nil {
		return err
	}
	age, err := strconv.ParseInt(string(row[0]), 10, 64)
	if err != nil {
		return err
	}
	if mustTidy {
		p.tidiedAt = began
	}
	n.comparisonAge, n.comparisonTook = time.Duration(age)*time.Microsecond, time.Since(began)
	return nil
}

func maintainSQL(maxAge time.Duration, mustTidy bool) string {
	return fmt.Sprintf("p2pcache.maintain(%d, %t)", maxAge.Microseconds(), mustTidy)
}

// selectRow returns the values of some select lists as texts. These share a transaction and a round
// trip, but no snapshot. The simple protocol works through PgBouncer. If the role's default were
// SERIALIZABLE, the poll could make writers fail.
func selectRow(ctx context.Context, conn *pgx.Conn, lists ...string) (row [][]byte, _ error) {
	sql := "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; SELECT " + strings.Join(lists, "; SELECT ")
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	for _, result := range results[1:] {
		row = append(row, result.Rows[0]...)
	}
	return row, nil
}
