package groupcache

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
	"github.com/p2pcache/p2pcache/transport"
)

const defaultBasePath = "/_groupcache/"

// HTTPPool connects this process to its peers: it serves their requests, and locates the owner of
// each key. A process has at most one HTTPPool, which runs until the process exits.
type HTTPPool struct {
	// Context returns the context in which a peer's request is served. If nil, the request's own
	// context is used.
	Context func(*http.Request) context.Context

	// Transport returns the RoundTripper for requests to peers. If nil, http.DefaultTransport is
	// used. Assign it before calling Set.
	Transport func(context.Context) http.RoundTripper

	opts     HTTPPoolOptions
	self     string // the name of this process's node among the peers
	node     *node.Node
	nodePath string // the node's base path: opts.BasePath, unless a node refuses that

	setting  sync.Mutex // held by Set
	peers    atomic.Pointer[peerRing]
	nodeAsks atomic.Bool // the node can ask the peers, so that no httpPeer has to

	warnUnencrypted sync.Once
}

// HTTPPoolOptions configures an [HTTPPool].
type HTTPPoolOptions struct {
	// BasePath is the URL path that all peers serve. If empty, /_groupcache/.
	BasePath string

	// Replicas and HashFn are ignored, because p2pcache uses its own consistent hash.
	Replicas int
	HashFn   func(data []byte) uint32

	// Node configures the pool's node; golang/groupcache has no such field. If zero, the node does
	// not gossip, and gets its peers from HTTPPool.Set. With Gossip and a Secret, processes can
	// discover each other instead: call Join on the result of HTTPPool.Node. With a Secret, all
	// requests must be signed, which neither golang/groupcache nor HTTPPool.Transport can do.
	Node node.Config
}

// NewHTTPPool creates this process's pool, and registers it at /_groupcache/ with
// [http.DefaultServeMux]. self is the base URL at which peers reach this process, such as
// "http://10.0.0.1:8000". Creating a second pool panics.
//
// The program may have pages below that path, and may also mount the pool itself, at /_groupcache/
// or at /.
func NewHTTPPool(self string) *HTTPPool {
	p := NewHTTPPoolOpts(self, nil)
	// These patterns are more specific than a mount of the pool, and less specific than a page. So
	// http.ServeMux accepts both. A method would make them conflict with a page that has none.
	for _, path := range []string{"{$}", "{group}", "{group}/{key...}"} {
		http.Handle(defaultBasePath+path, p)
	}
	return p
}

// NewHTTPPoolOpts is like [NewHTTPPool] with options, which may be nil, but does not register the
// pool: the program must mount it on an HTTP server. It panics if the options are invalid.
func NewHTTPPoolOpts(self string, o *HTTPPoolOptions) *HTTPPool {
	p := &HTTPPool{}
	if o != nil {
		p.opts = *o
	}
	p.opts.BasePath = cmp.Or(p.opts.BasePath, defaultBasePath)
	p.nodePath = p.opts.BasePath
	if p.opts.Node.Gossip == "" && (node.Config{BasePath: p.nodePath}).Check() != nil {
		p.nodePath = transport.Prefix // golang/groupcache takes any string, and so does its protocol
	}
	p.peers.Store(p.newPeerRing(nil, nil))
	RegisterPeerPicker(func() PeerPicker { return p })
	var reachable bool
	p.self, reachable = p.memberAt(self)
	p.node = must(node.New(p.nodeConfig(self, reachable)))
	hook.Of(p.node).HandleMessages(mailbox, p.receive)
	registerPool(p)
	p.nodeAsks.Store(true) // it may Join others
	go p.upkeep()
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
	cfg.BasePath = p.nodePath
	groupcachehook.Use(&cfg, poolHooks{p, hostOf(self)})
	return cfg
}

// poolHooks implements groupcachehook.Pool. Its methods would otherwise be exported.
type poolHooks struct {
	*HTTPPool
	host string // of this process's URL
}

// Hosts implements groupcachehook.Pool.
func (p poolHooks) Hosts() []string { return append([]string{p.host}, p.peers.Load().hosts...) }

func (p *HTTPPool) requestContext(r *http.Request) context.Context {
	if p.Context == nil {
		return r.Context()
	}
	ctx := cmp.Or(p.Context(r), context.Background())
	return context.WithValue(ctx, callKey{}, r.Context().Value(callKey{}))
}

// Node returns the pool's node, which is this process's member of the cluster.
func (p *HTTPPool) Node() *node.Node { return p.node }

// Set replaces the list of peer URLs. All processes must use the same list, in which each one's URL
// is spelled as it was passed to [NewHTTPPool]. A process that is not in the list owns no keys, and
// fetches from the others. Their invalidations do not reach its copies.
func (p *HTTPPool) Set(peers ...string) {
	p.setting.Lock()
	defer p.setting.Unlock()
	previous := p.peers.Load().listed
	ring := p.newPeerRing(peers, previous)
	p.peers.Store(ring)
	var seeds []string // of the node's cluster; if empty, the node is alone
	if ring.listed[p.self] != nil && ring.nodes && p.Transport == nil && p.nodePath == p.opts.BasePath {
		seeds = slices.Collect(maps.Keys(ring.listed))
	}
	err := p.node.SetPeers(seeds...)
	p.nodeAsks.Store(len(seeds) > 0 && err == nil)
	for name, peer := range previous {
		if peer.stopWatch != nil && (ring.listed[name] == nil || !p.nodeAsks.Load()) {
			peer.stopWatch()
			peer.stopWatch = nil
			peer.sawExit.Store(false)
		}
	}
	for _, peer := range ring.others {
		if peer.stopWatch == nil && p.nodeAsks.Load() {
			peer.startWatch()
		}
	}
	if !maps.Equal(previous, ring.listed) { // a peer that has gone may have made writes fail
		for _, g := range allGroups() {
			g.fetched.purge()
		}
	}
}

// PickPeer implements [PeerPicker]. Ownership also depends on the group's name, so a [Group] may
// pick a different peer for the same key.
func (p *HTTPPool) PickPeer(key string) (ProtoGetter, bool) { return p.pickPeer("", key) }

// owns reports whether this process owns a key.
func (p *HTTPPool) owns(group, key string) bool {
	owners := p.node.Owners(group, key, 1)
	return len(owners) == 0 || owners[0].Name == p.node.Self().Name
}

// upkeep keeps the Stats of all groups up to date, and frees fallback caches that no Get visits.
func (p *HTTPPool) upkeep() {
	for range time.Tick(time.Second) {
		ring, view := p.peers.Load(), hook.Of(p.node).View()
		isOutside := func(peer *listedPeer) bool { return !slices.Contains(view.Members, peer.name) }
		ring.isInView.Store(!slices.ContainsFunc(ring.others, isOutside))
		for _, g := range allGroups() {
			g.countServed()
			g.checked.removeIdle()
			if g.pool.Load() != nil {
				g.noteView(view)
			}
		}
	}
}
