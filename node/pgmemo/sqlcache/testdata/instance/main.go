// Instance is a program with sqlcache that builds with this tree, and with each release that has
// sqlcache. It prints its gossip address, and then answers each line of its input with one line.
//
//	instance DSN [SEED]
package main

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const patience = time.Minute

func main() {
	ctx := context.Background()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	check(err)
	if len(os.Args) > 2 {
		check(n.Join(ctx, os.Args[2]))
	}
	plain, err := sql.Open("pgx", os.Args[1])
	check(err)
	_, err = plain.ExecContext(ctx, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	check(err)
	cache, err := sqlcache.New(ctx, n, os.Args[1], sqlcache.Config{LookupTimeout: patience, WriteTimeout: patience})
	check(err)
	db := cache.Open()
	fmt.Println(n.Self().GossipAddr)

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var answer string
		switch lines.Text() {
		case "write":
			err = db.QueryRowContext(ctx, "UPDATE counters SET n = n + 1 WHERE id = 1 RETURNING n").Scan(&answer)
		case "read":
			err = db.QueryRowContext(ctx, "SELECT n FROM counters WHERE id = $1", 1).Scan(&answer)
		case "hits":
			answer = fmt.Sprint(n.Stats().SQLCaches[0].Hits)
		case "members":
			answer = fmt.Sprint(len(n.Members()))
		}
		check(err)
		fmt.Println(answer)
	}
	check(cache.Close())
	check(n.Leave(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
