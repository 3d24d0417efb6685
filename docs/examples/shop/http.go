package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strconv"

	"github.com/p2pcache/p2pcache/node"
)

func (s *shop) forCustomers() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /products/{id}", s.show)
	mux.HandleFunc("GET /categories/{category}", s.show)
	return mux
}

func (s *shop) forStaff(admin http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /products/{id}", s.change)
	mux.Handle("/", admin)
	return mux
}

// forMonitors has only the paths of the admin handler that show no keys, and change nothing.
func forMonitors(admin http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", admin)
	mux.Handle("GET /readyz", admin)
	mux.Handle("GET /metrics", admin)
	return mux
}

func (s *shop) show(w http.ResponseWriter, r *http.Request) {
	ctx, span := tracer.Start(continueTrace(r), r.Pattern)
	defer span.End()
	number, err := strconv.ParseUint(cmp.Or(r.FormValue("page"), "0"), 10, 16)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	page, err := s.pages.Get(ctx, address{r.PathValue("id"), listing{r.PathValue("category"), uint16(number)}})
	switch {
	case errors.Is(err, node.ErrNotFound):
		http.NotFound(w, r)
	case err != nil:
		fail(w, err)
	default:
		_, _ = io.WriteString(w, page) // it fails if the customer is gone
	}
}

func (s *shop) change(w http.ResponseWriter, r *http.Request) {
	var p product
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&p); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.ID = r.PathValue("id")
	if err := s.update(r.Context(), p); err != nil {
		fail(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func fail(w http.ResponseWriter, err error) {
	slog.Error("a request failed", "error", err)
	http.Error(w, "please try again", http.StatusServiceUnavailable)
}
