//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// batchCache is a cache with a LoadMany, on the only member of a cluster.
type batchCache[K comparable] struct {
	cluster *cluster
	cache   *memo.Cache[K, string]
	keys    []K

	mu     sync.Mutex // guards following
	loaded []K
}

type batchQuery[K any] func(ctx context.Context, db *pgmemo.DB, keys []K) (string, error)

// newBatchCache loads some keys in one batch. The value of each is the whole result of the query.
func newBatchCache[K comparable](t *testing.T, c *cluster, keys []K, query batchQuery[K]) *batchCache[K] {
	t.Helper()
	b, m := &batchCache[K]{cluster: c, keys: keys}, c.members[0]
	b.cache = must(memo.New(m.tags, fmt.Sprint("batch", c.count.Add(1)), memo.Config[K, string]{
		GroupConfig: node.GroupConfig{TTL: time.Hour},
		LoadMany: func(ctx context.Context, keys []K) (map[K]string, error) {
			b.mu.Lock()
			b.loaded = append(b.loaded, keys...)
			b.mu.Unlock()
			result, err := query(ctx, m.db, keys)
			values := make(map[K]string)
			for _, key := range keys {
				values[key] = result
			}
			return values, err
		},
	}))(t)
	must(b.cache.GetMany(within(t), keys))(t)
	return b
}

// withEach passes the keys as the first argument.
func withEach[K any](sql string, more ...any) batchQuery[K] {
	return func(ctx context.Context, db *pgmemo.DB, keys []K) (string, error) {
		return format(db.Query(ctx, sql, append([]any{pgmemo.Each(keys)}, more...)...))
	}
}

// reloads checks which keys a write invalidates. want is in the order of the cache's keys.
func (b *batchCache[K]) reloads(t *testing.T, write string, want ...K) {
	t.Helper()
	b.cluster.change(t, write)
	b.loaded = nil
	must(b.cache.GetMany(within(t), b.keys))(t)
	got := slices.DeleteFunc(slices.Clone(b.keys), func(key K) bool { return !slices.Contains(b.loaded, key) })
	if !slices.Equal(got, want) {
		t.Errorf("after %s: loaded %v, want %v", write, got, want)
	}
}

// touchProduct writes a row, whichever of its columns a query uses.
func touchProduct(id int) string {
	return fmt.Sprintf("WITH old AS (DELETE FROM products WHERE id = %d RETURNING *) INSERT INTO products TABLE old", id)
}

// The rows of one key must not be able to affect another key.
func TestEachAppliesOnlyToIndependentKeys(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	const byID = " FROM products WHERE id = ANY ($1)"
	const byCategory = " FROM products WHERE category = ANY ($1)"
	const pairs = " FROM products a JOIN products b ON "
	own, all := []int{2}, []int{1, 2, 9}

	// The write changes the product 2, which is in the category 1.
	for sql, want := range map[string][]int{
		"SELECT id, name" + byID:                                         own,
		"SELECT name, id::bigint" + byID + " AND stock >= 0":             own,
		"SELECT DISTINCT id" + byID + " ORDER BY 1":                      own,
		"SELECT * FROM named WHERE id = ANY ($1)":                        own,
		"SELECT * FROM (SELECT id" + byID + ") p":                        own,
		"SELECT category, sum(stock)" + byCategory + " GROUP BY 1":       {1},
		"SELECT a.id" + pairs + "b.id = a.id WHERE a.id = ANY ($1)":      own,
		"SELECT i FROM unnest($1::int[]) i JOIN products ON id = i":      own,
		"SELECT id FROM products WHERE id IN (SELECT unnest($1::int[]))": own,

		`SELECT c.id, p.name FROM categories c LEFT JOIN products p ON p.category = c.id
			WHERE c.id = ANY ($1)`: {1},
		`SELECT c.id, ARRAY(SELECT name FROM products WHERE category = c.id ORDER BY id LIMIT 1)
			FROM categories c WHERE id = ANY ($1)`: {1},

		"SELECT name" + byID:                                                    all,
		"SELECT name" + byID + " ORDER BY id":                                   all,
		"SELECT id + 1" + byID:                                                  all,
		"SELECT id" + byID + " LIMIT 2":                                         all,
		"SELECT id" + byID + " OFFSET 1":                                        all,
		"SELECT * FROM (SELECT id" + byID + " LIMIT 2) p":                       all,
		"SELECT min(id)" + byID:                                                 all,
		"SELECT id, count(*)" + byID + " GROUP BY ROLLUP (id)":                  all,
		"SELECT id, rank() OVER (ORDER BY stock)" + byID:                        all,
		"SELECT DISTINCT ON (category) id" + byID:                               all,
		"SELECT id" + byID + " EXCEPT SELECT 1":                                 all,
		"SELECT id" + byID + " OR id = 3":                                       all,
		"SELECT id" + byID + " OR stock = 3":                                    all,
		"SELECT id, (SELECT sum(stock)" + byID + ")" + byID:                     all,
		"SELECT id, (SELECT sum(stock)" + byID + ") FROM categories":            all,
		"SELECT id" + byID + " AND category = ANY ($1)":                         all,
		"SELECT p.id, i FROM unnest($1::int[]) i, (SELECT id" + byID + ") p":    all,
		"SELECT a.id" + pairs + "b.category = a.category WHERE a.id = ANY ($1)": {1, 2},
		"SELECT b.id" + pairs + "b.category = a.category WHERE a.id = ANY ($1)": all,
		"SELECT a.id" + pairs + "b.id IN (a.id, 2) WHERE a.id = ANY ($1)":       all,
		"WITH p AS (SELECT id" + byID + ") SELECT a.id FROM p a, p b":           all,
	} {
		t.Run(sql, func(t *testing.T) {
			newBatchCache(t, c, all, withEach[int](sql)).reloads(t, touchProduct(2), want...)
		})
	}
}

func TestEachKeepsTheOtherDependenciesOfAValue(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	const joined = "SELECT * FROM named WHERE id = ANY ($1)"
	b := newBatchCache(t, c, []int{1, 2, 9}, withEach[int](joined))
	b.reloads(t, touchProduct(3))
	b.reloads(t, "UPDATE categories SET name = 'hot' WHERE id = 1", 1, 2)
	b.reloads(t, "INSERT INTO products (id) VALUES (9)", 9)
	b.reloads(t, "UPDATE products SET id = 8 WHERE id = 2", 2)
	b.reloads(t, "INSERT INTO products (id) SELECT generate_series(100, 600)", 1, 2, 9)
	if info := c.members[0].db.Queries()[0]; info.EachRuns != info.Runs {
		t.Errorf("got %+v, want Each in all runs", info)
	}

	const ofTenant = "SELECT id, amount FROM lines WHERE tenant = $2 AND id = ANY ($1)"
	b = newBatchCache(t, c, []int{1, 2}, withEach[int](ofTenant, "a"))
	b.reloads(t, "UPDATE lines SET amount = 0 WHERE tenant = 'b'")
	b.reloads(t, "UPDATE lines SET amount = 0 WHERE tenant = 'a' AND id = 1", 1)

	const ofTenants = "SELECT id, amount FROM lines WHERE tenant = ANY ($2) AND id = ANY ($1)"
	b = newBatchCache(t, c, []int{1, 2}, withEach[int](ofTenants, []string{"a", "b"}))
	b.reloads(t, "UPDATE lines SET amount = 1 WHERE tenant = 'b'", 1)
}

func TestEachNeedsTheKeysOfTheBatch(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	const sql = "SELECT id FROM products WHERE id = ANY ($1)"
	keys := []int{1, 2}

	// If 1 and 2 are each other's partners, the IDs of the partners look like the keys.
	newBatchCache(t, c, keys, func(ctx context.Context, db *pgmemo.DB, ids []int) (string, error) {
		return format(db.Query(ctx, sql, pgmemo.Each(slices.Clone(ids))))
	}).reloads(t, touchProduct(2), 1, 2)
	if info := c.members[0].db.Queries()[0]; info.EachRuns != 0 {
		t.Errorf("got %+v, want Each in no run", info)
	}

	newBatchCache(t, c, keys, func(ctx context.Context, db *pgmemo.DB, ids []int) (string, error) {
		const both = "SELECT a.id, b.id FROM products a, products b WHERE a.id = ANY ($1) AND b.id = ANY ($2)"
		return format(db.Query(ctx, both, pgmemo.Each(ids), pgmemo.Each(ids)))
	}).reloads(t, touchProduct(2), 1, 2)

	newBatchCache(t, c, keys, func(ctx context.Context, db *pgmemo.DB, ids []int) (string, error) {
		slices.Reverse(ids)
		batch := &pgx.Batch{}
		for part := range slices.Chunk(ids, 1) {
			batch.Queue(strings.Replace(sql, "$1", "@ids", 1), pgx.StrictNamedArgs{"ids": pgmemo.Each(part)})
		}
		return "", db.SendBatch(ctx, batch).Close()
	}).reloads(t, touchProduct(2), 2)

	single := c.query(sql, pgmemo.Each(keys))
	single.is(t, "1;2")
	c.change(t, "DELETE FROM products WHERE id = 2")
	single.is(t, "1")
}

func TestAKeyOfEachNeedNotPrintLikeItsColumn(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	by := func(column string) string {
		return fmt.Sprintf("SELECT %[1]s FROM products WHERE %[1]s = ANY ($1)", column)
	}
	write := touchProduct(2)

	// The level 1 prints as "2".
	newBatchCache(t, c, []level{1, 2}, withEach[level](by("id"))).reloads(t, write, 2)

	first, second := ulid{0xa0, 15: 1}, ulid{0xa0, 15: 2}
	newBatchCache(t, c, []ulid{first, second}, withEach[ulid](by("ref"))).reloads(t, write, second)

	refs := []string{
		"a0000000-0000-0000-0000-000000000001",
		"a0000000-0000-0000-0000-000000000002",
		"A0000000000000000000000000000002",
	}
	newBatchCache(t, c, refs, withEach[string](by("ref"))).reloads(t, write, refs[1:]...)

	skus := []sku{"", "NULL", "a,b", sku(strings.Repeat("é", 300))}
	newBatchCache(t, c, skus, withEach[sku](by("sku"))).reloads(t, write, skus[3])

	// A null has no text, and a column that ignores case has no row tags.
	nullable := []pgtype.Int8{{}, {Int64: 2, Valid: true}, {Int64: 1, Valid: true}}
	newBatchCache(t, c, nullable, withEach[pgtype.Int8](by("id"))).reloads(t, write, nullable...)
	brands := []string{"ACME", "BEST"}
	newBatchCache(t, c, brands, withEach[string](by("brand"))).reloads(t, write, brands...)
}

func TestEachIsAnOrdinaryArgumentInAllModes(t *testing.T) {
	t.Parallel()
	d := startDatabase(t, shop)
	const sql = "SELECT id FROM products WHERE id = ANY ($1) ORDER BY id"
	const want = "1;3"
	ids, ctx := pgmemo.Each([]int{1, 3}), within(t)
	for _, mode := range testenv.First(2, []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	}) {
		t.Run(mode.String(), func(t *testing.T) {
			c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
			m := c.members[0]
			newBatchCache(t, c, []int{1, 2}, withEach[int](sql)).reloads(t, touchProduct(2), 2)

			expect := func(where, got, want string) {
				if got != want {
					t.Errorf("%s: got %q, want %q", where, got, want)
				}
			}
			expect("outside of a Load", must(format(m.db.Query(ctx, sql, ids)))(t), want)
			expect("nil", must(format(m.pool.Query(ctx, sql, pgmemo.Each[int](nil))))(t), "")

			named := strings.Replace(sql, "$1", "@ids", 1)
			expect("by name", must(format(m.pool.Query(ctx, named, pgx.NamedArgs{"ids": ids})))(t), want)

			check(t, pgx.BeginFunc(ctx, m.pool, func(tx pgx.Tx) error {
				got, err := format(tx.Query(ctx, sql, ids))
				expect("in a transaction", got, want)
				return err
			}))

			batch := &pgx.Batch{}
			batch.Queue(sql, ids).Query(func(rows pgx.Rows) error {
				got, err := format(rows, nil)
				expect("in a batch", got, want)
				return err
			})
			check(t, m.db.SendBatch(ctx, batch).Close())

			// The argument of an unwatched column reaches the pool as it is, and so does a type
			// that pgx does not know.
			c.query("SELECT id FROM products WHERE stock = ANY ($1)", pgmemo.Each([]int{7})).is(t, "3")
			c.query("SELECT count(*) FROM products WHERE state = ANY ($1)", pgmemo.Each([]string{"new"})).is(t, "3")

			m.tags.SetBypass(func(context.Context) bool { return true })
			b := newBatchCache(t, c, []int{1, 3}, withEach[int](sql))
			expect("bypassing", must(b.cache.GetMany(ctx, b.keys))(t)[1], want)
		})
	}
}
