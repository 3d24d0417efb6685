// Command shop is a service to copy. It serves the pages of products and categories from SQLite or
// PostgreSQL. Its replicas share the caches in shop.go: they read each product once, and show a
// change as soon as it is made. It has readiness, metrics, the dashboard, traces, a graceful
// shutdown, tests, and a Deployment in kubernetes.yaml.
//
// "go run ./shop" runs it alone. To start three replicas, run these in a terminal each:
//
//	export P2PCACHE_JOIN=127.0.0.1:7946,127.0.0.1:7947,127.0.0.1:7948 # in all terminals
//	P2PCACHE_GOSSIP=127.0.0.1:7946 go run ./shop
//	P2PCACHE_GOSSIP=127.0.0.1:7947 go run ./shop -web :8081 -staff 127.0.0.1:9081
//	P2PCACHE_GOSSIP=127.0.0.1:7948 go run ./shop -web :8082 -staff 127.0.0.1:9082
//
// Add a product at one of them, look at it at the others, and open the dashboard at
// http://127.0.0.1:9080/:
//
//	curl -X PUT -d '{"name":"Cup","category":"tea","cents":300}' http://127.0.0.1:9080/products/cup
//	curl http://127.0.0.1:8081/products/cup
//	curl http://127.0.0.1:8082/categories/tea
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

// shutdownTimeout is for the open requests. It is part of the grace period in kubernetes.yaml.
const shutdownTimeout = 10 * time.Second

var (
	database = flag.String("db", "", "a postgres:// URL, or a file of SQLite (default: $DATABASE_URL, or shop.db)")
	web      = flag.String("web", ":8080", "address for customers")
	staff    = flag.String("staff", "127.0.0.1:9080", "loopback address for changes and the dashboard, which need no login")
	monitor  = flag.String("monitor", "", "address for probes and metrics from other machines (default: none)")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		slog.Error("the shop is closed", "error", err)
		os.Exit(1)
	}
}

// run starts what the loaders need, then the member, its caches and the servers. They stop in the
// reverse order.
func run(ctx context.Context) error {
	stopTracing, err := startTracing(ctx)
	if err != nil {
		return err
	}
	defer stopTracing()
	db, err := openCatalog(cmp.Or(*database, os.Getenv("DATABASE_URL"), "shop.db"))
	if err != nil {
		return err
	}
	defer db.Close()

	cfg, err := node.ConfigFromEnv()
	if err != nil {
		return err
	}
	cfg.RequestContext, cfg.TraceParent = continueTrace, traceParent
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer n.Leave(context.Background()) // hands off the entries; ctx has ended by then

	s, err := newShop(n, db)
	if err != nil {
		return err
	}
	admin := nodeadmin.Handler(n)
	servers := []*http.Server{{Addr: *web, Handler: s.forCustomers()}, {Addr: *staff, Handler: s.forStaff(admin)}}
	if *monitor != "" {
		servers = append(servers, &http.Server{Addr: *monitor, Handler: forMonitors(admin)})
	}
	return serve(ctx, servers)
}

// serve runs the servers until ctx ends. They start in their order, so no probe succeeds before
// customers can connect.
func serve(ctx context.Context, servers []*http.Server) error {
	failed := make(chan error, len(servers))
	for _, s := range servers {
		listener, err := net.Listen("tcp", s.Addr)
		if err != nil {
			return err
		}
		s.ReadHeaderTimeout = 5 * time.Second
		go func() { failed <- s.Serve(listener) }()
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	limit, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	var errs []error
	for _, s := range servers {
		errs = append(errs, s.Shutdown(limit))
	}
	return errors.Join(errs...)
}
