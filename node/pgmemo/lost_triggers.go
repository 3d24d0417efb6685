package pgmemo

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// The tables that have lost their triggers are listed only for operators. Correctness does not
// depend on the list: each analysis checks its own tables.
//
// Polls notice DDL on the tables that cached queries use, but cannot tell what it has done. So the
// member that notices it scans the catalog, and shares the report next to the cursor. The leader
// also scans in each new epoch, and repeats that after commits: soon while a table is listed, and
// seldom otherwise. Another member does so only if the leader does not.

const (
	triggersKey = "lost-triggers"

	// maxLostTables bounds the problems of a database, and the work of a scan. node.Stats lists
	// only 20 problems of a kind, and the one for all further tables must be among them.
	maxLostTables = 15

	// After a scan, the cluster pauses for scanShare times as long as it took, up to maxScanPause.
	scanShare    = 20
	maxScanPause = 30 * time.Second

	// healthyPauses is how many pauses a report without tables lasts, which is usually a minute.
	// The next scan finds the tables that no cached query uses.
	healthyPauses = 60

	// leaderPauses is how many more pauses the other members leave to the leader.
	leaderPauses = 5
)

//go:embed lost_triggers.sql
var triggersSQL string

// triggerReport is the result of a scan. It is immutable. Members share it as JSON.
type triggerReport struct {
	Epoch    string        `json:"epoch"` // empty if there is no report
	Snapshot xact.Snapshot `json:"snapshot"`
	Tables   []lostTable   `json:"tables"` // one more than maxLostTables if there are more
	Took     time.Duration `json:"took"`
}

// lostTable is a watched table whose writes could be missed.
type lostTable struct {
	Name     string `json:"name"`     // with its schema, and quoted where SQL needs that
	Obstacle string `json:"obstacle"` // see p2pcache.why_unwatchable; empty if a watch repairs it
}

// supersedes reports whether r is of an epoch, and is newer than another report.
func (r *triggerReport) supersedes(other *triggerReport, epoch string) bool {
	return r.Epoch == epoch && (other.Epoch != epoch || r.Snapshot.IsAfter(other.Snapshot))
}

// triggerCheck keeps this member's triggerReport current. Only suspect and problems are safe for
// concurrent use.
type triggerCheck struct {
	node    *node.Node
	cursors *cursors
	conn    *pollConnection
	every   time.Duration // the pause between updates

	report    atomic.Pointer[triggerReport]
	isSuspect atomic.Bool // until this member has scanned

	updatedAt  time.Time
	adoptedAt  time.Time // when report was set
	outdatedAt time.Time // when a commit after report was first seen; zero if there is none
	retryAt    time.Time // after a scan has failed
}

func newTriggerCheck(n *node.Node, c *cursors, conn *pollConnection, cfg Config) *triggerCheck {
	t := &triggerCheck{node: n, cursors: c, conn: conn, every: min(time.Second, cfg.MaxLag/6)}
	t.report.Store(new(triggerReport))
	return t
}

// suspect asks for a scan, because a table may have lost its triggers.
func (t *triggerCheck) suspect() { t.isSuspect.Store(true) }

// updateIfDue exchanges reports with the other members, and scans if necessary. Call it only while
// polls succeed.
func (t *triggerCheck) updateIfDue(ctx context.Context) {
	epoch := t.cursors.own.Epoch
	if epoch == "" || time.Since(t.updatedAt) < t.every {
		return
	}
	shared, err := t.readShared(ctx)
	if shared.supersedes(t.report.Load(), epoch) {
		t.adopt(shared)
	}
	if t.isScanDue() {
		t.scan(ctx)
	}
	if err == nil && t.report.Load().supersedes(shared, epoch) {
		t.cursors.trySet(ctx, triggersKey, t.report.Load()) // the next update retries
	}
	t.updatedAt = time.Now()
}

func (t *triggerCheck) adopt(r *triggerReport) {
	t.report.Store(r)
	t.adoptedAt = time.Now()
	t.outdatedAt = time.Time{}
}

func (t *triggerCheck) isScanDue() bool {
	r, now := t.report.Load(), t.cursors.own
	isOfEpoch := r.Epoch == now.Epoch
	isOutdated := !isOfEpoch || now.Snapshot.IsAfter(r.Snapshot)
	if isOutdated && t.outdatedAt.IsZero() {
		t.outdatedAt = time.Now()
	}
	pause := max(t.every, min(scanShare*r.Took, maxScanPause))
	lifetime := pause
	isHealthy := isOfEpoch && len(r.Tables) == 0
	if isHealthy {
		lifetime = healthyPauses * pause
	}

	switch age := time.Since(t.adoptedAt); {
	case age < pause || time.Now().Before(t.retryAt):
		return false
	case isHealthy && t.isSuspect.Load(): // otherwise the leader scans soon anyway
		return true
	case !isOutdated:
		return false
	case t.cursors.isOwner():
		return age >= lifetime
	}
	return time.Since(t.outdatedAt) >= lifetime+leaderPauses*pause
}

// scan replaces the report. It uses the connection of the last poll, which has the cursor's epoch.
func (t *triggerCheck) scan(ctx context.Context) {
	conn, ok := t.conn.last()
	if !ok {
		return
	}
	began := time.Now()
	wasSuspect := t.isSuspect.Swap(false)
	r, err := queryTriggers(ctx, conn)
	if err != nil {
		if wasSuspect {
			t.suspect()
		}
		t.conn.suspect()
		t.retryAt = time.Now().Add(leaderPauses*t.every + min(scanShare*time.Since(began), maxScanPause))
		log := t.node.Logger()
		log.Debug().Err(err).Msg("failed to check the triggers of watched tables; retrying")
		return
	}
	r.Epoch = t.cursors.own.Epoch
	r.Took = time.Since(began)
	t.adopt(r)
}

func queryTriggers(ctx context.Context, conn *pgx.Conn) (*triggerReport, error) {
	ctx, cancel := context.WithTimeout(ctx, minQueryTimeout)
	defer cancel()
	const settings = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL jit = off;
		SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL plan_cache_mode = force_generic_plan;`
	query := strings.ReplaceAll(triggersSQL, "$limit", strconv.Itoa(maxLostTables+1))
	results, err := conn.PgConn().Exec(ctx, settings+query).ReadAll()
	if err != nil {
		return nil, err
	}
	r := new(triggerReport)
	return r, json.Unmarshal(results[len(results)-1].Rows[0][0], r)
}

// readShared returns the zero report if there is no valid one, or after an error.
func (t *triggerCheck) readShared(ctx context.Context) (*triggerReport, error) {
	ctx, cancel := context.WithTimeout(ctx, sharePatience)
	defer cancel()
	value, err := t.cursors.group.Get(ctx, triggersKey)
	if err != nil && !errors.Is(err, node.ErrNotFound) {
		return new(triggerReport), err
	}
	r := new(triggerReport)
	if err != nil || json.Unmarshal([]byte(value.String()), r) != nil {
		return new(triggerReport), nil
	}
	return r, nil
}

// problems returns one for each listed table, and one for all further ones.
func (t *triggerCheck) problems(database string) (all []node.Problem) {
	tables := t.report.Load().Tables
	for _, table := range tables[:min(len(tables), maxLostTables)] {
		all = append(all, table.problem(database))
	}
	if len(tables) > maxLostTables {
		all = append(all, node.Problem{
			Kind: node.ProblemTriggersLost, Subject: database,
			Message: fmt.Sprintf("more than %d watched tables in database %q cannot be tracked, so their queries run uncached", maxLostTables, database),
			Remedy:  "run CALL p2pcache.repair() to restore all triggers; SELECT * FROM p2pcache.watches lists the tables",
		})
	}
	return all
}

func (table lostTable) problem(database string) node.Problem {
	p := node.Problem{Kind: node.ProblemTriggersLost, Subject: table.Name}
	if table.Obstacle == "" {
		p.Message = fmt.Sprintf("table %s in database %q has missing or disabled p2pcache triggers, so its queries run uncached", table.Name, database)
		p.Remedy = fmt.Sprintf("as the table's owner, run SELECT p2pcache.watch(%s)", analysis.Literal(table.Name))
		return p
	}
	p.Message = fmt.Sprintf("triggers cannot see all writes to table %s in database %q, so its queries run uncached: %s", table.Name, database, table.Obstacle)
	p.Remedy = fmt.Sprintf("undo that schema change, or stop caching the table with SELECT p2pcache.unwatch(%s)", analysis.Literal(table.Name))
	return p
}
