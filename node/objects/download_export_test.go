package objects

import (
	"context"
	"net/http"

	"github.com/p2pcache/p2pcache/node"
)

// Serve answers a request in HTTP, without a network.
func (g *Group) Serve(w http.ResponseWriter, r *http.Request, key string) error {
	return g.serveHTTP(w, r, key)
}

// Get answers a Client, without a network.
func (g *Group) Get(ctx context.Context, _, key string) (node.Value, error) {
	return g.getWhole(ctx, key)
}
