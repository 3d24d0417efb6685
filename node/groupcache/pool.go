package groupcache

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	nodepool "github.com/p2pcache/p2pcache/node/internal/pool"
	"github.com/p2pcache/p2pcache/transport"
)

const defaultBasePath = "/_groupcache/"

// HTTPPool is the set of processes that share the groups. Each has its own HTTPPool, which serves
// the others and finds the owner of a key. It lasts as long as the process.
type HTTPPool struct {
	// Context returns the context for a request of a peer. If nil, it is the request's own.
	Context func(*http.Request) context.Context

	// Transport returns what sends a request to a peer. If nil, it is http.DefaultTransport. Set it
	// before the peers.
	Transport func(context.Context) http.RoundTripper

	opts HTTPPoolOptions
	self string // the name of this process's node among the peers
	node *node.Node

	setting  sync.Mutex // held by Set
	peers    atomic.Pointer[peerRing]
	nodeAsks atomic.Bool // the node can ask the peers, so that no httpPeer has to
}

// HTTPPoolOptions are the settings of a pool.
type HTTPPoolOptions struct {
	// BasePath is the path at which all peers are served. If empty, it is /_groupcache/.
	BasePath string

	// Replicas and HashFn have no effect: the ring of this project needs neither.
	Replicas int
	HashFn   func(data []byte) uint32

	// Node configures the node of the pool, and is new in this package. With Gossip and a Secret,
	// the processes can find each other without a list, by Join of HTTPPool.Node. With a Secret,
	// all requests must be signed, which neither golang/groupcache nor HTTPPool.Transport can do.
	// If zero, the node does not gossip, and HTTPPool.Set tells it its peers.
	Node node.Config
}

// NewHTTPPool makes the pool of this process, and serves it with http.DefaultServeMux. self is the
// URL at which the peers reach this process, such as http://10.0.0.1:8000. A second pool panics.
//
// The program may also mount the pool itself, at /_groupcache/ or for all paths.
func NewHTTPPool(self string) *HTTPPool {
	p := NewHTTPPoolOpts(self, nil)
	// These patterns are more specific than what a program would register for the pool. So
	// http.ServeMux accepts both.
	for _, method := range []string{http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete} {
		for _, path := range []string{"{$}", "{group}", "{group}/{key...}"} {
			http.Handle(method+" "+p.opts.BasePath+path, p)
		}
	}
	return p
}

// NewHTTPPoolOpts is NewHTTPPool with options, or nil for none. The program has to serve the pool.
// NewHTTPPoolOpts panics if the options cannot work.
func NewHTTPPoolOpts(self string, o *HTTPPoolOptions) *HTTPPool {
	p := &HTTPPool{}
	if o != nil {
		p.opts = *o
	}
	p.opts.BasePath = cmp.Or(p.opts.BasePath, defaultBasePath)
	p.peers.Store(p.newPeerRing(nil))
	RegisterPeerPicker(func() PeerPicker { return p })
	var reachable bool
	p.self, reachable = p.memberAt(self)
	p.node = must(node.New(p.nodeConfig(self, reachable)))
	registerPool(p)
	p.nodeAsks.Store(true) // it may Join others
	go p.countServed()
	return p
}

// nodeConfig returns the configuration of the node at the URL self. reachable says whether p.self
// is an address.
func (p *HTTPPool) nodeConfig(self string, reachable bool) node.Config {
	cfg := p.opts.Node
	cfg.GroupcacheCompat = len(cfg.Secret) == 0 // groupcache's peers cannot prove that they know it
	if cfg.RequestContext == nil {
		cfg.RequestContext = p.requestContext
	}
	if reachable && cfg.Listen == "" && cfg.Listener == nil && cfg.Advertise == "" {
		cfg.Advertise = p.self
	}
	cfg.BasePath = p.opts.BasePath
	own := []string{hostOf(self)}
	nodepool.Use(&cfg, func() []string { return slices.Concat(own, p.peers.Load().hosts) })
	return cfg
}

func (p *HTTPPool) requestContext(r *http.Request) context.Context {
	if p.Context == nil {
		return r.Context()
	}
	return context.WithValue(p.Context(r), callKey{}, r.Context().Value(callKey{}))
}

// Node returns the pool's node, which is a member of the cluster of all peers.
func (p *HTTPPool) Node() *node.Node { return p.node }

// Set sets the URLs of all peers. Every process must have the same list, with its own URL as it was
// given to NewHTTPPool. A process whose URL is not in the list only asks the others.
func (p *HTTPPool) Set(peers ...string) {
	p.setting.Lock()
	defer p.setting.Unlock()
	ring := p.newPeerRing(peers)
	p.peers.Store(ring)
	var members []string // of the node's cluster; if empty, the node is alone
	if _, listed := ring.urls[p.self]; listed && ring.nodes && p.Transport == nil {
		members = slices.Collect(maps.Keys(ring.urls))
	}
	err := p.node.SetPeers(members...)
	p.nodeAsks.Store(len(members) > 0 && err == nil)
}

// PickPeer implements PeerPicker. The owner of a key is another one in each group, so a group may
// ask another peer.
func (p *HTTPPool) PickPeer(key string) (ProtoGetter, bool) { return p.pickPeer("", key) }

// owns reports whether this process owns a key.
func (p *HTTPPool) owns(group, key string) bool {
	owners := p.node.Owners(group, key, 1)
	return len(owners) == 0 || owners[0].Name == p.node.Self().Name
}

// ServeHTTP implements http.Handler. It answers peers from memory or with the Getter, and asks
// none. Without a secret, it takes writes only from the addresses of the peers.
func (p *HTTPPool) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path, ok := strings.CutPrefix(r.URL.EscapedPath(), p.opts.BasePath)
	if !ok || !isGet(r) {
		p.node.Handler().ServeHTTP(w, r)
		return
	}
	c := &call{}
	r = r.Clone(context.WithValue(r.Context(), callKey{}, c))
	if p.opts.BasePath != transport.Prefix { // clients of this project ask there as well
		r.Header.Del("Accept") // so that the reply is in groupcache's protocol
	}
	p.node.Handler().ServeHTTP(w, r)
	escaped, _, hasKey := strings.Cut(path, "/")
	name, _ := url.QueryUnescape(escaped) // no group has the empty name that an error leaves
	if g := GetGroup(name); g != nil && hasKey {
		g.Stats.countServed(1, c.loads.Load())
	}
}

// isGet reports whether r is a request in groupcache's protocol. The requests of nodes have fields
// that those do not have.
func isGet(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get("Gocache-Hop") == "" && r.Header.Get("Upgrade") == ""
}

// countServed keeps the Stats of all groups up to date.
func (p *HTTPPool) countServed() {
	for range time.Tick(time.Second) {
		for _, g := range allGroups() {
			g.countServed()
		}
	}
}
