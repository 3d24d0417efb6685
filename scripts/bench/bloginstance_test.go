package bench

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/rpc"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
	"github.com/p2pcache/p2pcache/scripts/bench/blog"
)

const (
	blogConnections = 4 // of each instance

	// cacheApplication is the application_name of the connections that the cache opens for itself.
	cacheApplication = "sqlcache"
)

// BlogSetup says how an instance opens its database. Package rpc needs it exported.
type BlogSetup struct {
	Database string
	Style    blog.Style
	IsCached bool

	// These are for sqlcache.Config. If zero, its defaults apply.
	Poll, Timeouts time.Duration
}

// BlogInstance is one process of the blog. With a cache, its App has the node.
type BlogInstance struct {
	app   *App
	blog  *blog.Blog
	cache *sqlcache.Cache
}

func serveBlog() error {
	ballast = make([]byte, *heapFlag<<20)
	instance := &BlogInstance{app: &App{}}
	for _, service := range []any{instance, instance.app} {
		if err := rpc.Register(service); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	rpc.ServeConn(child{Reader: os.Stdin, WriteCloser: os.Stdout})
	return nil
}

// Open opens the database. With a cache, it must follow App.Join.
func (i *BlogInstance) Open(s BlogSetup, _ *struct{}) error {
	pool, err := i.openPool(s)
	if err != nil {
		return err
	}
	pool.SetMaxOpenConns(blogConnections)
	pool.SetMaxIdleConns(blogConnections)
	i.blog, err = blog.New(pool, s.Style)
	return err
}

// openPool has all that differs between the systems.
func (i *BlogInstance) openPool(s BlogSetup) (_ *sql.DB, err error) {
	if !s.IsCached {
		return sql.Open("pgx", s.Database)
	}
	config, err := pgx.ParseConfig(s.Database)
	if err != nil {
		return nil, err
	}
	cfg := sqlcache.Config{LookupTimeout: s.Timeouts, WriteTimeout: s.Timeouts, Follow: pgmemo.Config{Poll: s.Poll}}
	dsn := s.Database + " application_name=" + cacheApplication
	i.cache, err = sqlcache.New(context.Background(), i.app.client.(*nodeClient).node, dsn, cfg)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(i.cache.Connector(stdlib.GetConnector(*config))), nil
}

// Serve answers a request.
func (i *BlogInstance) Serve(r blog.Request, response *blog.Response) (err error) {
	*response, err = i.blog.Serve(context.Background(), r)
	return err
}

// Compare fails if the cache changes the response to a read. No write may run meanwhile.
func (i *BlogInstance) Compare(r blog.Request, _ *struct{}) error {
	var texts [2][]byte
	for n, ctx := range []context.Context{context.Background(), sqlcache.Bypass(context.Background())} {
		response, err := i.blog.Serve(ctx, r)
		if err != nil {
			return err
		}
		texts[n], err = json.Marshal(response)
		if err != nil {
			return err
		}
	}
	if !bytes.Equal(texts[0], texts[1]) {
		return fmt.Errorf("stale read by %+v: got %s, want %s", r, texts[0], texts[1])
	}
	return nil
}

// Statements returns the counts of the cache so far.
func (i *BlogInstance) Statements(_ struct{}, all *[]sqlcache.Statement) error {
	*all = i.cache.Statements()
	return nil
}
