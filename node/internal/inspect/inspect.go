// Package inspect tells the simulation what a member holds of a key, and whom its writes would
// reach. Nothing here changes a member: it counts no use of an entry, and renews no lease.
//
// The answers fit together only while no goroutine of the member runs.
package inspect

import (
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Handle is embedded in node.Group. It has no exported name, so it adds nothing to that API.
type Handle struct{ inside func() Probe }

// NewHandle returns the Handle of a group.
func NewHandle(inside func() Probe) Handle { return Handle{inside} }

func (h *Handle) inspectHandle() *Handle { return h }

// Of returns the inside of a *node.Group.
func Of(group interface{ inspectHandle() *Handle }) Probe { return group.inspectHandle().inside() }

// Probe reads the state of one group on one member.
type Probe struct {
	ID          uint64 // the member's identity
	Claim       *authority.Claim
	Store       *visibility.Store
	Propagation *propagation.Fanout
}

// Entry says as what a member may serve a key.
type Entry int

// The kinds of entries.
const (
	None   Entry = iota // it has no entry that it may serve
	Held                // it is the key's owner or a replica, by its own ring and settings
	Leased              // it has a copy, and a lease for that
	Moved               // it has yet to hand it off
)

// Entry returns as what the member may serve a key. If that is Leased, it also returns the lender.
func (p Probe) Entry(key string) (kind Entry, lender uint64) {
	e, ok := p.Store.Raw.Peek(key)
	if !ok || p.Store.IsHidden(key, e.Version) {
		return None, 0
	}
	if nearcache.IsCopy(&e) {
		return p.copyOf(key, &e)
	}
	switch _, served := p.Store.Lookup(key); {
	case !served:
		return None, 0
	case p.View().Holds(p.Hash(key)):
		return Held, 0
	}
	return Moved, 0
}

func (p Probe) copyOf(key string, e *lru.Entry) (kind Entry, lender uint64) {
	from, holds := p.Store.Near.LeaseOf(nearcache.Tag(e.Tag))
	if !holds || p.Propagation.Store.KeyState.Holds.Covers(key) {
		return None, 0
	}
	return Leased, uint64(from)
}

// Orders reports whether the member would order a write of a key now.
func (p Probe) Orders(key string) bool { return p.Claim.Acts(p.Hash(key)) }

// Revokes reports whether the member would revoke the copy of a key that another process has.
func (p Probe) Revokes(key string, borrower uint64) bool {
	return p.Store.Near.IsLentTo(key, nearcache.ID(borrower))
}

// Tells returns the names of the members that this one would tell of a write that it orders.
func (p Probe) Tells(key string) []string { return p.Propagation.Audience(p.Hash(key)) }

// View returns the member's view of the group.
func (p Probe) View() *peers.View { return p.Store.Members.View() }

// Hash returns the hash of a key on the group's ring.
func (p Probe) Hash(key string) uint64 { return p.Store.Space.Hash(key) }
