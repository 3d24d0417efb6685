package main

import (
	"context"
	"errors"
	"html/template"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// shop caches products, the lists that are made of them, and the pages that are made of both.
type shop struct {
	catalog  catalog
	tags     *memo.Tags
	products *memo.Cache[string, product]
	lists    *memo.Cache[listing, []product]
	pages    *memo.Cache[address, string]
}

// address names the page of a product, or else that of a listing.
type address struct {
	Product string
	Listing listing
}

func newShop(n *node.Node, db catalog) (*shop, error) {
	tags, err := memo.NewTags(n, node.GroupConfig{MaxBytes: 16 << 20, Replicas: 2})
	if err != nil {
		return nil, err
	}
	s := &shop{catalog: db, tags: tags}
	isStrict := testing.Testing() // in production, a value that cannot be cached is still returned
	group := node.GroupConfig{MaxBytes: 64 << 20, TTL: time.Hour, NegativeTTL: time.Minute}
	s.products, err = memo.New(tags, "products", memo.Config[string, product]{GroupConfig: group, Strict: isStrict, LoadMany: db.products})
	if err != nil {
		return nil, err
	}
	s.lists, err = memo.New(tags, "lists", memo.Config[listing, []product]{
		GroupConfig: group,
		Strict:      isStrict,
		Load:        s.list,
		// A list depends on the products that it has got. The tag stands for those that it has not:
		// any product of the category may move into it.
		Tags: func(l listing) []string { return []string{categoryTag(l.Category)} },
	})
	if err != nil {
		return nil, err
	}
	s.pages, err = memo.New(tags, "pages", memo.Config[address, string]{GroupConfig: group, Strict: isStrict, Load: s.page})
	return s, err
}

func categoryTag(category string) string { return "category/" + category }

// update writes to the database first, and then removes the product and its categories. When it has
// returned nil, no replica shows a list or a page that was made of the old product.
func (s *shop) update(ctx context.Context, p product) error {
	oldCategory, err := s.catalog.save(ctx, p)
	// A save that fails may have been made, for example if the client has hung up. The removals go
	// on without the client.
	return errors.Join(err,
		s.products.Remove(ctx, p.ID),
		s.tags.Remove(ctx, categoryTag(oldCategory), categoryTag(p.Category)))
}

// list is the Load of the lists.
func (s *shop) list(ctx context.Context, l listing) ([]product, error) {
	ids, err := s.catalog.ids(ctx, l)
	if err != nil {
		return nil, err
	}
	return s.inOrder(ctx, ids)
}

// inOrder returns those of some products that exist, with one request to each replica.
func (s *shop) inOrder(ctx context.Context, ids []string) ([]product, error) {
	found, err := s.products.GetMany(ctx, ids)
	var all []product
	for _, id := range ids {
		if p, ok := found[id]; ok {
			all = append(all, p)
		}
	}
	return all, err
}

var layout = template.Must(template.New("").Parse(`<!doctype html><title>{{.Name}}</title>
<h1>{{.Name}}</h1>{{if .ID}}<p>{{.Cents}} cents. Goes with:</p>{{end}}{{range .Links}}
<p><a href="/products/{{.ID}}">{{.Name}}</a>, {{.Cents}} cents</p>{{end}}
`))

// page is the Load of the pages. It names no dependencies: it passes ctx to its Gets.
func (s *shop) page(ctx context.Context, a address) (string, error) {
	ctx, span := tracer.Start(ctx, "render page")
	defer span.End()
	var view struct {
		product
		Links []product
	}
	var err error
	if a.Product == "" {
		view.Name = a.Listing.Category
		view.Links, err = s.lists.Get(ctx, a.Listing)
	} else if view.product, err = s.products.Get(ctx, a.Product); err == nil {
		view.Links, err = s.inOrder(ctx, view.GoesWith)
	}
	if err != nil {
		return "", err
	}
	var html strings.Builder
	err = layout.Execute(&html, view)
	return html.String(), err
}
