package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership"
)

// MaxSeeds is how many seeds a node remembers at most, from all calls of Join together.
const MaxSeeds = membership.MaxSeeds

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
		return errors.New("node: join: this node does not gossip: set Config.Gossip")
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
		return errors.New("node: set peers: nobody can reach this node: set Config.Listen or Config.Advertise")
	}
	all := map[string]membership.Member{}
	for _, u := range urls {
		m, err := memberAt(u, n.cfg.TLS != nil)
		if err != nil {
			return fmt.Errorf("node: set peers: %w", err)
		}
		all[m.Name] = m
	}
	self := n.findSelf(all)
	all[self] = membership.Member{Name: self, HTTPAddr: self, Weight: DefaultWeight}
	var members []membership.Member
	for _, name := range slices.Sorted(maps.Keys(all)) {
		members = append(members, all[name])
	}
	if !n.peers.SetStatic(self, members) {
		return fmt.Errorf("node: set peers: %w", ErrClosed)
	}
	return nil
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
	for _, p := range v.Holders(hashring.Hash(group, key), count) {
		if p != nil {
			owners = append(owners, Member(p.Member))
		} else {
			owners = append(owners, Member(v.Me))
		}
	}
	return owners
}

const (
	// ringTimeout is how long a Get waits for the ring that this node has just met. Package
	// membership holds the ring back for a bit less than that.
	ringTimeout = 1250 * time.Millisecond

	// meetTimeout is how long a Get waits until the members that this node has just met know it.
	meetTimeout = 250 * time.Millisecond
)

// storesNothing reports whether this node must store nothing, because writes may not reach it.
func (n *Node) storesNothing() bool { return n.sealed.Load() || n.isJoining() }

// awaitJoined waits for a moment until the others know this node. It stores nothing of what it
// begins to load before that. Usually it has just met the first other member, and the
// acknowledgements are on their way. The moment counts from when the others were asked for them.
func (n *Node) awaitJoined(ctx context.Context) {
	if !n.isJoining() {
		return
	}
	opened := n.cluster.Standing().Opened
	n.awaitRing(ctx, opened.Add(ringTimeout))
	moment, cancel := context.WithDeadline(ctx, opened.Add(meetTimeout))
	defer cancel()
	select {
	case <-n.cluster.Settled():
	case <-moment.Done():
	}
	n.tenure.AwaitLogs(moment)
}

// awaitRing waits until the view shows the ring that this node has met, if it has met one. Until
// then, this node would load keys that others own.
func (n *Node) awaitRing(ctx context.Context, limit time.Time) {
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	for changed := n.peers.Changes(); len(n.peers.View().Others) == 0 && !n.cluster.IsAlone(); changed = n.peers.Changes() {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
