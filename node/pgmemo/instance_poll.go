package pgmemo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// This file has the SQL statements of an instance's poll. Hits and writes wait for polls, so a poll
// normally takes only one round trip.

// circumstancesSQL selects the server, and its time in microseconds since 1970.
const circumstancesSQL = analysis.ServerSQL + ", (pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) * 1e6)::int8"

// instancePoll is the state of one call of instance.query.
type instancePoll struct {
	*instance
	circumstances
	pg       *pgx.Conn
	since    xact.Snapshot
	kind     local.Kind // the work that the next statement must do
	mustTidy bool       // see p2pcache.maintain
}

// query runs one poll. The news has an empty Epoch only if no transaction has ended after the
// snapshot since. If the schema's epoch has ended, query starts the next epoch first.
func (i *instance) query(ctx context.Context, since xact.Snapshot, kind local.Kind) (*news, error) {
	conn, err := i.connect(ctx)
	if err != nil {
		return nil, err
	}
	p := instancePoll{instance: i, pg: conn, since: since, kind: kind}
	if kind == local.Maintain && time.Since(i.tidiedAt) >= maxIdle {
		p.mustTidy, i.tidiedAt = true, time.Now()
	}
	if kind < local.Compare && i.known.allowsShortPolls() {
		found, err := p.read(ctx, rowsSQL)
		if err != nil {
			return nil, err
		}
		if n, ok := i.known.newsOf(found, p.circumstances, since); ok {
			return n, nil
		}
		p.kind = local.Read
	}

	for range maxEpochTries {
		began := time.Now()
		found, err := p.read(ctx, instanceNewsSQL)
		n := &news{circumstances: p.circumstances}
		if err == nil && found != nil {
			err = json.Unmarshal(found, n)
		}
		switch {
		case err != nil:
			return nil, err
		case n.Epoch != "":
			i.known.remember(n, began)
			return n, nil
		case found == nil && n.server == i.polled.Load().server:
			return n, nil
		}
		p.kind, p.mustTidy = local.Compare, true
	}
	return nil, errNoEpoch
}

func instanceNewsSQL(since string) string { return newsSQL(since, readsForInstance) }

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

// read evaluates the SQL expression that the parameter call builds for the snapshot p.since. For a
// local.Check, the result is nil if no transaction has ended after that snapshot.
func (p *instancePoll) read(ctx context.Context, call func(since string) string) (found []byte, err error) {
	if p.kind >= local.Maintain {
		found, err = p.maintainAndRead(ctx, call)
		if found != nil || err != nil {
			return found, err
		}
	}
	list := func(since, mustRead string) string {
		return listOfPoll(mustRead+" OR pg_catalog.pg_current_snapshot()::text <> "+since, call, since)
	}
	mustRead := p.kind > local.Check
	if p.isSerializable {
		row, err := selectRow(ctx, p.pg, list(analysis.Literal(p.since.String()), fmt.Sprint(mustRead)))
		if err != nil {
			return nil, err
		}
		return row[0], p.parseCircumstances(row[1:])
	}
	var micros int64
	err = p.pg.QueryRow(ctx, "SELECT "+list("$1::text", "$2::bool"), p.since.String(), mustRead).Scan(&found, &p.server, &micros)
	p.conn.server, p.time = p.server, time.UnixMicro(micros)
	return found, err
}

// listOfPoll returns a select list: call's result if condition holds, and then circumstancesSQL.
func listOfPoll(condition string, call func(since string) string, since string) string {
	return "CASE WHEN " + condition + " THEN (" + call(since+"::pg_catalog.pg_snapshot") + ")::text END, " + circumstancesSQL
}

func (p *instancePoll) parseCircumstances(row [][]byte) error {
	micros, err := strconv.ParseInt(string(row[1]), 10, 64)
	p.server, p.time = string(row[0]), time.UnixMicro(micros)
	p.conn.server = p.server
	return err
}

// maintainAndRead runs p2pcache.maintain, and then reads in the same transaction. It returns nil if
// the read needs a new transaction, because maintain has written.
func (p *instancePoll) maintainAndRead(ctx context.Context, call func(since string) string) (found []byte, err error) {
	poller, began := p.db.follower.poller, time.Now()
	var maxAge time.Duration
	if p.kind == local.Maintain {
		maxAge = min(p.comparisonPause(), poller.maxComparisonAge/2)
	}

	const isReadOnly = "pg_catalog.pg_current_xact_id_if_assigned() IS NULL"
	row, err := selectRow(ctx, p.pg, maintainSQL(maxAge, p.mustTidy), listOfPoll(isReadOnly, call, analysis.Literal(p.since.String())))
	if err != nil {
		return nil, err
	}
	age, err := strconv.ParseInt(string(row[0]), 10, 64)
	p.comparisonAge = time.Duration(age) * time.Microsecond
	if age == 0 {
		p.noteComparison(time.Since(began))
	}
	return row[1], errors.Join(err, p.parseCircumstances(row[2:]))
}

// noteComparison updates comparisonTime. It limits growth, so one stall cannot delay DDL checks.
func (i *instance) noteComparison(took time.Duration) {
	i.comparisonTime = min(took, i.comparisonPause()/comparisonShare*5/4)
}

// A short poll reads only the changed rows, and copies the rest of its news from the last full
// poll. If newsOf cannot use the result, a full poll follows. See sql/rows.sql.

// maxShortChanges is one below the LIMIT in p2pcache.rows_after, so that truncation is detected.
const maxShortChanges = 50

func rowsSQL(since string) string { return "p2pcache.rows_after(" + since + ")" }

// describedTable is a value of p2pcache.describe_tables.
type describedTable struct {
	Layout   string
	IsTagged bool
	Shapes   []struct {
		ID   string
		Key  int
		Mask int64
	}
}

// knownState caches the results of news_after for short polls, until p2pcache.current_state
// changes. The zero value is empty.
type knownState struct {
	last         *news
	began, ended time.Time // start and end of the poll that returned last
	tables       map[string]describedTable
}

func (k *knownState) remember(n *news, began time.Time) {
	if k.last == nil || k.last.State != n.State || k.last.server != n.server {
		k.tables = make(map[string]describedTable)
	}
	k.last, k.began, k.ended = n, began, time.Now()
	maps.Copy(k.tables, n.Tables)
}

// allowsShortPolls reports whether the last full poll is recent enough to reuse.
func (k *knownState) allowsShortPolls() bool {
	return k.last != nil && k.last.State != "" && time.Since(k.began) < maxKnownAge
}

// newsOf returns the news for a result of p2pcache.rows_after, unless a full poll is needed.
func (k *knownState) newsOf(found []byte, c circumstances, since xact.Snapshot) (_ *news, ok bool) {
	n := &news{circumstances: c}
	if found == nil || c.server != k.last.server {
		return n, c.server == k.last.server
	}
	lines := strings.Split(string(found), "\n")
	if len(lines) < 2 || lines[1] != k.last.State || len(lines[2:]) > maxShortChanges {
		return nil, false
	}
	if n.Snapshot.UnmarshalText([]byte(lines[0])) != nil || since.IsAfter(n.Snapshot) {
		return nil, false
	}
	for _, change := range lines[2:] {
		if !k.addChange(n, change) {
			return nil, false
		}
	}
	slices.Sort(n.Tags)
	n.Tags = slices.Compact(n.Tags)

	// Overestimate the ages of the instances, and underestimate the epoch's: both errors are safe.
	n.Epoch, n.HasTagged, n.Listing = k.last.Epoch, k.last.HasTagged, k.last.Listing
	n.Instances = slices.Clone(n.Instances)
	for i := range n.Instances {
		n.Instances[i].Age += time.Since(k.began).Seconds()
	}
	n.EpochAge += time.Since(k.ended).Seconds()
	return n, true
}

// addChange adds to n the tags for one line of p2pcache.rows_after, as p2pcache.tags_of_few_rows
// would compute them. It returns false if the line needs a full poll.
func (k *knownState) addChange(n *news, change string) (ok bool) {
	fields := strings.Split(change, "|")
	table, isKnown := k.tables[fields[0]]
	if !isKnown || len(fields) != 5 || fields[1] != table.Layout {
		return false
	}
	mask, maskErr := strconv.ParseInt(cmp.Or(fields[2], "-1"), 10, 64)
	width, widthErr := strconv.Atoi(fields[3])
	hashes := strings.Fields(fields[4])
	if maskErr != nil || widthErr != nil || width < 1 || len(hashes) < width {
		return false
	}
	if fields[2] != "" { // the first element has only the mask
		hashes = hashes[width:]
	}

	n.ChangesTagged = n.ChangesTagged || table.IsTagged
	for _, shape := range table.Shapes {
		tag := fields[0] + "/" + shape.ID
		switch {
		case shape.Mask&mask == 0, shape.Key > width:
		case shape.Key == 0:
			n.Tags = append(n.Tags, tag)
		default:
			for i := shape.Key - 1; i < len(hashes); i += width {
				n.Tags = append(n.Tags, tag+"/"+hashes[i])
			}
		}
	}
	return true
}
