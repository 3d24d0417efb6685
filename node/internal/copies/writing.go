package copies

import (
	"bytes"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
)

// Often the member that writes a key is the only one that reads it. So its write returns its copy,
// and the reply lends the new value. That saves a revocation and a fetch.

// Return implements order.Copies.
func (g *Group) Return(owner order.Member, hash uint64, r *transport.Request) order.Borrow {
	v := g.cfg.Members.View()
	if !v.Lends() {
		return nil
	}
	key, b := r.Key, Borrowing{asked: time.Now()}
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
