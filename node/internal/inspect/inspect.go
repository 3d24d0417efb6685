// Package inspect tells the simulation what a member holds of a key, and whom its writes would
// reach. Nothing here changes a member: it counts no use of an entry, and renews no lease.
//
// The answers fit together only while no goroutine of the member runs.
package inspect

import (
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Handle is embedded in node.Group. It has no exported name, so it adds nothing to that API.
type Handle struct{ inside func() Group }

// NewHandle returns the Handle of a group.
func NewHandle(inside func() Group) Handle { return Handle{inside} }

func (h *Handle) inspectHandle() *Handle { return h }

// Of returns the inside of a *node.Group.
func Of(group interface{ inspectHandle() *Handle }) Group { return group.inspectHandle().inside() }

// Group is a group on one member.
type Group struct {
	Process     uint64 // the ID of the member's process
	Store       *visibility.Store
	Propagation *propagation.Group
}

// Entry says as what a member may serve a key.
type Entry int

// The kinds of entries.
const (
	None     Entry = iota // it has no entry, or hides it
	Held                  // it is the key's owner or a replica, by its own ring and settings
	Leased                // it has a copy, and a lease for that
	Unleased              // it has a stray, or a copy that needs no lease
)

// Entry returns as what the member may serve a key. If that is Leased, it also returns the lender.
func (g Group) Entry(key string) (kind Entry, lender uint64) {
	e, ok := g.Store.Peek(key)
	if !ok || g.Store.IsHidden(key, e.Version) {
		return None, 0
	}
	if nearcache.IsCopy(&e) {
		return g.copyOf(key, &e)
	}
	switch _, served := g.Store.Lookup(key); {
	case !served:
		return None, 0
	case g.view().Holds(g.hash(key), g.Store.Replicas):
		return Held, 0
	}
	return Unleased, 0
}

func (g Group) copyOf(key string, e *lru.Entry) (kind Entry, lender uint64) {
	switch from, holds := g.Store.Near.LeaseOf(nearcache.Tag(e.Tag)); {
	case !holds || g.Propagation.Store.KeyState.Holds.Covers(key):
		return None, 0
	case from != 0:
		return Leased, uint64(from)
	}
	return Unleased, 0
}

// Orders reports whether the member would order a write of a key now.
func (g Group) Orders(key string) bool {
	b, v := g.Propagation, g.view()
	return b.Context.Err() == nil && !b.MemberState.IsSealed() && !b.MemberState.IsOffRing() && !b.Handoff.IsLeaving() && v.Ring.Len() > 0 &&
		v.Owns(g.hash(key)) && b.GroupTenure.MayLend(v.Serial, g.hash(key))
}

// Revokes reports whether the member would revoke the copy of a key that another process has.
func (g Group) Revokes(key string, borrower uint64) bool {
	return g.Store.Near.IsLentTo(key, nearcache.ID(borrower))
}

// Tells returns the names of the members that this one would tell of a write that it orders. has
// reports whether a member has the group.
func (g Group) Tells(key string, has func(member string) bool) []string {
	return g.Propagation.WouldPropagate(g.hash(key), has)
}

// PassesOn returns the names of the members to which this one would pass on a write of a key.
func (g Group) PassesOn(key string) []string { return g.Propagation.WouldPassOn(key) }

// HasLeftOut reports whether the member goes on without another process.
func (g Group) HasLeftOut(other uint64) bool { return g.Store.Tenure.IsLeftOut(tenure.ID(other)) }

// IsAlone reports whether the member sees no other one.
func (g Group) IsAlone() bool { return len(g.view().Others) == 0 }

// Ring returns the fingerprint of the group's ring.
func (g Group) Ring() uint64 { return g.view().Ring.Fingerprint() }

func (g Group) view() *peers.View { return g.Store.Members.View() }

func (g Group) hash(key string) uint64 { return g.Store.Space.Hash(key) }
