package objects

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/internal/querykey"
)

// Query says what a query in the URL of an object does, such as the v=4 of site.css?v=4.
type Query int

// The values of Query.
const (
	// RefuseQuery answers with the status 400. It suits an origin whose content may depend on it.
	RefuseQuery Query = iota

	// IgnoreQuery serves the object of the path, as file servers and buckets do.
	IgnoreQuery

	// KeepQuery makes each query an object of its own. Stat and Read take its key apart with
	// SplitQuery. The removal of a path removes the objects of all its queries.
	KeepQuery
)

// JoinQuery returns the key for a decoded path and an encoded query in a group with KeepQuery. If
// the query is empty, that is the path.
func JoinQuery(path, query string) string { return querykey.Join(path, query) }

// SplitQuery is the inverse of JoinQuery. The query is the client's: it may be invalid, or secret.
func SplitQuery(key string) (path, query string) { return querykey.Split(key) }

func (q Query) validate() error {
	if q < RefuseQuery || q > KeepQuery {
		return fmt.Errorf("unknown Query %d: want RefuseQuery, IgnoreQuery or KeepQuery", q)
	}
	return nil
}

// SetQuery changes Config.Query.
func (g *Group) SetQuery(q Query) error {
	if err := q.validate(); err != nil {
		return fmt.Errorf("objects: group %q: %w", g.Parts().Name(), err)
	}
	g.query.Store(&q)
	return nil
}

var (
	errQuery = errors.New(`the group refuses queries: set the option "query" of its origin to ignore or keep; ` +
		"a question mark in a key is written as %3F")
	errQueryNotKept = errors.New(`the key has a query, but the option "query" is not keep on all members`)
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
