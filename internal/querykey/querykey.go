// Package querykey defines the key of an object whose URL has a query.
//
// The key is the path, a separator and the query. So the key of a path means the same whatever a
// member does with queries, and a member that does not know them finds no object for the others.
package querykey

import "strings"

// separator begins with the zero byte that ends an object's key in the keys of its parts, so the
// removal of a path reaches all its queries. It is too long to be in a binary key by chance.
// Snapshots store keys with it, so it must not change.
const separator = "\x00,query?"

// Join returns the key for a decoded path and an encoded query, which may be empty.
func Join(path, query string) string {
	if query == "" {
		return path
	}
	return path + separator + query
}

// Split is the inverse of Join.
func Split(key string) (path, query string) {
	if path, query, _ = strings.Cut(key, separator); query == "" {
		return key, ""
	}
	return path, query
}

// Path returns a key without its query. Logs show only that, because a query may be a signature.
func Path(key string) string {
	path, _ := Split(key)
	return path
}
