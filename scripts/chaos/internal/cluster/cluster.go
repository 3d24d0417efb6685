//go:build linux

// Package cluster runs nodes as real processes. It can kill, stop and restart them, and read what
// they report.
package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
)

// Ports of each node. Every node has an IP address of its own.
const (
	httpPort   = 9999
	gossipPort = 7946
	relayPort  = 9998

	// memcachedPort is not the usual one, which a memcached on this machine may have taken.
	memcachedPort = 11311
)

// Config is the configuration of a Cluster.
type Config struct {
	Binary  string   // the program; its first argument is "serve"
	Label   string   // of the cluster
	Logs    string   // directory with a log file for each node
	Group   string   // the group whose owners are read
	Flags   []string // of every node
	Network *network.Network
	TLS     *tls.Config // to connect to the nodes; if nil, they speak plain HTTP
	Token   string      // to read their pages; if empty, none is sent

	MemcachedGroup string // is also served by memcached's protocol; if empty, no group is
}

// Cluster is a set of nodes. It is safe for concurrent use.
type Cluster struct {
	cfg    Config
	client *http.Client

	mu    sync.Mutex
	nodes []*Node // guarded by mu
}

// New returns a cluster without nodes.
func New(cfg Config) *Cluster {
	return &Cluster{cfg: cfg, client: &http.Client{Transport: &http.Transport{TLSClientConfig: cfg.TLS}}}
}

// Add adds a node, which is not started yet.
func (c *Cluster) Add() *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := &Node{cluster: c, machine: len(c.nodes), Name: fmt.Sprintf("node%d", len(c.nodes)+1)}
	c.nodes = append(c.nodes, n)
	return n
}

// Each calls do for all nodes at once, waits, and returns the first error.
func Each(nodes []*Node, do func(*Node) error) error {
	var calls errgroup.Group
	for _, n := range nodes {
		calls.Go(func() error { return do(n) })
	}
	return calls.Wait()
}

// Nodes returns all nodes, in the order in which they were added.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Up returns the nodes that clients ask.
func (c *Cluster) Up() []*Node {
	return slices.DeleteFunc(c.Nodes(), func(n *Node) bool { return n.State() != Up })
}

// Targets returns the nodes that are up, for a load on a group. A node that serves the group by
// two protocols is two targets.
func (c *Cluster) Targets(group string) (targets []load.Target) {
	for _, n := range c.Nodes() {
		alive, memcached, ok := n.alive()
		if !ok {
			continue
		}
		targets = append(targets, load.Target{Name: n.Name, Base: n.GroupURL(group), Alive: alive})
		if group == c.cfg.MemcachedGroup {
			targets = append(targets, load.Target{Name: n.Name + " (memcached)", Alive: alive, Memcached: memcached})
		}
	}
	return targets
}

// Close kills every node and waits until its process has ended.
func (c *Cluster) Close() {
	for _, n := range c.Nodes() {
		n.Kill()
	}
}

// AwaitSafety runs "p2pcache members --wait" against a node, as a deploy script would.
func (c *Cluster) AwaitSafety(ctx context.Context, n *Node, limit time.Duration) error {
	cmd := exec.CommandContext(ctx, c.cfg.Binary, "members", "--wait",
		"--server", n.HTTPAddr(), "--expect", fmt.Sprint(len(c.Up())), "--timeout", limit.String())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("members --wait at %s: %w: %s", n.Name, err, out)
	}
	return nil
}

// command returns the command that starts a node.
func (c *Cluster) command(n *Node) *exec.Cmd {
	args := []string{
		"serve", "--name", n.Name, "--listen", n.HTTPAddr(), "--cluster", c.cfg.Label,
		"--gossip", n.GossipAddr(), "--advertise", n.ip().String(), "--log-format", "json", "--insecure",
	}
	for _, seed := range c.seeds(n) {
		args = append(args, "--join", seed)
	}
	if group := c.cfg.MemcachedGroup; group != "" {
		args = append(args, "--memcached", n.MemcachedAddr(), "--memcached-group", group, "--memcached-insecure")
	}
	args = slices.Concat(args, c.cfg.Flags, n.Flags)
	cmd := exec.Command(c.cfg.Binary, args...)
	if n.MaxFiles > 0 {
		limit := fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, n.MaxFiles)
		cmd = exec.Command("sh", append([]string{"-c", limit, c.cfg.Binary}, args...)...)
	}
	if n.ResolvConf != "" { // the mount exists only in the namespace of the process
		const script = `mount --bind "$0" /etc/resolv.conf && exec "$@"`
		cmd = exec.Command("unshare", append([]string{"--mount", "sh", "-c", script, n.ResolvConf}, cmd.Args...)...)
	}
	cmd.Env = append(os.Environ(), n.Env...)
	return cmd
}

// seeds returns the gossip addresses by which a node joins.
func (c *Cluster) seeds(n *Node) []string {
	if n.Seeds != nil {
		return n.Seeds
	}
	var addrs []string
	for _, other := range c.Nodes() {
		addrs = append(addrs, other.GossipAddr())
	}
	return addrs
}

func (c *Cluster) logFile(n *Node) string { return filepath.Join(c.cfg.Logs, n.Name+".log") }

func addrPort(ip netip.Addr, port uint16) string { return netip.AddrPortFrom(ip, port).String() }
