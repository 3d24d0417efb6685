package sqlcache_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// This example changes only how a program opens its database. It needs a table users (id int
// PRIMARY KEY, name text), and P2PCACHE_SQL_WATCH=all.
func Example() {
	ctx := context.Background()
	sql.Register("cached", sqlcache.Wrap(&pq.Driver{}, sqlcache.Config{}))
	db, err := sql.Open("cached", os.Getenv("DATABASE_URL")) // pass it to GORM, sqlx, ent or bun
	if err != nil {
		log.Fatal(err)
	}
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

// A program that uses pgx wraps that. This one also compares 1 % of its hits with the database.
func ExampleWrap() {
	sql.Register("cached-pgx", sqlcache.Wrap(stdlib.GetDefaultDriver(), sqlcache.Config{Verify: 0.01}))
	db, err := sql.Open("cached-pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}

// This example lists the queries that go to the database, the most frequent first.
func ExampleCache_Statements() {
	var cache *sqlcache.Cache // from Of or New

	for _, s := range cache.Statements() {
		if s.Reason != "" {
			fmt.Printf("%d times %s: %s\n", s.Passed, s.SQL, s.Reason)
		}
	}
}
