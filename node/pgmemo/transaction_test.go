//go:build unix

package pgmemo_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetOrLoadTracksItsQueriesAndCachesNothingFromATransaction(t *testing.T) {
	c := startCluster(t, startDatabase(t, increments), 2, syncOnly)
	var counts, pages []*memo.Cache[int, int]
	for _, m := range c.members {
		cfg := memo.Config[int, int]{GroupConfig: node.GroupConfig{LoadTimeout: patience}}
		counts = append(counts, must(memo.New(m.tags, "counts", cfg))(t))
		pages = append(pages, must(memo.New(m.tags, "pages", cfg))(t))
	}
	nodetest.WaitAgreed(t, c.members[0].node, c.members[1].node)
	type querier interface {
		QueryRow(context.Context, string, ...any) pgx.Row
	}
	queries := 0
	want := func(member int, from querier, count, wantQueries int) {
		t.Helper()
		got, err := pages[member].GetOrLoad(within(t), 1, func(ctx context.Context) (int, error) {
			return counts[member].GetOrLoad(ctx, 1, func(ctx context.Context) (count int, err error) {
				queries++
				err = from.QueryRow(ctx, countCounter, 1).Scan(&count)
				return count, err
			})
		})
		if got != count || err != nil || queries != wantQueries {
			t.Fatalf("got %d, %v after %d queries, want %d after %d", got, err, queries, count, wantQueries)
		}
	}
	first, second := c.members[0].db, c.members[1].db

	tx := must(first.Begin(within(t)))(t)
	defer tx.Rollback(within(t))
	must(tx.Exec(within(t), increment))(t)
	want(0, tx, 1, 1)
	want(0, must(tx.Begin(within(t)))(t), 1, 2)
	want(1, second, 0, 3)
	want(0, first, 0, 3)

	if err := tx.Commit(within(t)); err != nil {
		t.Fatal(err)
	}
	want(0, first, 1, 4)
	want(1, second, 1, 4)
}

func TestTheLoaderOfAPlainGroupMayBeginATransaction(t *testing.T) {
	m := startCluster(t, startDatabase(t, increments), 1, syncOnly).members[0]
	loads := 0
	load := func(ctx context.Context, _ string) (node.Value, error) {
		loads++
		return node.Value{}, pgx.BeginFunc(ctx, m.db, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, "SELECT 1")) })
	}
	g := must(m.node.NewGroup("plain", node.GroupConfig{Load: load, LoadTimeout: patience}))(t)
	nodetest.WaitAgreed(t, m.node)
	for range 2 {
		if must(g.Get(within(t), "key"))(t); loads != 1 {
			t.Errorf("%d loads", loads)
		}
	}
}
