// Package nodeadmin adds the admin dashboard, Prometheus metrics and health checks of
// "p2pcache serve" to a program that embeds a [node.Node].
//
// Serve [Handler] on an internal address:
//
//	admin := &http.Server{Addr: "127.0.0.1:9090", Handler: nodeadmin.Handler(n)}
//	go admin.ListenAndServe()
//
// Command-line tools such as "p2pcache stats" then work with your program: pass that address as
// --server. To add the metrics to your own Prometheus registry instead, use package
// [github.com/p2pcache/p2pcache/node/nodeprom].
package nodeadmin

import (
	"net/http"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// Handler returns the admin handler of a node. Further calls return the same one. It serves:
//
//   - /: the dashboard.
//   - /metrics: metrics in the Prometheus text format.
//   - /healthz and /readyz: liveness and readiness probes. /readyz returns 503 once the node begins
//     to leave the cluster. /readyz?strict does whenever [node.Node.Ready] fails: use that one.
//   - /debug/: JSON endpoints, including ring, safe, key, keys, hot, sql, groups, stats, cluster
//     and history.
//   - /_gocache/: the node's cache API, which the dashboard and the tools use.
//
// Mount it at the root of an [http.ServeMux], where your own, more specific patterns take
// precedence:
//
//	mux.Handle("/", nodeadmin.Handler(n))
//
// Or mount it under a path prefix, as a reverse proxy may also do:
//
//	mux.Handle("/admin/cache/", http.StripPrefix("/admin/cache", nodeadmin.Handler(n)))
//
// The dashboard, the probes and the metrics work under a prefix. Point the command-line tools at
// the node's own address then, because their signatures cover the path.
//
// The probes and the metrics are public. Access to everything else depends on the [node.Config]:
//
//   - With a Secret, it is limited to programs on the same machine and to requests signed with the
//     secret, which the tools send with --secret-file. They encrypt their requests, for which
//     /_gocache/ must be mounted and allow HTTP upgrades. Browsers and Prometheus do not.
//   - With a ClientToken and no Secret, it is limited to requests with the token.
//   - With a ClientToken or RequireAuth, programs on the same machine must authenticate too. A
//     browser that opens the dashboard at localhost or a loopback address asks for the token as the
//     password, with any user name.
//   - With neither a Secret nor a ClientToken, it is limited to programs on the same machine,
//     without a proxy in between. With Insecure, anyone can read and modify the cache.
//
// The ClientToken never grants access to /debug/keys, which lists keys, or to /debug/forget, which
// removes a member.
//
// Members query each other's statistics, so after this call the node also serves the probes and the
// JSON endpoints on its own address. If [node.Config.Fallback] is set, it does so only for requests
// that are encrypted with the secret: mount the handler there as well. The node also compares its
// groups with those of the next member, and logs each difference once. It logs when a kind of
// [node.Problem] has ended.
func Handler(n *node.Node) http.Handler {
	return hook.Of(n).AdminHandler(func() http.Handler { return newHandler(n) })
}

func newHandler(n *node.Node) http.Handler {
	hooks := hook.Of(n)
	p := pages.New(pages.Config{Keys: hooks.PageKeys(), Operator: true})
	p.Show(pages.Of(n), n.Logger())
	p.SetReady()
	hooks.ServePages(p, func() {
		p.SetUnready("closed")
		p.Close()
	})
	return p.Operator()
}
