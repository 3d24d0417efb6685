package main

import (
	"context"
	"errors"
	"html/template"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/docs/examples/blog/store"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// blog caches rows, lists of rows, and the pages that are made of both. It invalidates nothing: a
// value depends on what its Load has read through db, and on the values that its Load has got.
type blog struct {
	db      *pgmemo.DB
	queries *store.Queries

	authors *memo.Cache[int64, store.Author]
	posts   *memo.Cache[int64, store.Post]
	latest  *memo.Cache[int64, []store.LatestPostsRow] // by the ID of the author
	pages   *memo.Cache[int64, string]                 // by the ID of the post
}

func newBlog(tags *memo.Tags, db *pgmemo.DB) (b *blog, err error) {
	b = &blog{db: db, queries: store.New(db)}
	if b.authors, err = newCache(tags, "authors", b.queries.Author); err != nil {
		return nil, err
	}
	if b.posts, err = newCache(tags, "posts", b.queries.Post); err != nil {
		return nil, err
	}
	if b.latest, err = newCache(tags, "latest", b.queries.LatestPosts); err != nil {
		return nil, err
	}
	if b.pages, err = newCache(tags, "pages", b.render); err != nil {
		return nil, err
	}
	return b, nil
}

// newCache caches the results of a function of an ID.
func newCache[V any](tags *memo.Tags, name string, load func(context.Context, int64) (V, error)) (*memo.Cache[int64, V], error) {
	return memo.New(tags, name, memo.Config[int64, V]{
		// The TTLs can be long, because they do not decide how soon a change is seen.
		GroupConfig: node.GroupConfig{MaxBytes: 16 << 20, TTL: time.Hour, NegativeTTL: time.Hour},
		Strict:      true,
		Load: func(ctx context.Context, id int64) (V, error) {
			value, err := load(ctx, id)
			if errors.Is(err, pgx.ErrNoRows) {
				return value, node.ErrNotFound // cached too, until the row is inserted
			}
			return value, err
		},
	})
}

// page is what the layout shows.
type page struct {
	Post   store.Post
	Author store.Author
	Latest []store.LatestPostsRow
}

var layout = template.Must(template.New("page").Parse(`<!doctype html>
<title>{{.Post.Title}}</title>
<h1>{{.Post.Title}}</h1>
<p>{{.Post.Body}}</p>
<h2>Latest posts by {{.Author.Name}}</h2>
<ul>
{{- range .Latest}}
  <li><a href="/posts/{{.ID}}">{{.Title}}</a></li>
{{- end}}
</ul>
`))

// render returns the page of a post. Because its Gets have ctx, the page is invalidated together
// with the post, the author or the list.
func (b *blog) render(ctx context.Context, id int64) (string, error) {
	post, err := b.posts.Get(ctx, id)
	if err != nil {
		return "", err
	}
	author, err := b.authors.Get(ctx, post.AuthorID)
	if err != nil {
		return "", err
	}
	latest, err := b.latest.Get(ctx, post.AuthorID)
	if err != nil {
		return "", err
	}
	var html strings.Builder
	err = layout.Execute(&html, page{Post: post, Author: author, Latest: latest})
	return html.String(), err
}
