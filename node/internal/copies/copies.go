// Package copies keeps copies of keys that other members own. Package lend has the rules for that.
// This package connects them to the store, to the requests of fetches, and to the network.
//
// A member borrows each key that it reads while it has free memory. After that, it borrows keys
// that it has missed twice lately. It stops borrowing a key whose copies are mostly revoked unused,
// until fetches find it unchanged. Missing keys are not lent.
//
// Hits of copies are sampled, and reported with the heartbeats. Otherwise an owner would evict its
// most requested keys. A copy ends when its value is due for a refresh, so that the owner sees the
// demand then.
package copies

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// RequestGroup is the group of the requests of package lend. Users cannot make a group of this
// name.
const RequestGroup = "\x00lend"

// Config is what a Group needs of its cache group.
type Config struct {
	Name     string
	Space    hashring.Namespace
	Store    *lru.Cache
	Flights  *flight.Table
	Members  *peers.Group
	Tenure   *tenure.Group
	Clock    *hlc.Clock
	Expiry   *expiry.Policy
	Standing *standing.Node

	IsHidden func(key string, version uint64) bool // the entry may be older than a write

	Replicas  int
	HasOrigin bool
	HotQPS    float64 // a key is copied without a lease from this rate on
}

// Group lends and borrows the keys of one cache group. Its methods may be called concurrently.
type Group struct {
	*lend.Group
	cfg Config
}

// Init prepares a Group. Call it before any other method.
func (g *Group) Init(n *lend.Node, cfg Config) {
	g.cfg = cfg
	g.Group = n.NewGroup(lend.GroupConfig{Name: cfg.Name, Keys: cfg.Flights, Store: cfg.Store, MinDirectoryBytes: 1 << 10})
}

// wantBit returns the bit of transport.Request.Wants that stands for the keys with hash.
func wantBit(hash uint64) uint64 { return 1 << (hash % 64) }

// Members returns the members of a view as package lend needs them.
func Members(v *peers.View) (members []lend.Member) {
	if !v.Lends() || v.OffRing {
		return nil
	}
	for _, p := range v.Others {
		members = append(members, lend.Member{ID: lend.ID(p.ID), Name: p.Name, Lease: tenure.LeaseOf(p.Term), Link: link{p}})
	}
	return members
}

// link implements lend.Link.
type link struct{ peer *peers.Peer }

func requestWith(message []byte) transport.Request {
	return transport.Request{Op: transport.Order, Group: RequestGroup, Peer: true, Change: &transport.Change{Op: uint8(order.Lend), Data: message}}
}

func (l link) Send(ctx context.Context, group string, request []byte) ([]byte, error) {
	resp, err := l.peer.Send(ctx, requestWith(request))
	if l.peer.Count(group, &resp, err); err == nil && resp.Code != transport.OK {
		err = fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	return resp.Value, err
}

func (l link) Post(group string, request []byte, timeout time.Duration, done func(answered bool)) bool {
	r := requestWith(request)
	r.At = time.Now()
	r.Until = r.At.Add(timeout)
	return l.peer.Post(group, &r, func(code transport.Code, err error) { done(err == nil && code == transport.OK) })
}

// Serve answers a request for RequestGroup.
func Serve(n *lend.Node, r *transport.Request) transport.Response {
	if r.Op != transport.Order || order.Op(r.Change.Op) != order.Lend {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	reply, err := n.Serve(r.Change.Data)
	if err != nil {
		return transport.Response{Code: transport.BadRequest, Text: err.Error()}
	}
	return transport.Response{Value: reply}
}

// ActsAsOwner reports whether all writes of the keys with hash go through this member now.
// Members of earlier releases write at any holder.
func (g *Group) ActsAsOwner(hash uint64) bool {
	v := g.cfg.Members.View()
	return v.Lends() && v.Owns(hash) && g.cfg.Tenure.MayLend(v.Serial, hash)
}

// LendValue lends the value in the reply to a member, if that member wants it.
func (g *Group) LendValue(r *transport.Request, hash uint64, key string, resp *transport.Response) {
	if r.Wants&wantBit(hash) == 0 || resp.Code != transport.OK {
		return
	}
	resp.Loan = uint64(g.Lend(lend.Request{From: lend.ID(r.Sender), Sent: r.Sent}, key, func() bool {
		if !g.ActsAsOwner(hash) {
			return false
		}
		e, held := g.cfg.Store.Peek(key)
		return held && e.Kind == lru.Owned && e.Version == resp.Version && !g.cfg.IsHidden(key, e.Version)
	}))
}

// maxLife bounds the TTL in a reply, so that sums do not overflow.
const maxLife = math.MaxInt64 / 4

// Wants returns the bit that asks for a copy of a key, or 0 if a copy would be of no use.
func (g *Group) Wants(v *peers.View, hash uint64, key string) uint64 {
	if !g.cfg.Expiry.Times().KeepsCopies() || !v.Lends() || g.cfg.Replicas > 1 && v.Holds(hash, g.cfg.Replicas) ||
		!g.cfg.Store.WantsCopy(key) || !g.IsWorthBorrowing(key) {
		return 0
	}
	return wantBit(hash)
}

// Borrowing is what a fetch must know of its request when the reply comes.
type Borrowing struct {
	asked time.Time  // no later than the request was sent; zero if the cluster lends nothing
	loan  *lend.Loan // nil unless a copy is wanted
}

// Borrow prepares a request for keys that a peer owns. If inPlace is true, the owner has not
// answered, and the peer is another member.
func (g *Group) Borrow(p *peers.Peer, inPlace bool, r *transport.Request) (b Borrowing) {
	if !g.cfg.Members.View().Lends() {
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
	if r.Sender = g.cfg.Standing.ID(); r.Wants != 0 {
		b.loan = g.From(lend.ID(p.ID))
	}
	if b.loan == nil {
		r.Wants = 0
	} else {
		r.Sent = g.cfg.Clock.NowAt(b.asked) // the flights have begun, so a later write detaches them
	}
	return b
}

// unleased returns the loan for copies without a lease, or nil if the group keeps none.
func (g *Group) unleased() *lend.Loan {
	if !g.cfg.Expiry.Times().KeepsCopies() {
		return nil
	}
	loan := g.Unleased()
	if g.cfg.Members.View().Lends() { // it has just begun to, and may have ended the last such loan already
		g.EndUnleased()
	}
	return loan
}

// Take completes the outcome of a fetch: who may share it, and whether the store keeps a copy.
func (g *Group) Take(b *Borrowing, key string, resp *transport.Response, out *flight.Outcome) {
	times := g.cfg.Expiry.Times()
	isOver := resp.TTL == flight.NearlyOver // a shorter TTL is rounded up to this on the wire
	if b.asked.IsZero() {                   // each write reaches this member, and detaches the fetch
		if resp.Code == transport.OK && resp.MinuteQPS >= g.cfg.HotQPS && b.loan != nil && times.KeepsCopies() && !isOver {
			out.Keep = entryOf(resp, b.loan, flight.Shorter(resp.TTL, times.UnleasedTTL()), resp.TTL)
		}
		return
	}
	out.Until = b.asked.Add(resp.Waited)
	if resp.Code != transport.OK {
		return
	}
	if resp.Loan == 0 || b.loan == nil {
		g.NoteUnlent(key, resp.Version)
		return
	}
	lent, covered := b.loan.Take(lend.Receipt(resp.Loan), b.asked)
	if life, lives := lifeLeft(resp.TTL, out.Until); lent && lives && !isOver {
		if ttl, ok := g.leasedFor(life, resp.Version, times); ok {
			out.Keep = entryOf(resp, b.loan, ttl, life)
		}
	}
	if covered.After(out.Until) && !g.cfg.Flights.IsHeld(key) {
		out.Until = covered
	}
}

// lifeLeft returns what is left now of a TTL that the owner has read no earlier than at read. The
// reply may have waited for other keys since, and an owner revokes nothing when a value expires.
func lifeLeft(ttl time.Duration, read time.Time) (life time.Duration, lives bool) {
	if ttl == 0 {
		return 0, true
	}
	life = ttl - max(time.Since(read), 0)
	return life, life > 0
}

// leasedFor returns the TTL of a copy on lease. The copy ends when its value is due for a refresh,
// so that the owner sees how often the key is asked for then.
func (g *Group) leasedFor(life time.Duration, version uint64, times *expiry.Times) (ttl time.Duration, ok bool) {
	ttl = min(life, maxLife)
	if ttl > 0 && g.cfg.HasOrigin && times.RefreshAhead > 0 && !hlc.IsWrite(version) {
		wholeLife := g.cfg.Clock.Since(version) + ttl
		if ttl -= time.Duration(times.RefreshAhead * float64(wholeLife)); ttl <= 0 {
			return 0, false
		}
	}
	if times.HotTTL > 0 {
		ttl = flight.Shorter(ttl, times.HotTTL)
	}
	return ttl, times.KeepsCopies()
}

// entryOf returns the entry for a copy of the value in a reply. The value has a life left.
func entryOf(resp *transport.Response, loan *lend.Loan, ttl, life time.Duration) *lru.Entry {
	return &lru.Entry{
		Value: resp.Value, TTL: ttl, Kind: lru.Hot, Mark: flight.MarkOf(resp.Flags, resp.Touched), Tag: uint64(loan.Tag(ttl, life)),
	}
}

// IsCopy reports whether an entry of the store is a copy.
func IsCopy(e *lru.Entry) bool { return e.Kind == lru.Hot && e.Tag != 0 }

// LifeOf returns what is left of the life of the value in a copy.
func LifeOf(e *lru.Entry) time.Duration { return lend.Tag(e.Tag).Life(e.TTL) }

// IsCurrent reports whether a copy may be served. It reads the copy into e again.
//
// A removal of many keys revokes nothing. It reaches each member itself, and the owner may have it
// first. So no copy is served from when the removal is announced.
func (g *Group) IsCurrent(key string, e *lru.Entry) bool {
	return !g.cfg.Flights.IsHeld(key) && g.MayServe(lend.Tag(e.Tag), func() lend.Tag {
		var held bool
		if *e, held = g.cfg.Store.Peek(key); !held {
			return 0
		}
		return lend.Tag(e.Tag)
	})
}

// Renew reports whether the store has an entry of a key. If that is a copy whose lease has ended,
// Renew waits a moment for the next lease.
func (g *Group) Renew(ctx context.Context, key string) bool {
	e, held := g.cfg.Store.Peek(key)
	if !held || !g.cfg.Expiry.Times().KeepsCopies() {
		return false
	}
	if IsCopy(&e) {
		g.AwaitLease(ctx, lend.Tag(e.Tag))
	}
	return true
}

// Often the member that writes a key is the only one that reads it. So its write returns its copy,
// and the reply lends the new value. That saves a revocation and a fetch.

// Return implements order.Copies.
func (g *Group) Return(owner order.Member, hash uint64, r *transport.Request) order.Borrow {
	v := g.cfg.Members.View()
	if !v.Lends() {
		return nil
	}
	key, b := r.Key, Borrowing{asked: r.At}
	w := g.cfg.Flights.BeginWrite(hash, key, b.asked)
	if r.Sender, r.Sent = g.cfg.Standing.ID(), w.Sent; w.Flight == nil {
		return nil
	}
	g.NoteDropped(key, w.Read)
	wants := g.Wants(v, hash, key)
	if p := v.Find(owner.Name); wants != 0 && !order.Op(r.Change.Op).Removes() && p != nil && p.Boot() == owner.Boot {
		b.loan = g.From(lend.ID(p.ID))
	}
	if b.loan == nil {
		g.cfg.Flights.EndWrite(w.Flight, nil)
		return nil
	}
	r.Wants = wants
	return func(reply *transport.Response) bool {
		return g.cfg.Flights.EndWrite(w.Flight, g.takeWritten(b, key, reply))
	}
}

// takeWritten returns the outcome of a fetch that the reply to a write stands for. It returns nil
// unless the value is lent.
func (g *Group) takeWritten(b Borrowing, key string, reply *transport.Response) *flight.Outcome {
	if reply == nil || reply.Loan == 0 {
		return nil
	}
	out := &flight.Outcome{Answer: flight.Answer{
		Data: flight.Share(bytes.Clone(reply.Value)), // the writer may reuse its own
		TTL:  reply.TTL, Flags: reply.Flags, Touched: reply.Touched, Version: reply.Version, From: flight.FromPeer,
	}}
	if g.Take(&b, key, reply, out); out.Keep == nil {
		return nil
	}
	return out
}
