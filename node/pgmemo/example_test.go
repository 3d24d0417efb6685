package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// This example caches a query without any invalidation code. It needs a PostgreSQL database with a
// table users (id int PRIMARY KEY, name text).
func Example() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	// This is idempotent, so it can run in a migration or at every start.
	if _, err := pool.Exec(ctx, pgmemo.Schema+"SELECT p2pcache.watch('users')"); err != nil {
		log.Fatal(err)
	}

	n, err := node.New(node.Config{}) // in a cluster, use node.Start
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	db, err := pgmemo.Follow(ctx, n, tags, pool, pgmemo.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	names, err := memo.New(tags, "names", memo.Config[int, string]{
		GroupConfig: node.GroupConfig{TTL: time.Hour, NegativeTTL: time.Hour},
		Load: func(ctx context.Context, id int) (name string, err error) {
			// Query through db, with the loader's context.
			err = db.QueryRow(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
			if errors.Is(err, pgx.ErrNoRows) {
				err = node.ErrNotFound // an INSERT invalidates this result too
			}
			return name, err
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.Get(ctx, 1))

	// A commit from any client invalidates the value. Sync waits until that has happened.
	if _, err := pool.Exec(ctx, "UPDATE users SET name = 'Thomas' WHERE id = 1"); err != nil {
		log.Fatal(err)
	}
	if err := db.Sync(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.Get(ctx, 1))
}

// With Each, a write of one user reloads one name, and not all that were loaded with it.
func ExampleEach() {
	var tags *memo.Tags // from memo.NewTags
	var db *pgmemo.DB   // from Follow

	names, err := memo.New(tags, "names", memo.Config[int, string]{
		LoadMany: func(ctx context.Context, ids []int) (map[int]string, error) {
			const query = "SELECT id, name FROM users WHERE id = ANY($1)"
			rows, _ := db.Query(ctx, query, pgmemo.Each(ids)) // rows has the error too
			found := make(map[int]string, len(ids))
			var id int
			var name string
			_, err := pgx.ForEachRow(rows, []any{&id, &name}, func() error {
				found[id] = name
				return nil
			})
			return found, err
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.GetMany(context.Background(), []int{1, 2, 3}))
}

// Explain finds queries that any write to a table would invalidate, and suggests a column to watch.
func ExampleDB_Explain() {
	var db *pgmemo.DB // from Follow

	info, err := db.Explain(context.Background(), "SELECT title FROM posts WHERE author_id = $1")
	if err != nil {
		log.Fatal(err) // wraps ErrUntracked if a loader may not run the query
	}
	for _, d := range info.Dependencies {
		if len(d.Columns) == 0 {
			fmt.Println("depends on the whole table", d.Table, d.Hint)
		}
	}
}
