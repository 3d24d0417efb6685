package nearcache

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// This file connects loans to the store, and to the requests and replies of fetches and writes.

// ActsAsOwner reports whether all writes of the keys with hash go through this member now.
// Members of earlier releases write at any holder.
func (g *Group) ActsAsOwner(hash uint64) bool {
	v := g.cfg.Members.View()
	return v.Lends() && v.Owns(hash) && g.cfg.Tenure.MayLend(v.Serial, hash)
}

// LendValue lends a key's value of a version to a member, if that member wants it. It returns the
// Receipt for the reply.
func (g *Group) LendValue(b message.Borrow, hash uint64, key string, version uint64) Receipt {
	if !b.Wants.Has(hash) {
		return 0
	}
	return g.Lend(Request{From: ID(b.From), Sent: b.Asked}, key, func() bool {
		if !g.ActsAsOwner(hash) {
			return false
		}
		e, held := g.cfg.Cache.Peek(key)
		return held && e.Kind == lru.Owned && e.Version == version && !g.cfg.IsHidden(key, e.Version)
	})
}

// maxTTL bounds the TTL in a reply, so that sums do not overflow.
const maxTTL = math.MaxInt64 / 4

// Wants returns the bit that asks for a copy of a key, or 0 if a copy would be of no use.
func (g *Group) Wants(v *peers.View, hash uint64, key string) message.KeyBits {
	if !g.cfg.Expiry.Times().KeepsCopies() || !v.Lends() {
		return 0
	}
	isReplica := g.cfg.Replicas > 1 && v.Holds(hash, g.cfg.Replicas)
	if isReplica || !g.cfg.Cache.WantsCopy(key) || !g.IsWorthBorrowing(key) {
		return 0
	}
	return message.BitOf(hash)
}

// Borrowing is what a fetch must know of its request when the reply comes.
type Borrowing struct {
	asked time.Time // no later than the request was sent; zero if the cluster lends nothing
	loan  *Loan     // nil unless a copy is wanted
}

// Borrow completes a Get of keys that a peer owns. m must have its At and Wants. If inPlace is
// true, the owner has not answered, and the peer is another member.
func (g *Group) Borrow(p *peers.Peer, inPlace bool, m *message.Get) Borrowing {
	wants := m.Wants
	m.Borrow = message.Borrow{}
	if !g.cfg.Members.View().Lends() {
		return Borrowing{loan: g.unleased()}
	}
	b := Borrowing{asked: m.At}
	if inPlace {
		return b
	}
	m.From = g.node.cfg.Standing.ID()
	if wants != 0 {
		b.loan = g.From(ID(p.ID))
	}
	if b.loan != nil {
		m.Wants = wants
		m.Asked = g.cfg.Clock.NowAt(m.At) // the flights have begun, so a later write detaches them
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
func (g *Group) Take(b *Borrowing, key string, reply *message.GetReply, out *keystate.Outcome) {
	if b.asked.IsZero() {
		g.takeUnleased(b.loan, reply, out)
		return
	}
	out.Until = b.asked
	if reply.CurrentFor != 0 { // the sum takes 2 % of a GetMany
		out.Until = b.asked.Add(reply.CurrentFor)
	}
	if reply.Status == message.StatusFound {
		g.takeLent(b, key, &reply.Item, Receipt(reply.Receipt), out)
	}
}

// takeUnleased is Take in a cluster that lends nothing. Each write reaches this member there, and
// detaches the fetch. Only hot keys are copied.
func (g *Group) takeUnleased(loan *Loan, reply *message.GetReply, out *keystate.Outcome) {
	times := g.cfg.Expiry.Times()
	isHot := reply.Status == message.StatusFound && reply.Rate >= g.cfg.HotQPS
	if isHot && loan != nil && times.KeepsCopies() && !isNearlyOver(&reply.Item) {
		out.Keep = entryOf(&reply.Item, loan, keystate.Shorter(reply.TTL, times.UnleasedTTL()), reply.TTL)
	}
}

// takeLent keeps a copy of an item if its receipt allows that. out must have its Until.
func (g *Group) takeLent(b *Borrowing, key string, item *message.Item, receipt Receipt, out *keystate.Outcome) {
	if receipt == 0 || b.loan == nil {
		g.NoteUnlent(key, item.Version)
		return
	}
	lent, covered := b.loan.Take(receipt, b.asked)
	if left, lives := ttlLeft(item.TTL, out.Until); lent && lives && !isNearlyOver(item) {
		if ttl, ok := g.leasedFor(left, item.Version); ok {
			out.Keep = entryOf(item, b.loan, ttl, left)
		}
	}
	if covered.After(out.Until) && !g.cfg.KeyState.Holds.Covers(key) {
		out.Until = covered
	}
}

// isNearlyOver reports whether an item may have expired. A shorter TTL is rounded up on the wire.
func isNearlyOver(item *message.Item) bool { return item.TTL == keystate.NearlyOver }

// ttlLeft returns what is left now of a TTL that the owner has read no earlier than at read. The
// reply may have waited for other keys since, and an owner revokes nothing when a value expires.
func ttlLeft(ttl time.Duration, read time.Time) (left time.Duration, lives bool) {
	if ttl == 0 {
		return 0, true
	}
	left = ttl - max(time.Since(read), 0)
	return left, left > 0
}

// leasedFor returns the TTL of a copy whose value has a TTL left. The copy ends when its value is
// due for a refresh, so that the owner sees how often the key is requested then.
func (g *Group) leasedFor(left time.Duration, version uint64) (ttl time.Duration, ok bool) {
	times := g.cfg.Expiry.Times()
	ttl = min(left, maxTTL)
	if ttl > 0 && g.cfg.HasOrigin && times.RefreshAhead > 0 && !hlc.IsWrite(version) {
		wholeTTL := g.cfg.Clock.Since(version) + ttl
		ttl -= time.Duration(times.RefreshAhead * float64(wholeTTL))
		if ttl <= 0 {
			return 0, false
		}
	}
	if times.HotTTL > 0 {
		ttl = keystate.Shorter(ttl, times.HotTTL)
	}
	return ttl, times.KeepsCopies()
}

// entryOf returns the entry for a copy that lasts for ttl, of an item that has a TTL left.
func entryOf(item *message.Item, loan *Loan, ttl, left time.Duration) *lru.Entry {
	mark := keystate.MarkOf(item.Flags, item.Touched)
	return &lru.Entry{Value: item.Data, TTL: ttl, Kind: lru.Hot, Mark: mark, Tag: uint64(loan.Tag(ttl, left))}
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
	Key        string
	At         time.Time // no later than the write is sent
	LeavesData bool      // the key may have a value afterwards
}

// Reborrow is a write's request for a copy of the new value. The zero value asks for none.
type Reborrow struct {
	Borrowing
	flight *keystate.Flight // Gets of the key wait for it
}

// Return drops the writer's copy of a key before a write goes to the owner. It returns what the
// request says about that. The caller must pass the Reborrow to EndReborrow, exactly once.
func (g *Group) Return(write Writing) (message.Borrow, Reborrow) {
	v := g.cfg.Members.View()
	if !v.Lends() {
		return message.Borrow{}, Reborrow{}
	}
	own := g.cfg.KeyState.BeginWrite(write.Hash, write.Key, write.At)
	b := message.Borrow{From: g.node.cfg.Standing.ID(), Asked: own.Sent}
	if own.Flight == nil { // this member had no copy
		return b, Reborrow{}
	}
	g.NoteDropped(write.Key, own.Read)
	wants := g.Wants(v, write.Hash, write.Key)
	var loan *Loan
	if p := v.Find(write.Owner); wants != 0 && write.LeavesData && p != nil && p.Boot() == write.OwnerBoot {
		loan = g.From(ID(p.ID))
	}
	if loan == nil {
		g.cfg.KeyState.EndWrite(own.Flight, nil)
		return b, Reborrow{}
	}
	b.Wants = wants
	return b, Reborrow{Borrowing{asked: write.At, loan: loan}, own.Flight}
}

// EndReborrow keeps a copy of the value in the reply to a write, and reports whether it could.
// reply is nil if there is none.
func (g *Group) EndReborrow(r Reborrow, reply *message.WriteReply) (borrowed bool) {
	if r.flight == nil {
		return false
	}
	if reply == nil || reply.Receipt == 0 {
		return g.cfg.KeyState.EndWrite(r.flight, nil)
	}
	out := &keystate.Outcome{Answer: keystate.Answer{
		Data: keystate.Share(bytes.Clone(reply.Data)), // the writer may reuse its own
		TTL:  reply.TTL, Flags: reply.Flags, Touched: reply.Touched, Version: reply.Version,
		From: keystate.FromPeer, Until: r.asked,
	}}
	g.takeLent(&r.Borrowing, r.flight.Key(), &reply.Item, Receipt(reply.Receipt), out)
	if out.Keep == nil {
		out = nil
	}
	return g.cfg.KeyState.EndWrite(r.flight, out)
}
