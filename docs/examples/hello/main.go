// Command hello squares numbers, in as many processes as you start. They share one cache.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func main() {
	web := flag.String("web", "127.0.0.1:8080", "where this program serves")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *web); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, web string) error {
	cfg, err := node.ConfigFromEnv()
	if err != nil {
		return err
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer n.Leave(context.Background()) // hands off the entries; ctx has ended by then

	squares, err := n.NewGroup("squares", node.GroupConfig{TTL: time.Minute, Load: square})
	if err != nil {
		return err
	}
	http.HandleFunc("GET /{number}", func(w http.ResponseWriter, r *http.Request) {
		v, err := squares.Get(r.Context(), r.PathValue("number"))
		switch {
		case errors.Is(err, node.ErrNotFound):
			http.NotFound(w, r)
		case err != nil:
			http.Error(w, err.Error(), http.StatusBadGateway)
		default:
			fmt.Fprintf(w, "%s\n", v.Data)
		}
	})

	server := &http.Server{Addr: web, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

func square(_ context.Context, key string) (node.Value, error) {
	x, err := strconv.Atoi(key)
	if err != nil {
		return node.Value{}, node.ErrNotFound
	}
	log.Printf("working out %d", x)
	return node.Value{Data: fmt.Append(nil, x*x)}, nil
}
