package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// A node keeps copies of keys that its peers own. Package lend has the rules. This file connects it
// to the store, to fetches, and to the network.

const (
	// lendGroup is the group of the requests of package lend. Users cannot make a group of this
	// name.
	lendGroup = "\x00lend"

	// The directory of a group's copies may take one part in roomyShare of MaxBytes. If the keys
	// that the node owns do not fit, the directory would evict them, so it gets one part in
	// shortShare.
	roomyShare = 8
	shortShare = 512

	minDirectoryBytes = 1 << 10
)

func (n *Node) initLending(lease time.Duration) {
	n.lend.Init(lend.Config{
		Context: n.ctx, Go: n.tasks.Go, Lease: lease, Stood: n.cfg.machine.Stood,
		IsCurrent: func() bool { return !n.tenure.IsBehind() && !n.sealed.Load() },
	})
}

func (g *Group) initLending() {
	g.loans = g.node.lend.NewGroup(lend.GroupConfig{
		Name: g.name, DirectoryBytes: g.directoryBytes, Reserve: g.store.Reserve,
		DropCopy: func(key string) (held, served bool) { return g.flights.DropCopy(g.space.Hash(key), key) },
		CountHit: func(key string) { g.store.Get(key) },
	})
}

func (g *Group) directoryBytes() int64 {
	share := int64(roomyShare)
	if g.store.IsShort() {
		share = shortShare
	}
	return max(g.cfg.MaxBytes/share, minDirectoryBytes)
}

// lendMembers returns the members of a view as package lend needs them.
func lendMembers(v *peers.View) (members []lend.Member) {
	if !v.Lends() || v.OffRing {
		return nil
	}
	for _, p := range v.Others {
		send := func(ctx context.Context, group string, request []byte) ([]byte, error) {
			resp, err := p.Send(ctx, transport.Request{
				Op: transport.Order, Group: lendGroup, Peer: true, Change: &transport.Change{Op: uint8(order.Lend), Data: request},
			})
			if p.Count(group, &resp, err); err == nil && resp.Code != transport.OK {
				err = fmt.Errorf("%s: %s", resp.Code, resp.Text)
			}
			return resp.Value, err
		}
		members = append(members, lend.Member{ID: lend.ID(p.ID), Send: send})
	}
	return members
}

// serveLend answers a request of package lend.
func (n *Node) serveLend(r *transport.Request) transport.Response {
	if r.Op != transport.Order || order.Op(r.Change.Op) != order.Lend {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	reply, err := n.lend.Serve(r.Change.Data)
	if err != nil {
		return transport.Response{Code: transport.BadRequest, Text: err.Error()}
	}
	return transport.Response{Value: reply}
}

// The owner's side.

// wantBit returns the bit of transport.Request.Wants that stands for the keys with hash.
func wantBit(hash uint64) uint64 { return 1 << (hash % 64) }

// actsAsOwner reports whether all writes of the keys with hash go through this node now.
func (g *Group) actsAsOwner(hash uint64) bool {
	v := g.members.View()
	return v.Owns(hash) && g.tenure.MayLend(v.Serial, hash)
}

// lendValue lends the value in the reply to a member, if that member wants it.
func (g *Group) lendValue(r *transport.Request, hash uint64, key string, resp *transport.Response) {
	if r.Wants&wantBit(hash) == 0 || resp.Code != transport.OK {
		return
	}
	resp.Loan = uint64(g.loans.Lend(lend.ID(r.Sender), key, func() bool {
		var e lru.Entry
		return g.actsAsOwner(hash) && g.store.Read(key, &e) && e.Kind == lru.Owned && e.Version == resp.Version && !g.isHidden(key, e.Version)
	}))
}

// revokeAll revokes all copies of this node's keys in the background. That counts as a running
// write, so this node confirms no other owner before it is over.
func (g *Group) revokeAll() {
	end, wait := g.node.tenure.Begin(), g.loans.RevokeAll()
	if !g.node.tasks.Go(func() { wait(); end() }) {
		end()
	}
}

// The borrower's side.

// borrowing is what a fetch must know of its request when the reply comes.
type borrowing struct {
	asked time.Time  // no later than the request was sent; zero if the cluster lends nothing
	loan  *lend.Loan // nil unless a copy is wanted
}

// borrowFrom prepares a request for keys that a peer owns. If inPlace is true, the owner has not
// answered, and the peer is another member.
func (g *Group) borrowFrom(p *peers.Peer, inPlace bool, r *transport.Request) (b borrowing) {
	if !g.members.View().Lends() {
		r.Wants, b.loan = 0, g.unleased()
		return b
	}
	if b.asked = r.At; b.asked.IsZero() {
		b.asked = time.Now()
	}
	if inPlace {
		r.Wants = 0
		return b
	}
	if r.Sender = g.node.process.Load(); r.Wants != 0 {
		b.loan = g.loans.From(lend.ID(p.ID))
	}
	if b.loan == nil {
		r.Wants = 0
	}
	return b
}

// unleased returns the loan for copies without a lease, or nil if the group keeps none.
func (g *Group) unleased() *lend.Loan {
	if g.cfg.HotTTL < 0 {
		return nil
	}
	loan := g.loans.Unleased()
	if g.members.View().Lends() { // it has just begun to, and noteView may have come first
		g.loans.EndUnleased()
	}
	return loan
}

// wants returns the bit that asks for a copy of a key, or 0 if a copy would be of no use.
func (g *Group) wants(v *peers.View, hash uint64, key string) uint64 {
	if g.cfg.HotTTL < 0 || !v.Lends() || g.cfg.Replicas > 1 && v.Holds(hash, g.cfg.Replicas) ||
		!g.store.WantsCopy(key) || !g.loans.IsWorthBorrowing(key) {
		return 0
	}
	return wantBit(hash)
}

// takeLoan completes the outcome of a fetch: who may share it, and whether the store keeps a copy.
func (g *Group) takeLoan(b *borrowing, key string, resp *transport.Response, out *flight.Outcome) {
	if b.asked.IsZero() { // each write reaches this node, and detaches the fetch
		if resp.Code == transport.OK && resp.MinuteQPS >= hotQPS && b.loan != nil {
			out.Keep = copyOf(resp, b.loan, shorter(resp.TTL, g.unleasedFor()))
		}
		return
	}
	out.Until = b.asked.Add(resp.Waited)
	if b.loan == nil || resp.Code != transport.OK {
		return
	}
	lent, covered := b.loan.Take(lend.Receipt(resp.Loan), b.asked)
	if ttl, ok := g.leasedFor(&out.Answer); lent && ok {
		out.Keep = copyOf(resp, b.loan, ttl)
	}
	if !g.order.IsHeld(key) {
		out.Until = later(out.Until, covered)
	}
}

// leasedFor returns the TTL of a copy on lease. The copy ends when its value is due for a refresh,
// so that the owner sees how often the key is asked for then.
func (g *Group) leasedFor(a *flight.Answer) (ttl time.Duration, ok bool) {
	ttl = a.TTL
	if ttl > 0 && g.cfg.Load != nil && g.cfg.RefreshAhead > 0 {
		if ttl -= time.Duration(g.cfg.RefreshAhead * float64(g.wholeLife(a))); ttl <= 0 {
			return 0, false
		}
	}
	return shorter(ttl, g.cfg.HotTTL), true
}

// unleasedFor returns the longest TTL of an entry that this node keeps of another member's key
// without a lease.
func (g *Group) unleasedFor() time.Duration { return max(0, cmp.Or(g.cfg.HotTTL, DefaultHotTTL)) }

// shorter returns the shorter one of two TTLs, of which 0 is the longest.
func shorter(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// copyOf returns the entry for a copy of the value in a reply.
func copyOf(resp *transport.Response, loan *lend.Loan, ttl time.Duration) *lru.Entry {
	ttl = min(ttl, maxLife)
	return &lru.Entry{
		Value: resp.Value, TTL: ttl, Kind: lru.Hot, Mark: flight.MarkOf(resp.Flags, resp.Touched), Tag: uint64(loan.Tag(ttl, resp.TTL)),
	}
}

func isCopy(e *lru.Entry) bool { return e.Tag != 0 }

// mayServeCopy reports whether a copy may be served. It reads the copy into e again.
//
// A removal of many keys revokes nothing. It reaches each member itself, and the owner may have it
// first. So no copy is served from when the removal is announced.
func (g *Group) mayServeCopy(key string, e *lru.Entry) bool {
	return !g.order.IsHeld(key) && g.loans.MayServe(lend.Tag(e.Tag), func() lend.Tag {
		if !g.store.Read(key, e) {
			return 0
		}
		return lend.Tag(e.Tag)
	})
}

// findCopy is the first step of a fetch. Another fetch may have stored a copy a moment ago, or the
// lease of a copy may only need to be renewed.
func (g *Group) findCopy(ctx context.Context, key string, a *flight.Answer) bool {
	var e lru.Entry
	if g.cfg.HotTTL < 0 || !g.store.Read(key, &e) {
		return false
	}
	g.loans.AwaitLease(ctx, lend.Tag(e.Tag))
	read := time.Now()
	if !g.store.Read(key, &e) || !g.answerIfCurrent(key, &e, a) || a.From == flight.FromStale || g.isStray(key, &e) {
		*a = flight.Answer{}
		return false
	}
	a.Until = read
	return true
}
