// Package clientaddr carries the network address of a client in the context of its request, so that
// the log can say who has purged a group.
package clientaddr

import "context"

type key struct{}

// With returns a context for the requests of the client at addr.
func With(ctx context.Context, addr string) context.Context {
	return context.WithValue(ctx, key{}, addr)
}

// Of returns the address that With has got, or "" if the call did not come over the network.
func Of(ctx context.Context) string {
	addr, _ := ctx.Value(key{}).(string)
	return addr
}
