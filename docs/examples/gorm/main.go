// Command gorm is an ordinary GORM application whose queries are cached by package sqlcache. Only
// this file knows of the cache: it watches the tables, and opens the database.
//
// This starts three members and a PostgreSQL server of their own, and prints what to try:
//
//	docs/examples/gorm/run.sh
//
// With another server, run "gorm -db URL -migrate" once, and then start each member with -db and
// the variables of node.ConfigFromEnv.
package main

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const (
	startTimeout = time.Minute
	stopTimeout  = 30 * time.Second
)

type options struct {
	database string
	migrate  bool
	web      string
}

func main() {
	var o options
	flag.StringVar(&o.database, "db", "", "connection string; if empty, PGHOST and the like are used")
	flag.BoolVar(&o.migrate, "migrate", false, "create and watch the tables, and exit")
	flag.StringVar(&o.web, "web", "127.0.0.1:8080", "loopback address for requests, which need no authentication")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		slog.Error("the example has stopped", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	if o.migrate {
		return migrate(ctx, o.database)
	}
	cfg, err := node.ConfigFromEnv()
	if err != nil {
		return err
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer n.Leave(context.Background()) // hands off the entries; ctx has ended by then

	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	cache, err := sqlcache.New(starting, n, o.database, sqlcache.Config{})
	if err != nil {
		return err
	}
	defer cache.Close()
	pool := cache.Open() // in place of sql.Open("pgx", o.database)
	defer pool.Close()
	db, err := openGORM(pool)
	if err != nil {
		return err
	}
	return serve(ctx, n, cache, library{db}, o.web)
}

func openGORM(pool *sql.DB) (*gorm.DB, error) {
	config := &gorm.Config{TranslateError: true, Logger: logger.Discard} // the callers log errors
	return gorm.Open(postgres.New(postgres.Config{Conn: pool}), config)
}

// migrate is idempotent. The application's tables come first, so that watch_all finds them.
func migrate(ctx context.Context, dsn string) error {
	pool, err := sql.Open("pgx", dsn)
	if err != nil {
		return err
	}
	defer pool.Close()
	db, err := openGORM(pool)
	if err != nil {
		return err
	}
	if err := createTables(db.WithContext(ctx)); err != nil {
		return err
	}
	_, err = pool.ExecContext(ctx, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	return err
}

// serve answers requests until ctx ends.
func serve(ctx context.Context, n *node.Node, cache *sqlcache.Cache, l library, address string) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /authors/{id}", l.showAuthor)
	mux.HandleFunc("POST /authors/{id}/books", l.addBook)
	mux.HandleFunc("GET /sqlcache", func(w http.ResponseWriter, r *http.Request) {
		reply(w, r, map[string]any{"Stats": cache.Stats(), "Statements": cache.Statements()}, nil)
	})
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	fmt.Printf("ready web=%s gossip=%s\n", listener.Addr(), n.Self().GossipAddr)

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return server.Shutdown(stopping)
}
