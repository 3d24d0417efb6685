package main

import (
	"encoding/json"
	"errors"
	"html/template"
	"log/slog"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

// product is a document of the catalog.
type product struct {
	Name     string   `json:"name"`
	Cents    int      `json:"cents"`
	GoesWith []string `json:"goes_with"` // IDs of other products
}

// shop shows products from the cache, and changes them in the database.
type shop struct {
	catalog  catalog
	products node.Typed[product]
}

func newShop(n *node.Node, db catalog) (shop, error) {
	group, err := n.NewGroup("products", node.GroupConfig{MaxBytes: 64 << 20, TTL: time.Hour, NegativeTTL: time.Second, LoadMany: db.loadMany})
	return shop{db, node.NewTyped(group, node.JSON[product]())}, err
}

func (s shop) forCustomers() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /products/{id}", s.show)
	return mux
}

func (s shop) forStaff(n *node.Node) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /products/{id}", s.change)
	mux.Handle("/", nodeadmin.Handler(n))
	return mux
}

var page = template.Must(template.New("").Parse(`<!doctype html><title>{{.Name}}</title>
<h1>{{.Name}}</h1><p>{{.Cents}} cents</p>{{range $id, $p := .Others}}
<p>Goes with <a href="{{$id}}">{{$p.Name}}</a>, {{$p.Cents}} cents</p>{{end}}
`))

func (s shop) show(w http.ResponseWriter, r *http.Request) {
	p, err := s.products.Get(r.Context(), r.PathValue("id"))
	if errors.Is(err, node.ErrNotFound) {
		http.NotFound(w, r)
		return
	}
	if err != nil {
		fail(w, err)
		return
	}
	others, err := s.products.GetMany(r.Context(), p.GoesWith) // one request to each replica
	if err != nil {
		slog.Warn("some products are left out of a page", "error", err)
	}
	_ = page.Execute(w, struct { // it fails if the customer is gone
		product
		Others map[string]product
	}{p, others})
}

// change writes to the database first, and then removes the old product from the cache. When it has
// answered, no replica shows the old one any more.
func (s shop) change(w http.ResponseWriter, r *http.Request) {
	var p product
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&p); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	document, err := json.Marshal(p)
	if err == nil {
		// A save that fails may have been made, for example if the client has hung up. The removal
		// goes on without the client.
		err = s.catalog.save(r.Context(), r.PathValue("id"), document)
		err = errors.Join(err, s.products.Remove(r.Context(), r.PathValue("id")))
	}
	if err != nil {
		fail(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func fail(w http.ResponseWriter, err error) {
	slog.Error("a request failed", "error", err)
	http.Error(w, "please try again", http.StatusServiceUnavailable)
}
