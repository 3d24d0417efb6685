// Package nodeadmin serves the pages of "p2pcache serve" in programs that embed a node. So the
// command-line tools, such as "p2pcache stats", work with these programs, too.
package nodeadmin

import (
	"net/http"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/operator"
)

// Handler returns a handler with the operator's page at /, /metrics, /healthz, /readyz, and JSON
// under /debug/: ring, safe, key, keys, hot, groups, stats, cluster and history. It also serves the
// node's /_gocache/, for the page and the tools. Mount it at / of an http.ServeMux, where your own
// patterns go before it:
//
//	mux.Handle("/", nodeadmin.Handler(n))
//
// If Config.Secret is set, only health and metrics are for everybody. The rest is for programs on
// the same machine, and for those who sign requests with the secret, as the tools do with
// --secret-file. If Config.RequireAuth is set, programs on the same machine need
// Config.ClientToken. Without a Secret, programs on other machines need the ClientToken. Without
// either, every client that reaches the mux can read and change what is cached.
//
// Members ask each other for what they count. So the node then serves health and JSON on its own
// address, too, unless Config.Fallback is set: then mount the handler there as well. The node
// also compares its groups with those of the next member, and logs each difference once.
//
// Once the node leaves, /readyz returns 503. Call Handler once for each node.
func Handler(n *node.Node) http.Handler {
	inner := operator.Of(n)
	p := pages.New(pages.Config{Keys: inner.Keys, Operator: true})
	p.Show(n, inner.Logger)
	p.SetReady()
	inner.Pages.Store(new(http.Handler(p)))
	stop := func() {
		p.SetUnready("closed")
		p.Close()
	}
	if !inner.Tasks.Go(func() { <-inner.Context.Done(); stop() }) {
		stop()
	}
	return p.Operator()
}
