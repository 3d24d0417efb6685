// Package service is an HTTP service for users and their teams, without its cache. The programs
// beside it each add one, so they show what a cache costs in code.
//
//	GET /users/{id}    a user
//	PUT /users/{id}    creates or changes one: {"name": "Tom", "team": "red"}
//	GET /teams/{name}  the users of a team
//	GET /queries       how many reads this process has sent to the database
package service

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"net/http"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

var (
	web  = flag.String("web", "127.0.0.1:8080", "where this program serves")
	file = flag.String("db", "users.db", "the SQLite database that all processes share")
)

// Main opens the database, and calls run with a context that ends on SIGINT or SIGTERM.
func Main(run func(context.Context, *DB) error) {
	flag.Parse()
	db, err := open(*file)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err = run(ctx, db)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// Cache is what the service needs of a cache.
type Cache struct {
	User       func(ctx context.Context, id int) (User, error)
	Team       func(ctx context.Context, name string) ([]User, error)
	Invalidate func(ctx context.Context, id int, oldTeam, newTeam string) error
}

// Serve serves requests until ctx ends.
func Serve(ctx context.Context, db *DB, cache Cache) error {
	mux := http.NewServeMux()
	mux.Handle("GET /users/{id}", handler(func(r *http.Request) (any, error) {
		id, err := strconv.Atoi(r.PathValue("id"))
		if err != nil {
			return nil, errors.Join(errBadRequest, err)
		}
		return cache.User(r.Context(), id)
	}))
	mux.Handle("PUT /users/{id}", handler(func(r *http.Request) (any, error) { return save(r, db, cache) }))
	mux.Handle("GET /teams/{name}", handler(func(r *http.Request) (any, error) { return cache.Team(r.Context(), r.PathValue("name")) }))
	mux.Handle("GET /queries", handler(func(*http.Request) (any, error) { return db.queries.Load(), nil }))

	server := &http.Server{Addr: *web, Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

func save(r *http.Request, db *DB, cache Cache) (u User, err error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err := errors.Join(err, json.NewDecoder(r.Body).Decode(&u)); err != nil {
		return u, errors.Join(errBadRequest, err)
	}
	u.ID = id
	ctx := context.WithoutCancel(r.Context()) // a client that leaves must not skip the invalidation
	oldTeam, err := db.save(ctx, u)
	return u, errors.Join(err, cache.Invalidate(ctx, id, oldTeam, u.Team))
}

var errBadRequest = errors.New("bad request")

// handler answers with JSON.
type handler func(*http.Request) (any, error)

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch result, err := h(r); {
	case errors.Is(err, sql.ErrNoRows):
		http.NotFound(w, r)
	case errors.Is(err, errBadRequest):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(result) // it fails if the client has left
	}
}
