package sqlcache_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"

	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// This example changes only how a program opens its database. It needs a table users (id int
// PRIMARY KEY, name text), and a migration that has run pgmemo.Schema and
// "SELECT p2pcache.watch_all()".
func Example() {
	ctx := context.Background()
	n, err := node.New(node.Config{}) // in a cluster, call n.Join before sqlcache.New
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	cache, err := sqlcache.New(ctx, n, os.Getenv("DATABASE_URL"), sqlcache.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	db := cache.Open() // pass it to GORM, sqlx, ent or bun, or use it directly
	defer db.Close()

	printName := func() {
		var name string
		err := db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = $1", 1).Scan(&name)
		fmt.Println(name, err)
	}
	printName() // a query that is repeated comes from the cache

	// This returns once no instance serves the old name.
	if _, err := db.ExecContext(ctx, "UPDATE users SET name = 'Thomas' WHERE id = 1"); err != nil {
		log.Fatal(err)
	}
	printName()
}

// A program that uses lib/pq keeps it, and so the types of its values and errors.
func ExampleCache_Connector() {
	var cache *sqlcache.Cache // from New

	base, err := pq.NewConnector(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db := sql.OpenDB(cache.Connector(base))
	defer db.Close()
}

// This example lists the queries that go to the database, the most frequent first.
func ExampleCache_Statements() {
	var cache *sqlcache.Cache // from New

	for _, s := range cache.Statements() {
		if s.Reason != "" {
			fmt.Printf("%d times %s: %s\n", s.Passed, s.SQL, s.Reason)
		}
	}
}
