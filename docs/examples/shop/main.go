// Command shop serves the pages of products and categories from a SQLite database. Its replicas
// share the caches in shop.go: they read each product once, and show a change as soon as it is
// made. Start three:
//
//	go run ./shop
//	go run ./shop -web :8081 -staff 127.0.0.1:9081 -gossip 127.0.0.1:7947 -join 127.0.0.1:7946
//	go run ./shop -web :8082 -staff 127.0.0.1:9082 -gossip 127.0.0.1:7948 -join 127.0.0.1:7946
//
// Add a product at one of them, look at it at another, and see what the replicas do:
//
//	curl -X PUT -d '{"name":"Cup","category":"tea","cents":300}' http://127.0.0.1:9080/products/cup
//	curl http://127.0.0.1:8081/products/cup
//	curl http://127.0.0.1:8082/categories/tea
//	p2pcache stats --server 127.0.0.1:9080
package main

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func main() {
	db := flag.String("db", "shop.db", "the database file")
	web := flag.String("web", ":8080", "address for customers")
	staff := flag.String("staff", "127.0.0.1:9080", "address for changes, metrics and the tools of p2pcache")
	gossip := flag.String("gossip", "127.0.0.1:7946", "address at which replicas find each other")
	join := flag.String("join", "", "gossip address of any other replica")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *db, *web, *staff, *gossip, *join); err != nil {
		slog.Error("the shop is closed", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, path, web, staff, gossip, join string) error {
	db, err := openCatalog(path)
	if err != nil {
		return err
	}
	defer db.Close()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: gossip, Logger: node.Slog(slog.Default())})
	if err != nil {
		return err
	}
	defer n.Close()
	s, err := newShop(n, db)
	if err != nil {
		return err
	}
	if join != "" {
		if err := n.Join(ctx, join); err != nil {
			slog.Warn("the other replica does not answer yet", "error", err) // the node keeps trying
		}
	}
	return serve(ctx, n, &http.Server{Addr: web, Handler: s.forCustomers()}, &http.Server{Addr: staff, Handler: s.forStaff(n)})
}

// serve runs the servers until ctx ends. Then the node hands over what it holds, so that the other
// replicas need not read it again.
func serve(ctx context.Context, n *node.Node, servers ...*http.Server) error {
	failed := make(chan error, len(servers))
	for _, s := range servers {
		s.ReadHeaderTimeout = 5 * time.Second
		go func() { failed <- s.ListenAndServe() }()
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	limit, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var errs []error
	for _, s := range servers {
		errs = append(errs, s.Shutdown(limit))
	}
	return errors.Join(append(errs, n.Leave(limit))...)
}
