// Command blog serves pages from PostgreSQL through the caches in blog.go. It has no invalidation
// code, and yet all its members show a change of the database, from any client. The queries in
// package store are as sqlc has generated them.
//
// This starts three members and a PostgreSQL server of their own, and prints what to try:
//
//	docs/examples/blog/run.sh
//
// With another server, run "blog -db URL -migrate" once, and then start each member with -db and
// the variables of node.ConfigFromEnv.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

//go:embed schema.sql
var schema string

const (
	startTimeout = time.Minute
	stopTimeout  = 30 * time.Second
)

type options struct {
	database   string
	migrate    bool
	web, admin string
}

func main() {
	var o options
	flag.StringVar(&o.database, "db", "", "connection string; if empty, PGHOST and the like are used")
	flag.BoolVar(&o.migrate, "migrate", false, "create and watch the tables, and exit")
	flag.StringVar(&o.web, "web", "127.0.0.1:8080", "address for readers")
	flag.StringVar(&o.admin, "admin", "127.0.0.1:9080", "loopback address for writes and the status")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		slog.Error("the blog has stopped", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	pool, err := pgxpool.New(ctx, o.database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if o.migrate {
		return migrate(ctx, pool)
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

	tags, err := memo.NewTags(n, node.GroupConfig{MaxBytes: 16 << 20, Replicas: 2})
	if err != nil {
		return err
	}

	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	db, err := pgmemo.Follow(starting, n, tags, pool, pgmemo.Config{})
	if err != nil {
		return err
	}
	defer db.Close()
	b, err := newBlog(tags, db)
	if err != nil {
		return err
	}
	return serve(ctx, n, b, o)
}

// migrate is idempotent. The schema of pgmemo comes first, because ours calls its function watch.
func migrate(ctx context.Context, pool *pgxpool.Pool) error {
	if _, err := pool.Exec(ctx, pgmemo.Schema); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, schema)
	return err
}

// serve answers requests until ctx ends.
func serve(ctx context.Context, n *node.Node, b *blog, o options) error {
	web, err := net.Listen("tcp", o.web)
	if err != nil {
		return err
	}
	defer web.Close()
	admin, err := net.Listen("tcp", o.admin)
	if err != nil {
		return err
	}
	defer admin.Close()

	webServer := &http.Server{Handler: b.forReaders(), ReadHeaderTimeout: 5 * time.Second}
	adminServer := &http.Server{Handler: b.forAdmins(), ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 2)
	go func() { failed <- webServer.Serve(web) }()
	go func() { failed <- adminServer.Serve(admin) }()
	fmt.Printf("ready web=%s admin=%s gossip=%s\n", web.Addr(), admin.Addr(), n.Self().GossipAddr)

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return errors.Join(webServer.Shutdown(stopping), adminServer.Shutdown(stopping))
}
