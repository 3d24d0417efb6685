package main

import (
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/docs/examples/blog/store"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

func (b *blog) forReaders() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /posts/{id}", b.showPost)
	return mux
}

// forAdmins has no authentication, so it belongs on a loopback address.
func (b *blog) forAdmins() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /posts/{id}", b.updatePost)
	mux.HandleFunc("GET /pgmemo", b.showStatus)
	return mux
}

func (b *blog) showPost(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	html, err := b.pages.Get(r.Context(), id)
	switch {
	case errors.Is(err, node.ErrNotFound):
		http.NotFound(w, r)
	case errors.Is(err, pgmemo.ErrBehind):
		// This member has lost touch with the database, so its pages may be stale.
		http.Error(w, "please try again later", http.StatusServiceUnavailable)
	case err != nil:
		fail(w, err)
	default:
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_, _ = io.WriteString(w, html) // it fails if the reader is gone
	}
}

// updatePost answers 204 once no member serves a page with the old post, because its queries run
// through pgmemo's DB.
func (b *blog) updatePost(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	d, err := readDraft(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	rows, err := b.queries.UpdatePost(r.Context(), store.UpdatePostParams{ID: id, Title: d.Title, Body: d.Body})
	if err != nil {
		fail(w, err)
		return
	}
	if rows == 0 {
		http.NotFound(w, r)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// draft is the new text of a post.
type draft struct {
	Title string `json:"title"`
	Body  string `json:"body"`
}

func readDraft(r io.Reader) (draft, error) {
	var d draft
	if err := json.NewDecoder(r).Decode(&d); err != nil {
		return d, err
	}
	if d.Title == "" {
		return d, errors.New("a post needs a title")
	}
	if strings.ContainsRune(d.Title+d.Body, 0) { // PostgreSQL cannot store it
		return d, errors.New("a post cannot contain the character NUL")
	}
	return d, nil
}

// showStatus shows how this member follows the database, and what its queries depend on.
func (b *blog) showStatus(w http.ResponseWriter, _ *http.Request) {
	status := struct {
		Stats   pgmemo.Stats
		Queries []pgmemo.QueryInfo
	}{b.db.Stats(), b.db.Queries()}

	w.Header().Set("Content-Type", "application/json")
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	_ = encoder.Encode(status) // it fails if the client is gone
}

func fail(w http.ResponseWriter, err error) {
	slog.Error("a request failed", "error", err)
	http.Error(w, "internal error", http.StatusInternalServerError)
}
