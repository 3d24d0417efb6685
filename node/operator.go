package node

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node/internal/operator"
)

// operatorPages are the pages of package nodeadmin, on the address of a node without a
// Config.Fallback. If the program has no such pages, their paths are not found.
type operatorPages struct {
	handler atomic.Pointer[http.Handler] // nil if the program has no such pages
	keys    atomic.Pointer[keyring]      // the same as the node's, which is guarded by a lock
}

// ServeHTTP implements http.Handler.
func (p *operatorPages) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h := p.handler.Load(); h != nil {
		(*h).ServeHTTP(w, r)
		return
	}
	http.NotFound(w, r)
}

// secretKeys returns the pages' key of each secret that the node accepts. The first is of the one
// in use.
func (p *operatorPages) secretKeys() [][]byte {
	var all [][]byte
	for _, k := range *p.keys.Load() {
		all = append(all, k.pages)
	}
	return all
}

// goUntilClosed runs f with a context that ends when the node closes. It returns false, and runs
// nothing, if the node is closed.
func (n *Node) goUntilClosed(f func(context.Context)) bool { return n.tasks.Go(func() { f(n.ctx) }) }

func init() {
	operator.Of = func(node any) operator.Node {
		n := node.(*Node)
		return operator.Node{
			Keys: n.pages.secretKeys, RequireAuth: n.cfg.RequireAuth, Logger: n.log,
			ServeOthers: func(h http.Handler) { n.pages.handler.Store(&h) },
			Go:          n.goUntilClosed,
		}
	}
}
