package node

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Members of earlier releases confirm nothing. They tell their ring, and order writes once all
// members have told the same one. The first release does not even do that.

const (
	// ringGroup is the group of the request for a ring. The first release replies that the group is
	// unknown. Users cannot make a group of this name.
	ringGroup = "\x00ring"

	// tellRingWithin is how long a request for the ring waits for earlier writes. Its sender waits
	// for twice as long.
	tellRingWithin = 250 * time.Millisecond
)

// askOldMember asks a member of an earlier release for its ring. It returns a *tenure.OldError if
// the member answers. ordersWrites says that the member knows the operation Order. Such a member
// must be asked for each group: that tells it that this node has the group.
func (n *Node) askOldMember(ctx context.Context, p *peers.Peer, ordersWrites bool) error {
	v := n.peers.View()
	resp, err := p.Send(ctx, transport.Request{Op: transport.Get, Group: ringGroup, Peer: true})
	if err != nil {
		return err
	}
	if p.IsFirstRelease.Store(resp.Code == transport.UnknownGroup); resp.Code == transport.UnknownGroup {
		return &tenure.OldError{Confirms: v.Static || n.cluster.IsSettled()}
	}
	if resp.Code != transport.OK && resp.Code != transport.Unavailable {
		return fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	same := string(resp.Value) == fingerprintOf(v)
	for _, g := range n.groups.all() {
		if !same || !ordersWrites {
			break
		}
		resp, err := p.Send(ctx, transport.Request{
			Op: transport.Order, Group: g.name, Key: v.Me.Name, Peer: true, Change: &transport.Change{Op: uint8(order.AskRing)},
		})
		same = err == nil && (resp.Code == transport.UnknownGroup || string(resp.Value) == fingerprintOf(v))
	}
	return &tenure.OldError{Confirms: same}
}

func fingerprintOf(v *peers.View) string { return strconv.FormatUint(v.Ring.Fingerprint(), 16) }

// tellRing answers a member of an earlier release that asks for this node's ring.
func (n *Node) tellRing(ctx context.Context) transport.Response {
	v := n.peers.View()
	ctx, cancel := context.WithTimeout(ctx, tellRingWithin)
	defer cancel()
	if !n.tenure.AwaitRunning(ctx) {
		return transport.Response{Code: transport.Unavailable, Text: "writes from before the change of the ring are under way"}
	}
	return transport.Response{Value: []byte(fingerprintOf(v)), Version: n.clock.NowWrite(), Hit: true}
}

// checkFirstRelease fails if a member is of the first release, which would lose the flags of an
// update. On a static list, only a new question tells that such a member was upgraded.
func (n *Node) checkFirstRelease(ctx context.Context, v *peers.View) error {
	for _, p := range v.Others {
		if v.Static && p.IsFirstRelease.Load() {
			_ = n.askOldMember(ctx, p, false) // without an answer, what is known stays
		}
		if p.IsFirstRelease.Load() || !v.Static && p.AuthVersion < authVersion {
			return broadcast.ErrFirstRelease(p.Name)
		}
	}
	return nil
}
