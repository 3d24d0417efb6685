package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/advertise"
	"github.com/p2pcache/p2pcache/node/internal/keyscan"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Member is a node of the cluster as another node sees it.
type Member struct {
	Name       string
	HTTPAddr   string // host:port of the /_gocache/ protocol
	GossipAddr string // IP:port; empty if the members are set by hand
	Zone       string
	Weight     int

	// Draining means that the member is off the ring and still answers, because it is leaving or
	// Unreached.
	Draining bool

	// Unreached means that others have not reached the member at its addresses yet, or no longer
	// can. Such a member caches nothing.
	Unreached bool
}

// MaxSeeds is how many seeds a node remembers at most, from all calls of Join together.
const MaxSeeds = membership.MaxSeeds

// NameTakenError means that a live member of the cluster has this node's name. It says where that
// member gossips.
type NameTakenError = membership.NameTakenError

// ErrSeedSpeaksHTTP is wrapped by the error of Join if the port of a seed is that of an HTTP
// server, such as the one on which a member serves.
var ErrSeedSpeaksHTTP = membership.ErrSpeaksHTTP

// Join connects the node to a cluster through seeds. A seed is a host:port, or a name that may
// stand for several addresses. Join returns an error if it has reached no seed when ctx ends. It
// fails at once if a seed is malformed, or if the node does not gossip.
//
// After any other error, and after success, the node keeps trying the seeds in the background until
// it is closed. So it finds a seed that starts later, and the parts of a cluster that was split
// join again.
//
// If the cluster has a live member of this node's name, Join returns a *NameTakenError. The node
// then serves through the others and owns nothing until that member is gone.
func (n *Node) Join(ctx context.Context, seeds ...string) error {
	if n.cluster == nil {
		return fmt.Errorf("node: join: this node does not gossip: set %s", n.cfg.nameOf("Config.Gossip"))
	}
	err := n.cluster.Join(cmp.Or(ctx, context.Background()), seeds...)
	n.peers.Apply(n.cluster.Snapshot())
	if n.ctx.Err() != nil && err != nil {
		err = ErrClosed
	}
	if err != nil {
		return fmt.Errorf("node: join: %w", err)
	}
	return nil
}

// CheckSeed returns what is wrong with the syntax of a seed, or nil if Join accepts it. It looks up
// no names.
func CheckSeed(seed string) error { return membership.CheckSeed(seed) }

// CheckPeer returns the error with which SetPeers would refuse a member's URL, or nil. tls says
// whether the members use TLS, which all or none of them must do.
func CheckPeer(url string, tls bool) error {
	_, err := memberAt(url, tls)
	return err
}

// SetPeers sets the members by hand, for a network that gossip cannot pass. It takes the URLs of
// all nodes: http://host:port, or https://host:port with Config.TLS. From the first call on, gossip
// does not change the members any more.
//
// Every node must get the same URLs, because a member's name on the ring is the host:port of its
// URL. Only a node's own URL may be left out, if its host:port is the HTTPAddr that Self returns. A
// node also finds itself by the name of its host. To look that up takes five seconds at most. Every
// member's weight is 1.
func (n *Node) SetPeers(urls ...string) error {
	if n.httpAddr == "" {
		return fmt.Errorf("node: set peers: nobody can reach this node: set %s or %s",
			n.cfg.nameOf("Config.Listen"), n.cfg.nameOf("Config.Advertise"))
	}
	all := map[string]membership.Member{}
	for _, u := range urls {
		m, err := memberAt(u, n.cfg.TLS != nil)
		if err != nil {
			return fmt.Errorf("node: set peers: %w", err)
		}
		all[m.Name] = m
	}
	self := advertise.FindSelf(n.ctx, slices.Sorted(maps.Keys(all)), n.httpAddr, addrOf(n.cfg.Listener))
	all[self] = membership.Member{Name: self, HTTPAddr: self, Weight: DefaultWeight}
	members := slices.SortedFunc(maps.Values(all), func(a, b membership.Member) int { return cmp.Compare(a.Name, b.Name) })
	if !n.peers.SetStatic(self, members) {
		return fmt.Errorf("node: set peers: %w", ErrClosed)
	}
	return nil
}

// memberAt returns the member at a URL that was given to SetPeers. Its name is the host:port, on
// which all nodes agree. The URL must be https if the members use TLS, and http if not.
func memberAt(peer string, tls bool) (membership.Member, error) {
	raw, scheme := peer, "http"
	if tls {
		scheme = "https"
	}
	if !strings.Contains(raw, "://") {
		raw = scheme + "://" + raw
	}
	u, err := url.Parse(raw)
	if err != nil {
		return membership.Member{}, fmt.Errorf("peer %q: %w", peer, err)
	}
	bare := url.URL{Scheme: u.Scheme, Host: u.Host}
	if strings.TrimSuffix(raw, "/") != bare.String() || u.Scheme != scheme {
		return membership.Member{}, fmt.Errorf("peer %q: want %s://host:port", peer, scheme)
	}
	if err := advertise.CheckHostPort(u.Host); err != nil {
		return membership.Member{}, fmt.Errorf("peer %w", err)
	}
	return membership.Member{Name: u.Host, HTTPAddr: u.Host, Weight: DefaultWeight}, nil
}

// Members returns the members that this node knows, itself included, sorted by name.
func (n *Node) Members() []Member {
	var members []Member
	for _, m := range n.peers.View().Members {
		members = append(members, Member(m))
	}
	return members
}

// Self returns this node as the others see it.
func (n *Node) Self() Member { return Member(n.peers.View().Me) }

// Owners returns up to count members in the order in which they own a key. The first one is the
// owner, the second one owns the key if the first one is gone, and so on. This node need not have
// the group. If it has, members that it knows to lack the group are left out.
func (n *Node) Owners(group, key string, count int) []Member {
	v := n.peers.View()
	if g, ok := n.groups.find(group); ok {
		v = g.members.View()
	}
	owners := []Member{}
	if v.Ring.Len() == 0 {
		return owners
	}
	for _, p := range v.First(n.hashOf(group, key), count) {
		if p != nil {
			owners = append(owners, Member(p.Member))
		} else {
			owners = append(owners, Member(v.Me))
		}
	}
	return owners
}

// Arcs returns the names of the members that own points on the ring. There are as many points as
// points says, evenly spaced, and the first is at 0. It can be used to draw the ring, or to count
// the members' shares. If the ring is empty, it returns nil.
func (n *Node) Arcs(points int) []string {
	v := n.peers.View()
	if v.Ring.Len() == 0 || points < 1 {
		return nil
	}
	members, owners := v.Ring.Members(), make([]string, points)
	step := ^uint64(0) / uint64(points)
	for i := range owners {
		owners[i] = members[v.Ring.Owner(uint64(i)*step)].Name
	}
	return owners
}

// Position returns the position of a key on the ring, from 0 to 1. The end of the ring, 1, is also
// its beginning.
func (n *Node) Position(group, key string) float64 {
	return float64(n.hashOf(group, key)) / (1 << 64)
}

// hashOf returns the hash of a key as a client names it.
func (n *Node) hashOf(group, key string) uint64 {
	if g, ok := n.groups.find(group); ok && g.cfg.Gateway != nil {
		key = g.cfg.Gateway.HeldAs(key)
	}
	return hashring.Hash(group, key)
}

// LostMember is a member that has disappeared without leaving.
type LostMember struct {
	Name  string
	Addr  string    // its HTTPAddr
	Since time.Time // when this node took it for dead

	// Reason says in plain words why the member did not answer, such as "connection refused" or
	// "no answer for 5 s".
	Reason string
}

// Lost returns the members that this node has lost within the last hour and that are not back, the
// latest first. It remembers about a thousand. A member that has left is not lost. If the members
// are set by hand, none of them is ever lost.
func (n *Node) Lost() []LostMember {
	var lost []LostMember
	for _, m := range n.peers.Lost() {
		lost = append(lost, LostMember(m))
	}
	return lost
}

// ForgetLost takes a member off the list that Lost returns, on this node alone. It reports whether
// the member was listed. A member that comes back and fails again is listed again. Snapshots do not
// wait for a member that is forgotten.
func (n *Node) ForgetLost(name string) bool {
	n.tenure.Forget(name)
	return n.peers.ForgetLost(name)
}

// RestoreWithout lets this node restore its snapshot without a member that has not come back, or
// has lost its own snapshot. It reports whether the snapshot was waiting for that member. Values
// that the member has removed or replaced since the stop may return. Call it on all members.
func (n *Node) RestoreWithout(name string) bool { return n.snapshots.RestoreWithout(name) }

// GroupSettings are the settings of a group that members compare, for their operators.
type GroupSettings struct {
	Name          string
	TTL           time.Duration
	Replicas      int
	MaxValueBytes int
	HasGateway    bool // as a group of objects has
}

// GroupSettings returns the present settings of this node's groups, sorted by name.
func (n *Node) GroupSettings() []GroupSettings {
	groups := n.groups.all()
	all := make([]GroupSettings, len(groups))
	for i, g := range groups {
		all[i] = GroupSettings{g.name, shownTimes(g).TTL, g.cfg.Replicas, g.cfg.MaxValueBytes, g.cfg.Gateway != nil}
	}
	return all
}

// HeldKeys returns a page of the sorted keys for which this node holds a fresh value. The keys
// begin with prefix, are not less than from, and take about maxBytes. next is the from of the next
// page, or empty after the last. A page before the last may have no keys.
//
// Each call scans all entries of the group, with a quarter of a core. That counts as no use of
// them. If the group has a Gateway, the keys are those of its clients. They are found only if
// HeldAs appends a fixed suffix.
func (g *Group) HeldKeys(ctx context.Context, prefix, from string, maxBytes int) (keys []string, next string, err error) {
	suffix := ""
	if g.cfg.Gateway != nil {
		suffix = g.cfg.Gateway.HeldAs("")
	}
	all := func(yield func(string, bool) bool) {
		for held := range g.store.Scan() {
			key, ok := strings.CutSuffix(held, suffix)
			if !yield(key, ok && key >= from && strings.HasPrefix(key, prefix)) {
				return
			}
		}
	}
	live := func(key string) bool {
		var v visibility.Verdict
		g.node.tenure.CheckPause(time.Now())
		if e, ok := g.store.Peek(key + suffix); !ok || nearcache.IsCopy(&e) { // a check would renew its lease
			return false
		}
		return g.store.PeekChecked(key+suffix, &v) && !v.Entry.Absent && v.From != keystate.FromStale
	}
	page, err := keyscan.Scan(cmp.Or(ctx, context.Background()), all, live, maxBytes)
	if err = cmp.Or(g.closed(), err); err != nil {
		return nil, "", fmt.Errorf("node: keys of group %q: %w", g.name, err)
	}
	return page.Keys, page.Next, nil
}
