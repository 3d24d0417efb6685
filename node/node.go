package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/logqueue"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/topkeys"
	"github.com/p2pcache/p2pcache/transport"
)

// closeGrace is how long Close waits for Loaders that ignore the end of their context.
const closeGrace = 5 * time.Second

// Node is one member of the cluster. Through it, a process uses the cluster's groups. It is safe
// for concurrent use.
type Node struct {
	cfg      Config
	name     string
	httpAddr string        // host:port at which others reach the node; empty if they cannot
	certs    *certificates // nil if Config.TLSFiles is not set
	clients  net.Listener  // for clients from outside the cluster only; nil if there is none
	log      zerolog.Logger

	ctx    context.Context // ends when the node closes
	cancel context.CancelFunc
	tasks  task.Group

	server  *transport.Server
	cluster *membership.Cluster // nil if the node does not gossip
	process atomic.Uint64       // the ID of this run in gossip; 0 without gossip

	clock   hlc.Clock
	tenure  tenure.Node
	lend    lend.Node
	keys    keyring // of the secrets; changed while peers is locked
	peers   peers.Set
	handoff handoff.Manager
	groups  groupTable
	topKeys topkeys.Counter

	order     order.Node
	broadcast broadcast.Node

	pages operatorPages // of package nodeadmin
	hosts access.Hosts  // of members

	addressLost chan struct{} // closed when the machine no longer has the advertised address

	sealed       atomic.Bool               // the node stores nothing any more: the others take it for gone
	offRingSince atomic.Pointer[time.Time] // nil while others can reach the node

	leaving  sync.Once
	left     chan struct{} // made by the first Leave, closed when the node has left
	leaveErr error
	closing  sync.Once
	closeErr error
}

// New starts a node. The node serves, and gossips if Config.Gossip is set, until Leave or Close. If
// New fails, it leaves nothing behind, and Config.Listener as it was.
func New(cfg Config) (*Node, error) {
	cfg.logs = logqueue.New(cfg.Logger)
	cfg.Logger = cfg.logs.Logger()
	defer cfg.logs.Flush()
	n, err := start(cfg.withDefaults())
	if err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	return n, nil
}

func start(cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Listen == "" {
		return startOn(cfg, cfg.Listener)
	}
	listener, err := net.Listen("tcp", cfg.Listen)
	if err != nil {
		return nil, err
	}
	n, err := startOn(cfg, listener)
	if err != nil {
		listener.Close()
	}
	return n, err
}

// startOn starts a node that serves a listener, if there is one. The server closes the listener
// that it serves. So it gets the listener last, when nothing can fail any more. Peers that connect
// earlier wait for a moment.
func startOn(cfg Config, listener net.Listener) (*Node, error) {
	n, err := newNode(cfg, listener)
	if err != nil {
		return nil, err
	}
	if err := n.listenForClients(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	if err := n.gossip(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	n.tasks.Go(n.tenure.Run)
	if listener != nil {
		n.server.Start(listener)
	}
	return n, nil
}

// newNode returns a node that knows no other member yet.
func newNode(cfg Config, listener net.Listener) (*Node, error) {
	cfg.Listener = listener
	if err := requireSecret(cfg, listener); err != nil {
		return nil, err
	}
	addr, err := httpAddress(cfg, listener)
	if err != nil {
		return nil, err
	}
	warnOfReach(cfg, listener)
	warnOfTokenAlone(cfg)
	keys, err := newKeyring(cfg.Secret, cfg.AcceptSecrets)
	if err != nil {
		return nil, err
	}
	certs, err := loadTLS(cfg.TLSFiles, cfg.Logger)
	if err != nil {
		return nil, err
	}
	if certs != nil {
		cfg.TLS = certs.serve(false)
	}
	n := &Node{certs: certs, cfg: cfg, name: cmp.Or(cmp.Or(cfg.Name, addr), "local"), httpAddr: addr, log: cfg.Logger, addressLost: make(chan struct{})}
	n.clock.Error = cfg.machine.ClockError
	n.keys = keys
	n.pages.keys.Store(&keys)
	if cfg.Fallback == nil {
		cfg.Fallback = &n.pages
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.hosts.Lookup, n.hosts.Go = net.DefaultResolver.LookupNetIP, n.goUntilClosed
	n.handoff.Init()
	n.order.Init()
	n.initTenure()
	n.broadcast = broadcast.Node{Peers: &n.peers, Tenure: &n.tenure, Handoff: &n.handoff, IsSealed: n.sealed.Load, IsOffRing: n.isOffRing}
	n.initPeers()
	n.tasks.Go(n.relaxSampling)
	n.handoff.Start(handoff.Config{
		Context: n.ctx, Go: n.tasks.Go, Logger: n.log, Groups: n.groups.handoffs, CheckStrays: n.tenure.CheckStrays,
	})
	n.server = transport.NewServer(transport.ServerConfig{
		Handler: (*handler)(n), Fallback: cfg.Fallback, Member: n.name, TLS: cfg.TLS, Token: cfg.ClientToken, RequireAuth: cfg.RequireAuth,
		BasePath: cfg.BasePath, GroupcacheCompat: cfg.GroupcacheCompat, RequestContext: cfg.RequestContext, Logger: cfg.Logger,
		Process: n.process.Load, IsMemberHost: n.isMemberHost, GuardWrites: cfg.poolHosts != nil,
	})
	keys.giveHTTP(n.server)
	return n, nil
}

// initPeers prepares the set of peers. This node knows no other member yet.
func (n *Node) initPeers() {
	n.peers.Init(peers.Config{
		Self:    peers.Member{Name: n.name, HTTPAddr: n.httpAddr, Zone: n.cfg.Zone, Weight: n.cfg.Weight},
		Context: n.ctx, Go: n.tasks.Go, Clock: &n.clock, Logger: n.log,
		Connect:    n.newClient,
		Patience:   func() time.Duration { return n.cluster.Patience() },
		Lags:       n.lags,
		OnChange:   n.onViewChange,
		OnReach:    n.onReachChange,
		OnUp:       n.handoff.PeerAnswers,
		Groupcache: n.cfg.GroupcacheCompat,
	})
}

// authVersion is what members gossip about how they authenticate over HTTP. Members of this release
// sign their replies, and accept requests that name the member that they are for. Members of the
// first release gossip 0.
const authVersion = 1

// newClient returns a client for a member. Only a member that is set by hand may be a server of
// groupcache.
func (n *Node) newClient(m peers.Member, as peers.Process, static bool) *transport.Client {
	cfg := transport.ClientConfig{
		Addr: m.HTTPAddr, TLS: n.cfg.TLS, TLSNow: n.certs.source(), Dial: n.cfg.machine.Dial,
		BasePath:         n.cfg.BasePath,
		GroupcacheCompat: n.cfg.GroupcacheCompat && static, Unsigned: as.AuthVersion < authVersion && !static,
	}
	if as.AuthVersion >= authVersion {
		cfg.Member, cfg.Process = m.Name, as.Gossiped
	}
	client := transport.NewClient(cfg)
	n.keys.giveHTTP(client)
	return client
}

// onViewChange is called with each new view of the cluster.
func (n *Node) onViewChange(v *peers.View) {
	n.lend.SetMembers(lend.ID(n.process.Load()), copies.Members(v))
	for _, g := range n.groups.all() {
		g.noteView()
	}
	n.tenure.SetView(n.tenureView(v))
	n.handoff.ViewChanged()
}

// gossip starts a cluster of this node alone, which Join makes larger.
func (n *Node) gossip() error {
	if n.cfg.Gossip == "" {
		return nil
	}
	keys := n.keys // without the lock: no other goroutine has the node yet
	config := n.cfg.membership(n.name, n.httpAddr, keys)
	config.Connect, config.OnSnapshot, config.OnEpoch = n.connect, n.peers.Apply, n.catchUp
	cluster, err := membership.Start(config)
	if err != nil {
		return err
	}
	n.cluster = cluster
	n.process.Store(cluster.Self().Process)
	if err := keys.giveGossip(cluster, nil); err != nil {
		return err
	}
	n.peers.Apply(cluster.Snapshot())
	n.watchAddress()
	return nil
}

// membership returns the configuration for package membership.
func (c Config) membership(name, httpAddr string, keys keyring) membership.Config {
	protocol := uint32(peers.Protocol)
	if c.machine.SeemsOld {
		protocol = 0
	}
	return membership.Config{
		Name: name, HTTPAddr: httpAddr, Zone: c.Zone, Weight: c.Weight, AuthVersion: authVersion, Protocol: protocol,
		Bind: c.Gossip, Advertise: c.gossipIP(httpAddr),
		Label: c.Cluster, Key: keys.use().gossip, Profile: c.GossipProfile,
		MaxMembers: c.MaxMembers, AllowForeignHTTP: c.AllowForeignHTTP,
		Logger: c.Logger, Network: c.machine.Gossip,
	}
}

// gossipIP returns the IP at which others reach the node's gossip. It is the IP of the HTTP address
// if Advertise is set, or if the node gossips on all addresses of the machine. If empty, it is the
// IP on which the node gossips.
func (c Config) gossipIP(httpAddr string) string {
	if ip := net.ParseIP(hostOf(c.Gossip)); c.Advertise == "" && (ip == nil || !ip.IsUnspecified()) {
		return ""
	}
	if host := hostOf(httpAddr); net.ParseIP(host) != nil {
		return host
	}
	return ""
}

// Handler returns the handler that the node serves, for a server of your own: the /_gocache/
// protocol, and Config.Fallback for all other paths. It must get the paths as they were sent. An
// http.ServeMux in front of it redirects requests for keys that look like a path to be cleaned.
func (n *Node) Handler() http.Handler { return n.server }

// Close stops the node at once, without telling the others, and waits for its goroutines. Gets that
// are waiting fail with ErrClosed. The error says how many loads ignore the end of their context.
// Close may be called more than once, and concurrently, but not by a Loader or a handler of the
// node.
func (n *Node) Close() error {
	n.closing.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

func (n *Node) close() error {
	defer n.cfg.logs.Flush()
	n.seal()
	n.cancel()
	n.peers.Close()
	if n.cluster != nil {
		n.cluster.Close()
	}
	n.server.Close()
	running := n.tasks.Close(closeGrace)
	for _, g := range n.groups.all() {
		g.store.Purge()
	}
	if running > 0 {
		return fmt.Errorf("node: close: %d loads ignore the end of their context", running)
	}
	return nil
}
