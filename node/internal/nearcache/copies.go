package nearcache

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// This file connects loans to the store, and to the requests and replies of fetches and writes.

// wantBit returns the bit of transport.Request.Wants that stands for the keys with hash.
func wantBit(hash uint64) uint64 { return 1 << (hash % 64) }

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
	resp.Loan = uint64(g.Lend(Request{From: ID(r.Sender), Sent: r.Sent}, key, func() bool {
		if !g.ActsAsOwner(hash) {
			return false
		}
		e, held := g.cfg.Cache.Peek(key)
		return held && e.Kind == lru.Owned && e.Version == resp.Version && !g.cfg.IsHidden(key, e.Version)
	}))
}

// maxLife bounds the TTL in a reply, so that sums do not overflow.
const maxLife = math.MaxInt64 / 4

// Wants returns the bit that asks for a copy of a key, or 0 if a copy would be of no use.
func (g *Group) Wants(v *peers.View, hash uint64, key string) uint64 {
	if !g.cfg.Expiry.Times().KeepsCopies() || !v.Lends() || g.cfg.Replicas > 1 && v.Holds(hash, g.cfg.Replicas) ||
		!g.cfg.Cache.WantsCopy(key) || !g.IsWorthBorrowing(key) {
		return 0
	}
	return wantBit(hash)
}

// Borrowing is what a fetch must know of its request when the reply comes.
type Borrowing struct {
	asked time.Time // no later than the request was sent; zero if the cluster lends nothing
	loan  *Loan     // nil unless a copy is wanted
}

// Borrow prepares a request for keys that a peer owns. If inPlace is true, the owner has not
// answered, and the peer is another member.
func (g *Group) Borrow(p *peers.Peer, inPlace bool, r *transport.Request) (b Borrowing) {
	if !g.cfg.Members.View().Lends() {
		r.Wants, b.loan = 0, g.unleased()
		return b
	}
	b.asked = r.At
	if b.asked.IsZero() {
		b.asked = time.Now()
	}
	if inPlace {
		r.Wants = 0
		return b
	}
	r.Sender = g.node.cfg.Standing.ID()
	if r.Wants != 0 {
		b.loan = g.From(ID(p.ID))
	}
	if b.loan == nil {
		r.Wants = 0
	} else {
		r.Sent = g.cfg.Clock.NowAt(b.asked) // the flights have begun, so a later write detaches them
	}
	return b
}

// unleased returns the loan for copies without a lease, or nil if the group keeps none.
func (g *Group) unleased() *Loan {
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
func (g *Group) Take(b *Borrowing, key string, resp *transport.Response, out *keystate.Outcome) {
	times := g.cfg.Expiry.Times()
	isOver := resp.TTL == keystate.NearlyOver // a shorter TTL is rounded up to this on the wire
	if b.asked.IsZero() {                     // each write reaches this member, and detaches the fetch
		if resp.Code == transport.OK && resp.MinuteQPS >= g.cfg.HotQPS && b.loan != nil && times.KeepsCopies() && !isOver {
			out.Keep = entryOf(resp, b.loan, keystate.Shorter(resp.TTL, times.UnleasedTTL()), resp.TTL)
		}
		return
	}
	out.Until = b.asked
	if resp.Waited != 0 { // the sum takes 2 % of a GetMany
		out.Until = b.asked.Add(resp.Waited)
	}
	if resp.Code != transport.OK {
		return
	}
	if resp.Loan == 0 || b.loan == nil {
		g.NoteUnlent(key, resp.Version)
		return
	}
	lent, covered := b.loan.Take(Receipt(resp.Loan), b.asked)
	if life, lives := lifeLeft(resp.TTL, out.Until); lent && lives && !isOver {
		if ttl, ok := g.leasedFor(life, resp.Version, times); ok {
			out.Keep = entryOf(resp, b.loan, ttl, life)
		}
	}
	if covered.After(out.Until) && !g.cfg.KeyState.IsHeld(key) {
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
		ttl -= time.Duration(times.RefreshAhead * float64(wholeLife))
		if ttl <= 0 {
			return 0, false
		}
	}
	if times.HotTTL > 0 {
		ttl = keystate.Shorter(ttl, times.HotTTL)
	}
	return ttl, times.KeepsCopies()
}

// entryOf returns the entry for a copy of the value in a reply. The value has a life left.
func entryOf(resp *transport.Response, loan *Loan, ttl, life time.Duration) *lru.Entry {
	return &lru.Entry{
		Value: resp.Value, TTL: ttl, Kind: lru.Hot, Mark: keystate.MarkOf(resp.Flags, resp.Touched), Tag: uint64(loan.Tag(ttl, life)),
	}
}

// IsCopy reports whether an entry of the store is a copy.
func IsCopy(e *lru.Entry) bool { return e.Kind == lru.Hot && e.Tag != 0 }

// LifeOf returns what is left of the life of the value in a copy.
func LifeOf(e *lru.Entry) time.Duration { return Tag(e.Tag).Life(e.TTL) }

// AwaitCopy reports whether the store has an entry of a key. If that is a copy whose lease has
// ended, it waits a moment for the next lease.
func (g *Group) AwaitCopy(ctx context.Context, key string) bool {
	e, held := g.cfg.Cache.Peek(key)
	if !held || !g.cfg.Expiry.Times().KeepsCopies() {
		return false
	}
	if loan := g.loans.Load().byNumber[Tag(e.Tag).loan()]; IsCopy(&e) && loan != nil {
		loan.AwaitLease(ctx)
	}
	return true
}

// Often the member that writes a key is the only one that reads it. So its write returns its copy,
// and the reply lends the new value. That saves a revocation and a fetch.

// Writing is a write that this member is about to send to the key's owner.
type Writing struct {
	Owner      string
	OwnerBoot  uint64
	Hash       uint64
	LeavesData bool // the key may have a value afterwards
}

// Borrow keeps a copy of the value in the reply to a write, and reports whether it could. It must
// be called once: with nil if there is no reply.
type Borrow func(reply *transport.Response) bool

// Return drops the writer's copy of a key before r goes to the owner, and says so in r. If r then
// asks for a copy of the new value, the result is not nil. r.At is the present time.
func (g *Group) Return(write Writing, r *transport.Request) Borrow {
	v := g.cfg.Members.View()
	if !v.Lends() {
		return nil
	}
	hash, key, b := write.Hash, r.Key, Borrowing{asked: r.At}
	w := g.cfg.KeyState.BeginWrite(hash, key, b.asked)
	r.Sender, r.Sent = g.node.cfg.Standing.ID(), w.Sent
	if w.Flight == nil {
		return nil
	}
	g.NoteDropped(key, w.Read)
	wants := g.Wants(v, hash, key)
	if p := v.Find(write.Owner); wants != 0 && write.LeavesData && p != nil && p.Boot() == write.OwnerBoot {
		b.loan = g.From(ID(p.ID))
	}
	if b.loan == nil {
		g.cfg.KeyState.EndWrite(w.Flight, nil)
		return nil
	}
	r.Wants = wants
	return func(reply *transport.Response) bool {
		return g.cfg.KeyState.EndWrite(w.Flight, g.takeWritten(b, key, reply))
	}
}

// takeWritten returns the outcome of a fetch that the reply to a write stands for. It returns nil
// unless the value is lent.
func (g *Group) takeWritten(b Borrowing, key string, reply *transport.Response) *keystate.Outcome {
	if reply == nil || reply.Loan == 0 {
		return nil
	}
	out := &keystate.Outcome{Answer: keystate.Answer{
		Data: keystate.Share(bytes.Clone(reply.Value)), // the writer may reuse its own
		TTL:  reply.TTL, Flags: reply.Flags, Touched: reply.Touched, Version: reply.Version, From: keystate.FromPeer,
	}}
	g.Take(&b, key, reply, out)
	if out.Keep == nil {
		return nil
	}
	return out
}
