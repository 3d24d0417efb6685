package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/advertise"
	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
)

// Member describes a member of the cluster, as this node sees it.
type Member struct {
	Name       string
	HTTPAddr   string // host:port of the /_gocache/ protocol
	GossipAddr string // IP:port; empty with a static member list
	Zone       string
	Weight     int

	// Draining means that the member is leaving or Unreached. It still answers requests.
	Draining bool

	// Unreached means that the other members have not yet connected to this member's advertised
	// addresses, or can no longer connect. Such a member owns no keys and caches nothing, unless
	// only its gossip address is affected.
	Unreached bool
}

// MaxSeeds is the maximum number of seeds that a node remembers, across all calls of [Node.Join].
const MaxSeeds = membership.MaxSeeds

// NameTakenError reports that a live member of the cluster already has this node's name. It
// includes that member's gossip address.
type NameTakenError = membership.NameTakenError

// ErrSeedSpeaksHTTP is wrapped by the error from [Node.Join] if a seed's port belongs to an HTTP
// server. The cause may be a member's Listen address in place of its Gossip address, or a proxy
// that answers while the seed is down.
var ErrSeedSpeaksHTTP = membership.ErrSpeaksHTTP

// Join connects the node to a cluster through seeds, which are the gossip addresses of other
// members. A seed is a host:port, or a DNS name that may resolve to several addresses. Each
// argument may list any number of seeds, separated by commas, semicolons or white space.
//
// Join returns an error if it reaches no seed, which is normal for the first member of a cluster,
// and if [Config.Gossip] is empty. It also fails if a seed answers, but no member is reachable at
// the address that it advertises: see [Config.AdvertiseGossip]. If a seed is malformed, Join uses
// the others, and returns an error even if it has joined. That seed stays in [Stats.Problems].
//
// A name may have SRV records, which give each member its own port: _gossip._tcp.example.com,
// Consul's cache.service.consul, or any name after the prefix dnssrv+. The rules are those of
// [membership.Cluster.Join].
//
// After success, and after any other error, the node keeps trying the seeds in the background until
// it is closed. It therefore finds a seed that starts later, and the cluster merges again after a
// network partition. Meanwhile, the node reads through unless it is in a cluster already, and
// [Stats.Problems] says why it has not joined. See [Config.Seeds] for a cluster's first start.
//
// If a live member already has this node's name, Join returns a [*NameTakenError]. The node then
// serves through the other members, and owns no keys until that member is gone.
func (n *Node) Join(ctx context.Context, seeds ...string) error {
	ctx = cmp.Or(ctx, context.Background())
	return n.join(ctx, func() error {
		n.invalidSeeds.note(seeds)
		n.lastSeeds.Store(new(slices.Clone(seeds)))
		return n.cluster.Join(ctx, seeds...)
	})
}

// JoinOnce is like [Node.Join], but its addresses do not become seeds: they are not tried again,
// and do not count for [Node.Ready]. Each must be an IP address with a port. Use it with your own
// discovery, if members get new addresses all the time.
func (n *Node) JoinOnce(ctx context.Context, addrs ...string) error {
	ctx = cmp.Or(ctx, context.Background())
	return n.join(ctx, func() error { return n.cluster.JoinOnce(ctx, addrs...) })
}

func (n *Node) join(ctx context.Context, attempt func() error) error {
	if n.cluster == nil {
		return fmt.Errorf("node: cannot join the cluster: gossip is disabled; set %s", n.cfg.nameOf("Config.Gossip"))
	}
	if n.cfg.hasOnlyToken() {
		return fmt.Errorf("node: cannot join the cluster: %w", n.cfg.onlyTokenError())
	}
	err := attempt()
	n.applyGossip(n.cluster.Snapshot())
	if err == nil {
		n.awaitMembers(ctx)
		return nil
	}
	cause := cmp.Or(errors.Unwrap(err), err) // without the prefix of package membership
	if n.ctx.Err() != nil {
		cause = ErrClosed
	}
	return fmt.Errorf("node: cannot join the cluster: %w", cause)
}

// CheckSeed returns an error if [Node.Join] would reject the syntax of seed, which may be a list.
// It resolves no names.
func CheckSeed(seed string) error { return membership.CheckSeed(seed) }

// CheckPeer returns an error if [Node.SetPeers] would reject url. tls says whether the cluster uses
// TLS, which either all members or none must do.
func CheckPeer(url string, tls bool) error {
	_, err := memberAt(url, tls)
	return err
}

// SetPeers sets a static member list, for networks that block gossip. It takes the URLs of all
// members: http://host:port, or https://host:port with TLS. After the first call, gossip does not
// change the membership.
//
// Every node must be given the same URLs, because a member's name on the ring is the host:port of
// its URL. A node's own URL may be omitted if its host:port is the HTTPAddr that [Node.Self]
// returns. A node also recognizes itself by host name. Every member has weight 1.
//
// The listed members are the seeds, and agree on views like members that gossip. So a first start
// needs more than half of them. A member leaves once most of the others have removed it from their
// lists.
func (n *Node) SetPeers(urls ...string) error {
	if n.httpAddr == "" {
		return fmt.Errorf("node: cannot set the member list: this member has no HTTP address; set %s or %s",
			n.cfg.nameOf("Config.Listen"), n.cfg.nameOf("Config.Advertise"))
	}
	all := map[string]membership.Member{}
	for _, u := range urls {
		m, err := memberAt(u, n.cfg.TLS != nil)
		if err != nil {
			return fmt.Errorf("node: cannot set the member list: %w", err)
		}
		all[m.Name] = m
	}
	self := advertise.FindSelf(n.ctx, slices.Sorted(maps.Keys(all)), n.httpAddr, addrOf(n.cfg.Listener))
	all[self] = membership.Member{Name: self, HTTPAddr: self, Weight: DefaultWeight}
	if len(all) > 1 && n.cfg.hasOnlyToken() && groupcachehook.Of(&n.cfg) == nil {
		return fmt.Errorf("node: cannot set the member list: %w", n.cfg.onlyTokenError())
	}
	members := slices.SortedFunc(maps.Values(all), func(a, b membership.Member) int { return cmp.Compare(a.Name, b.Name) })
	if !n.peers.SetStatic(self, members) {
		return fmt.Errorf("node: cannot set the member list: %w", ErrClosed)
	}
	n.authority.SetList(self, slices.Sorted(maps.Keys(all)))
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
		return membership.Member{}, fmt.Errorf("invalid member URL %q: %w", peer, err)
	}
	bare := url.URL{Scheme: u.Scheme, Host: u.Host}
	if strings.TrimSuffix(raw, "/") != bare.String() || u.Scheme != scheme {
		return membership.Member{}, fmt.Errorf("invalid member URL %q: must be %s://host:port", peer, scheme)
	}
	if err := advertise.CheckHostPort(u.Host); err != nil {
		return membership.Member{}, err
	}
	return membership.Member{Name: u.Host, HTTPAddr: u.Host, Weight: DefaultWeight}, nil
}

// SetMinMembers changes [Config.MinMembers] on this node, which keeps its entries. Call it on each
// member; they may differ meanwhile.
//
// It fails for a count that [New] would refuse, and with [ErrClosed]. It is safe for concurrent
// use.
func (n *Node) SetMinMembers(count int) error {
	cfg := n.cfg
	cfg.MinMembers = count
	err := cfg.checkMinMembers()
	switch {
	case err != nil:
	case n.ctx.Err() != nil:
		err = ErrClosed
	default:
		n.authority.SetMinMembers(count)
		return nil
	}
	return fmt.Errorf("node: cannot change the quorum: %w", err)
}

// LackedQuorum implements hook.Node.
func (n nodeHooks) LackedQuorum(since time.Time) bool { return n.authority.LackedQuorum(since) }

// Members returns the members that this node knows, itself included, sorted by name.
func (n *Node) Members() []Member {
	known := n.peers.View().Members
	members := make([]Member, len(known))
	for i, m := range known {
		members[i] = Member(m)
	}
	return members
}

// Self returns this node as the other members see it.
func (n *Node) Self() Member { return Member(n.peers.View().Me) }

// Owners returns up to count members in the order in which they would own a key: first the owner,
// then the member that takes over if the owner is gone, and so on. This node does not need to have
// the group. Members that lack it are omitted, unless all do.
func (n *Node) Owners(group, key string, count int) []Member {
	v := n.peers.NewGroupRing(group, 0).View()
	if g, ok := n.groups.find(group); ok {
		v = g.members.View()
	}
	if v.Ring.Len() == 0 {
		v = n.peers.View()
	}
	owners := []Member{}
	if v.Ring.Len() == 0 {
		return owners
	}
	for _, p := range v.First(n.hashOf(group, key), count) {
		if p.IsSelf() {
			owners = append(owners, Member(v.Me))
		} else {
			owners = append(owners, Member(p.Member))
		}
	}
	return owners
}

// Arcs implements hook.Node.
func (n nodeHooks) Arcs(points int) []string {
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

// Position implements hook.Node.
func (n nodeHooks) Position(group, key string) float64 {
	return float64(n.hashOf(group, key)) / (1 << 64)
}

// hashOf returns the hash of a key as a client names it.
func (n *Node) hashOf(group, key string) uint64 {
	g, ok := n.groups.find(group)
	if !ok {
		return hashring.Hash(group, key)
	}
	if g.cfg.Gateway != nil {
		key = g.cfg.Gateway.HeldAs(key)
	}
	return g.space.Hash(key)
}

// LostMember is a member that failed or became unreachable without leaving gracefully.
type LostMember struct {
	Name  string
	Addr  string    // its HTTPAddr
	Since time.Time // when this node declared it dead

	// Reason is a human-readable cause, such as "connection refused" or "no answer for 5 s".
	Reason string
}

// Lost returns the members that this node has declared dead within the last hour and that have not
// returned, most recent first. Members that left gracefully are not listed. Those of a static
// member list are listed only while this node lacks a majority without them.
func (n *Node) Lost() []LostMember {
	var lost []LostMember
	for _, m := range n.peers.Lost() {
		lost = append(lost, LostMember(m))
	}
	if !n.authority.LacksQuorum() {
		return lost
	}
	s := n.authority.Status()
	for _, m := range s.WaitingFor {
		if !slices.ContainsFunc(lost, func(l LostMember) bool { return l.Name == m.Name }) {
			lost = append(lost, LostMember{Name: m.Name, Addr: m.Addr, Since: s.Since, Reason: "no response"})
		}
	}
	return lost
}

// ForgetLost tells this node that a member will not return, and reports whether the node had lost
// it. [Node.Lost] no longer lists the member, and it no longer keeps values out of this node's
// snapshot. If this node lacks a majority, it stops waiting for that member, and tells the others.
//
// Make sure that the member does not run. Otherwise both may serve, and reads may be stale.
func (n *Node) ForgetLost(name string) bool {
	wasMissing := n.authority.Forget(name)
	return n.peers.ForgetLost(name) || wasMissing
}

// RestoreWithout lets this node restore its snapshot without waiting for a member that has not come
// back or has lost its own snapshot. It reports whether the restore was waiting for that member.
// Values that the member invalidated or replaced since the shutdown may reappear. Call it on all
// members.
func (n *Node) RestoreWithout(name string) bool { return n.snapshots.RestoreWithout(name) }

// GroupSettings implements hook.Node.
func (n nodeHooks) GroupSettings() []hook.GroupSettings {
	groups := n.groups.all()
	all := make([]hook.GroupSettings, len(groups))
	for i, g := range groups {
		all[i] = hook.GroupSettings{
			Name:          g.name,
			TTL:           g.shownTimes().TTL,
			Replicas:      g.cfg.Replicas,
			MaxValueBytes: g.cfg.MaxValueBytes,
			HasGateway:    g.cfg.Gateway != nil,
			IsAuxiliary:   g.options.Hidden.Loss,
		}
	}
	return all
}
