package objects

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/internal/querykey"
)

// Query is a policy for the query string in an object's URL, such as v=4 in site.css?v=4.
type Query int

// The policies for query strings.
const (
	// RefuseQuery rejects the request with status 400. It is the safe choice if the origin's
	// content may depend on the query.
	RefuseQuery Query = iota

	// IgnoreQuery ignores the query and serves the object at the path, as file servers and buckets
	// do.
	IgnoreQuery

	// KeepQuery caches a separate object for each query. Stat and Read split their key with
	// [SplitQuery]. Invalidating a path invalidates the objects of all its queries.
	KeepQuery
)

// JoinQuery returns the key for a decoded path and an encoded query, in a group with [KeepQuery].
// If the query is empty, the key is the path.
func JoinQuery(path, query string) string { return querykey.Join(path, query) }

// SplitQuery is the inverse of [JoinQuery]. The query comes from the client, so it may be malformed
// or contain secrets.
func SplitQuery(key string) (path, query string) { return querykey.Split(key) }

func (q Query) validate() error {
	if q < RefuseQuery || q > KeepQuery {
		return fmt.Errorf("invalid Query %d: must be RefuseQuery, IgnoreQuery or KeepQuery", q)
	}
	return nil
}

// SetQuery changes [Config.Query] at run time.
func (g *Group) SetQuery(q Query) error {
	if err := q.validate(); err != nil {
		return fmt.Errorf("objects: group %q: %w", g.Parts().Name(), err)
	}
	g.query.Store(&q)
	return nil
}

var (
	errQuery = errors.New(`this group does not accept URL query strings; set its origin's option "query" to "ignore" or "keep", ` +
		"or encode a question mark in a key as %3F")
	errQueryNotKept = errors.New(`cannot load a key with a URL query string: set the origin's option "query" to "keep" on all members`)
)

// keyWithQuery returns the key for a URL that has a query, which may be empty.
func (g *Group) keyWithQuery(path, query string) (string, error) {
	switch *g.query.Load() {
	case IgnoreQuery:
		return path, nil
	case KeepQuery:
		return JoinQuery(path, query), nil
	default:
		return "", errQuery
	}
}
