package lend

import (
	"context"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/lend/internal/pb"
)

// Request is a Get or a write of another member. The zero Request is of no member.
type Request struct {
	From ID
	Sent uint64 // a reading of that member's clock, which never shows the same twice
}

// Lend lends a key to a member, and returns the Receipt for the reply. It is 0 if the key is not
// lent. The caller has read the value before. stillOwns must check again that the member is the
// key's owner, and holds that value: a write that came before the call has revoked nothing.
func (g *Group) Lend(r Request, key string, stillOwns func() bool) Receipt {
	b := g.node.members.Load().borrowers[r.From]
	if b == nil {
		return 0
	}
	// The receipt comes first. A revocation of this loan then belongs to its epoch or a later one.
	receipt := b.grant(r.Sent)
	if receipt != 0 && g.hasRoom() && g.cfg.Keys.NoteBorrower(key, b.slot) && g.open.Load() && stillOwns() {
		return receipt
	}
	return 0
}

// The directory of a group may take one part in roomyShare of its memory. If the keys that the
// member owns do not fit, the directory would evict them, so it gets one part in shortShare.
const (
	roomyShare = 8
	shortShare = 512
)

// hasRoom reports whether the directory may grow. If not, it begins to empty it. Most of its keys
// are those that the borrowers have evicted long ago, and the others are soon lent again.
func (g *Group) hasRoom() bool {
	share := int64(roomyShare)
	if g.cfg.Store.IsShort() {
		share = shortShare
	}
	if g.cfg.Keys.DirectoryBytes() < max(g.cfg.Store.MaxBytes()/share, g.cfg.MinDirectoryBytes) {
		return true
	}
	if g.emptying.CompareAndSwap(false, true) {
		g.node.cfg.Tasks.Go(func() {
			defer g.emptying.Store(false)
			g.RevokeAll()()
		})
	}
	return false
}

// Shrink revokes all copies if their directory is too large for a budget that the store is about to
// get. Otherwise the store would evict entries for it. That takes a lease at most.
func (g *Group) Shrink(maxBytes int64) {
	if g.cfg.Keys.DirectoryBytes() > max(maxBytes/roomyShare, g.cfg.MinDirectoryBytes) {
		g.RevokeAll()()
	}
}

// IsLent reports whether a member may have a copy of a key.
func (g *Group) IsLent(key string) bool { return g.cfg.Keys.Borrowers(key) != nil }

// Write is a write of a key that may be lent. The caller must end it with flight.Table.End.
type Write struct {
	flight.Write

	// Writer must keep no copy of the key that it has asked for before Writer.Sent.
	Writer Request

	tickets []ticket // the revocations that it has yet to wait for
	lapsed  bool     // it has waited for the end of a lease
}

// Advance is flight.Table.Advance, and revokes the copies of the key. That takes a lease at most.
func (g *Group) Advance(w *Write) flight.Progress {
	for {
		if p := g.awaitTickets(w); p != flight.Done {
			return p
		}
		if p := g.cfg.Keys.Advance(&w.Write); p != flight.Lent {
			return p
		}
		w.tickets = g.revoke(w.Borrowers, w.Writer, w.Key, false)
	}
}

// Await is Advance for a caller that waits. It returns flight.Expired if ctx ends first.
func (g *Group) Await(ctx context.Context, w *Write) flight.Progress {
	for {
		if p := g.Advance(w); p != flight.Waits {
			return p
		}
		select {
		case <-w.Resumed():
		case <-ctx.Done():
			return flight.Expired
		}
	}
}

// awaitTickets returns flight.Done if no member serves a copy that the write has revoked. Otherwise
// the next answer, or the end of the lease, resumes the write.
func (g *Group) awaitTickets(w *Write) flight.Progress {
	for len(w.tickets) > 0 {
		t := &w.tickets[0]
		left, answered := t.watch(waiter{g.cfg.Keys, &w.Write})
		if answered || left <= 0 {
			if !answered && t.awaited && !w.lapsed {
				w.lapsed = true
				g.leaseWaits.Add(1)
			}
			w.tickets = w.tickets[1:]
			continue
		}
		t.awaited = true
		if p := g.cfg.Keys.Sleep(&w.Write, left); p != flight.Lent {
			return p
		}
	}
	return flight.Done
}

// RevokeIfLent revokes the copies of a key that has changed already, or that the store has lost. It
// returns false if ctx ends first.
func (g *Group) RevokeIfLent(ctx context.Context, key string) bool {
	if !g.IsLent(key) {
		return true
	}
	w := &Write{Write: flight.Write{Hash: g.cfg.Keys.Hash(key), Key: key, Action: flight.Revoke, OutOfTurn: true}}
	defer g.cfg.Keys.End(&w.Write)
	return g.Await(ctx, w) == flight.Done
}

// RevokeAll begins to revoke the copies of all keys. It does not block. The caller must call wait,
// which returns once no member serves a copy from before.
func (g *Group) RevokeAll() (wait func()) {
	borrowers, forget := g.cfg.Keys.Recall()
	w := &Write{tickets: g.revoke(borrowers, Request{}, "", true)}
	w.Action, w.OutOfTurn = flight.Nothing, true
	return func() {
		defer forget()
		defer g.cfg.Keys.End(&w.Write)
		g.Await(g.node.cfg.Context, w)
	}
}

// revoke sends the revocation of a key, or of all, to some borrowers. It leaves out a writer that
// has returned its copy.
func (g *Group) revoke(borrowers flight.Slots, writer Request, key string, all bool) (tickets []ticket) {
	var revocation *pb.Key
	bySlot := g.node.members.Load().bySlot
	for slot := range borrowers.All {
		b := bySlot[slot]
		if b == nil || b.hasReturned(writer) {
			continue
		}
		if revocation == nil {
			revocation = &pb.Key{Group: g.hash, Key: []byte(key), All: all}
		}
		t, revoked := b.revoke(g.cfg.Name, revocation)
		if tickets = append(tickets, t); revoked {
			g.revocations.Add(1)
		}
	}
	return tickets
}
