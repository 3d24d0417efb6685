package sqlcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

const (
	watchVariable = "P2PCACHE_SQL_WATCH"

	// joinTimeout is short, because the list may have instances that have crashed.
	joinTimeout = 2 * time.Second

	discoverEvery = 250 * time.Millisecond
	rejoinPause   = 2 * time.Second

	// leaveTimeout bounds sql.DB.Close. The node has next to nothing to hand off.
	leaveTimeout = 3 * time.Second
)

// environment is what the variables say.
type environment struct {
	node       node.Config
	watchesAll bool
}

func readEnvironment() (e environment, err error) {
	switch value := strings.TrimSpace(os.Getenv(watchVariable)); strings.ToLower(value) {
	case "all":
		e.watchesAll = true
	case "", "none":
	default:
		return e, fmt.Errorf(`%s must be "all" or "none", got %q`, watchVariable, value)
	}
	e.node, err = node.ConfigFromEnv()
	return e, err
}

// member is the node that the caches of all drivers share.
type member struct {
	node  *node.Node
	tags  *memo.Tags
	names map[string]bool // of its caches: see pgmemo.Config.Name
}

// sharedMember has a member while some cache uses it.
type sharedMember struct {
	mu      sync.Mutex // guards current and its names; it is held while the node starts or leaves
	current *member
}

// driversMember is global like the registry of drivers, and like the ports that the variables name.
var driversMember sharedMember

// join returns the member for a cache until that is closed, and gives the cache its name there.
func (p *sharedMember) join(ctx context.Context, c *Cache, cfg node.Config, found installation) (*member, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.current
	if m == nil {
		n, err := startNode(ctx, cfg, found.localAddr)
		if err != nil {
			return nil, err
		}
		m = &member{node: n, names: make(map[string]bool)}
		m.tags, err = openTags(n, c.cfg, new(closers))
		if err != nil {
			return nil, errors.Join(err, n.Close())
		}
		p.current = m
	}
	// This comes before the cache's first use of the node. If that made a stamp of its own for the
	// purges, it could replace the one of the others, and they would drop their results.
	joinOnce(ctx, m.node, found.addresses...)

	wanted := cmp.Or(c.cfg.Follow.Name, strings.ToValidUTF8(found.database, "_"))
	name := wanted
	for i := 2; m.names[name]; i++ {
		name = fmt.Sprint(wanted, "-", i)
	}
	m.names[name], c.cfg.Follow.Name = true, name
	c.opened.add(func() error {
		p.leave(name)
		return nil
	})
	return m, nil
}

func (p *sharedMember) leave(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.current
	delete(m.names, name)
	if len(m.names) > 0 {
		return
	}
	p.current = nil
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	_ = m.node.Leave(ctx) // it is closed in any case, and nothing is lost
}

// startNode opens ports only with a secret.
func startNode(ctx context.Context, cfg node.Config, toDatabase net.Addr) (n *node.Node, err error) {
	host, _ := os.Hostname() // the name is only for messages
	portless := node.Config{Name: cmp.Or(cfg.Name, fmt.Sprint(host, "-", os.Getpid())), Logger: cfg.Logger}
	portless.ClientToken, portless.AcceptClientTokens = cfg.ClientToken, cfg.AcceptClientTokens // for the dashboard
	if len(cfg.Secret) == 0 {
		return node.New(portless)
	}
	cfg.RequireAuth = true
	if len(cfg.Seeds) > 0 {
		n, err = node.Start(ctx, withFreePorts(cfg))
	} else {
		n, err = newNodeNear(withFreePorts(cfg), toDatabase)
	}
	if err == nil {
		return n, nil
	}
	// A subcommand may run beside the server that has the ports.
	cfg.Logger.Warn().Err(err).Msg("cannot start the member of the SQL cache; continuing without a port, so hits need a poll while other instances run")
	return node.New(portless)
}

// withFreePorts replaces the default ports, unless another setting relies on them.
func withFreePorts(cfg node.Config) node.Config {
	free := func(address, variable string) string {
		host, _, err := net.SplitHostPort(address)
		if err != nil || strings.TrimSpace(os.Getenv(variable)) != "" {
			return address
		}
		return net.JoinHostPort(host, "0")
	}
	if _, _, err := net.SplitHostPort(cfg.Advertise); err != nil {
		cfg.Listen = free(cfg.Listen, "P2PCACHE_LISTEN")
	}
	if cfg.AdvertiseGossip == "" && len(cfg.Seeds) == 0 {
		cfg.Gossip = free(cfg.Gossip, "P2PCACHE_GOSSIP")
	}
	return cfg
}

// newNodeNear advertises the address from which the machine reaches the database, unless cfg has
// one. If the database is local and the machine has no obvious address, it stays on loopback.
func newNodeNear(cfg node.Config, toDatabase net.Addr) (*node.Node, error) {
	listenHost, listenPort, _ := net.SplitHostPort(cfg.Listen) // node.New reports a bad address
	gossipHost, gossipPort, _ := net.SplitHostPort(cfg.Gossip)
	isAny := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	if cfg.Advertise != "" || cfg.AdvertiseGossip != "" || !isAny(listenHost) || !isAny(gossipHost) {
		return node.New(cfg)
	}
	if own, isTCP := toDatabase.(*net.TCPAddr); isTCP && own.IP.IsGlobalUnicast() {
		cfg.Advertise = own.IP.String()
		return node.New(cfg)
	}
	if n, err := node.New(cfg); err == nil || cfg.Gossip == "" {
		return n, err
	}
	cfg.Listen, cfg.Gossip = "127.0.0.1:"+listenPort, "127.0.0.1:"+gossipPort
	return node.New(cfg)
}

// joinOnce leaves it to package leases to report an instance that stays unreachable.
func joinOnce(ctx context.Context, n *node.Node, addresses ...string) {
	if len(addresses) == 0 || n.Self().GossipAddr == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if err := n.JoinOnce(ctx, addresses...); err != nil {
		log := n.Logger()
		log.Debug().Err(err).Msg("failed to join the other instances of the SQL cache; retrying while they are listed")
	}
}

// discover joins the listed instances that are no members, until Close. It sends no query.
func (c *Cache) discover() {
	for pause := time.Duration(0); c.node.Self().GossipAddr != "" && c.sleep(pause); {
		pause = discoverEvery
		if c.isResting.Load() { // its list is old
			continue
		}
		members := c.node.Members()
		var joins sync.WaitGroup
		for _, listed := range c.leases.Instances() {
			isMember := slices.ContainsFunc(members, func(m node.Member) bool { return m.GossipAddr == listed.Address })
			if listed.Address != "" && !isMember {
				pause = rejoinPause
				joins.Go(func() { joinOnce(c.life, c.node, listed.Address) })
			}
		}
		joins.Wait()
	}
}
