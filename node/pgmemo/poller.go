package pgmemo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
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
)

// poller invalidates what has changed in the database. Only the follower's goroutine uses it.
type poller struct {
	tags         *memo.Tags
	names        tagNames
	cursors      *cursors
	pool         *pgxpool.Pool // of its own, so that polls do not wait behind the program's queries
	queryTimeout time.Duration
}

func newPoller(n *node.Node, tags *memo.Tags, pool *pgxpool.Pool, names tagNames, cfg Config) (*poller, error) {
	config := pool.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = 1, 0, 0
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	own, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	c, err := newCursors(n, cfg.group())
	if err != nil {
		own.Close()
		return nil, err
	}
	return &poller{tags: tags, names: names, cursors: c, pool: own, queryTimeout: max(cfg.MaxLag/3, minQueryTimeout)}, nil
}

func (p *poller) close() error {
	p.pool.Close()
	return p.cursors.close()
}

// outcome is what a poll has done.
type outcome struct {
	queryTime time.Duration
	tags      int    // how many it has invalidated
	reset     string // why it has invalidated everything, if it has
}

// news is the result of p2pcache.changes_since.
type news struct {
	cursor
	Tags  []string
	Reset string
}

// poll invalidates the tags of the commits since the cursor. A full poll also looks for DDL.
func (p *poller) poll(ctx context.Context, isFull bool) (outcome, error) {
	since, err := p.cursors.read(ctx)
	if err != nil {
		return outcome{}, err
	}
	began := time.Now()
	n, err := p.query(ctx, since.Snapshot, isFull)
	o := outcome{queryTime: time.Since(began)}
	if err != nil {
		return o, err
	}

	isLocal, mustReset := p.cursors.locality(since)
	n.IsLocal = isLocal
	reset := n.Reset
	switch {
	case since.Epoch != n.Epoch:
		reset = p.cursors.explainEpoch(since, n.cursor)
	case mustReset:
		reset = "a member began to follow while it was alone"
	}
	tags := []string{p.names.all()}
	if reset == "" {
		tags = p.names.prefixed(n.Tags)
	}
	if len(tags) > 0 {
		ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
		defer cancel()
		if err := p.tags.Remove(ctx, tags...); err != nil {
			return o, err
		}
	}
	o.tags, o.reset = len(tags), reset
	p.cursors.advance(ctx, n.cursor, len(tags) > 0)
	return o, nil
}

// query calls p2pcache.poll until that has a result.
func (p *poller) query(ctx context.Context, since snapshot, isFull bool) (*news, error) {
	ctx, cancel := context.WithTimeout(ctx, p.queryTimeout)
	defer cancel()
	conn, err := p.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Release()

	const maxTries = 3 // one may note DDL, and one may begin an epoch
	for try := range maxTries {
		// The simple protocol works through PgBouncer. If the role's default were SERIALIZABLE, the
		// poll could make writers fail. A snapshot has only numbers, so it needs no quoting.
		sql := fmt.Sprintf("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; SELECT p2pcache.poll('%s', %t)", since, isFull && try == 0)
		results, err := conn.Conn().PgConn().Exec(ctx, sql).ReadAll()
		if err != nil {
			return nil, err
		}
		if result := results[1].Rows[0][0]; result != nil {
			n := new(news)
			return n, json.Unmarshal(result, n)
		}
	}
	return nil, errors.New("the epoch of the database keeps changing")
}
