package node

import (
	"crypto/rand"
	"net/http"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node/internal/operator"
	"github.com/p2pcache/p2pcache/transport"
)

// RoundTrip implements [net/http.RoundTripper] for the pages of other members, such as those of
// their [Config.Fallback]. The host of r's URL must be the [Member.HTTPAddr] of a member. The
// request is encrypted like the node's own, but is not signed, and must have no body. RoundTrip is
// safe for concurrent use.
func (n *Node) RoundTrip(r *http.Request) (*http.Response, error) { return n.peers.RoundTrip(r) }

// pagesHandler serves the paths outside of /_gocache/.
type pagesHandler struct {
	fallback http.Handler                  // Config.Fallback
	admin    *atomic.Pointer[http.Handler] // the pages of package nodeadmin, if the program has them
}

// ServeHTTP implements http.Handler. An encrypted connection ends in the node, even if it was
// opened at the server of the admin pages. So a signed request in it gets those pages despite a
// Fallback.
func (p pagesHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	admin := p.admin.Load()
	isForAdmin := p.fallback == nil || (transport.IsTunneled(r) && access.IsSigned(r))
	switch {
	case admin != nil && isForAdmin:
		(*admin).ServeHTTP(w, r)
	case p.fallback != nil:
		p.fallback.ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
	}
}

// pageKeys returns the keys that protect the pages for operators, or nil if nothing does.
func (n *Node) pageKeys() *access.Keys {
	switch {
	case len(*n.keys.Load()) > 0:
		keys := access.Follow(func() (all [][]byte) { // the secrets may change
			for _, k := range *n.keys.Load() {
				all = append(all, k.Pages)
			}
			return all
		})
		keys.SendThrough(n)
		return keys
	case n.cfg.RequireAuth:
		unknown := [][]byte{[]byte(rand.Text())} // nobody can sign
		return access.Follow(func() [][]byte { return unknown })
	}
	return nil
}

// Released versions of module nodeadmin call operator.Of, so it must stay a variable.
func init() {
	operator.Of = func(node any) operator.Node {
		n := node.(*Node)
		return operator.Node{Keys: n.pageKeys(), Logger: n.log, Pages: &n.pages, Context: n.ctx, Tasks: &n.tasks}
	}
}
