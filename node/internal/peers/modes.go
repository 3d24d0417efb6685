package peers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/transport"
)

// Protocol is the protocol version of a member's release. Package broadcast translates writes for
// versions before Current. Add a number only for a change that all members must act on: see
// docs/internals/compatibility.md.
type Protocol int32

const (
	// FirstRelease signs no replies, and has no updates, flags or removals by prefix. Like
	// Unordered, it gossips protocol 0, but it gossips no AuthVersion.
	FirstRelease Protocol = iota - 1

	// Unordered has writes that are broadcast, and ordered by their timestamps.
	Unordered

	// Current has owners that order writes, lease copies and keep journals.
	Current
)

// What members gossip as membership.Member.AuthVersion. A FirstRelease member gossips 0.
const (
	AuthVersion         = 1 // the member signs its replies
	AuthVersionEncrypts = 2 // it also encrypts with its secret, unless the peer disables that
)

func protocolOf(m membership.Member) Protocol {
	switch {
	case m.Protocol >= uint32(Current):
		return Current
	case m.AuthVersion >= AuthVersion:
		return Unordered
	}
	return FirstRelease
}

// Speaks returns the peer's protocol: the lower of what it gossips and what it last answered in.
// A peer of a static list gossips nothing, and counts as Current until it answers otherwise.
func (p *state) Speaks() Protocol {
	if p.set.View().Static {
		return Protocol(p.answered.Load())
	}
	return min(p.Protocol, Protocol(p.answered.Load()))
}

// NoteSpeaks notes the protocol that a reply of the peer has shown.
func (p *state) NoteSpeaks(protocol Protocol) { p.answered.Store(int32(protocol)) }

// refusesStaleFor is how long a peer is sent no stale entries after it has refused one. The refusal
// must expire, because a static member list does not show when the peer is upgraded.
const refusesStaleFor = time.Second

// Offer sends a handoff Set request with Ask. If the peer's release rejects stale entries, Offer
// returns the code NotCached for them, as if the peer had no room.
func (p *Peer) Offer(ctx context.Context, r *transport.Request) (transport.Response, error) {
	if r.Stale && p.refusedStale.IsWithin(refusesStaleFor) {
		return transport.Response{Code: transport.NotCached}, nil
	}
	resp, err := p.Ask(ctx, r)
	if err == nil && r.Stale && resp.Code == transport.BadRequest {
		p.refusedStale.Note()
		resp.Code = transport.NotCached
	}
	return resp, err
}

// refusesBatchesFor is how long a peer is sent no batches after it has refused one.
const refusesBatchesFor = 10 * time.Second

// TakesBatches reports whether the peer is assumed to support handoff requests with many entries.
func (p *Peer) TakesBatches() bool {
	return !p.refusedBatch.IsWithin(refusesBatchesFor) && p.Speaks() == Current
}

// OfferBatch sends a handoff batch with Ask. It fails if the peer is overloaded or lacks the group.
// Any other code but OK indicates a peer without batches, and makes TakesBatches false for a while.
func (p *Peer) OfferBatch(ctx context.Context, r *transport.Request) (transport.Response, error) {
	resp, err := p.Ask(ctx, r)
	switch {
	case err != nil || resp.Code == transport.OK:
	case resp.Code == transport.UnknownGroup || resp.Code == transport.Overloaded:
		err = fmt.Errorf("batch refused: %s", resp.Text)
	default:
		p.refusedBatch.Note()
	}
	return resp, err
}

// SignsReplies reports whether a member signs its replies: true unless it gossips as FirstRelease.
func (s *Set) SignsReplies(member string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.static || !slices.ContainsFunc(s.members, func(m membership.Member) bool { return m.Name == member && protocolOf(m) == FirstRelease })
}

// Apply builds a new view from a gossip snapshot, unless the snapshot is old or the list is static.
func (s *Set) Apply(snapshot membership.Snapshot) {
	s.mu.Lock()
	defer s.unlock()
	if s.static || snapshot.Version <= s.version {
		return
	}
	s.version = snapshot.Version
	self := s.cfg.Self.Name
	if snapshot.NameTaken {
		self = "" // a peer has the name, and owns the keys
	}
	s.noteLeft(snapshot.Left)
	s.wasFirst = snapshot.TimesJoined == 0
	s.setViewLocked(self, snapshot.Members)
}

// SetStatic sets the members by hand. self is the name of this node among them. It returns false if
// the Set is closed.
func (s *Set) SetStatic(self string, members []membership.Member) bool {
	s.mu.Lock()
	defer s.unlock()
	if s.closed {
		return false
	}
	s.static = true
	clear(s.failures) // a static list has no failure detection
	s.setViewLocked(self, members)
	return true
}

func (s *Set) connectLocked(m Member, as Process) *transport.Client {
	return s.cfg.Connect(m, as, s.static)
}

func (s *Set) mayRunGroupcache() bool { return s.cfg.Groupcache && s.View().Static }

// chooseModeLocked sets the fields behind v.Lends and v.Broadcasts, and records new failures.
func (s *Set) chooseModeLocked(old, v *View) {
	v.broadcastUntil = old.broadcastUntil
	if !old.Lends() {
		v.broadcastUntil = time.Now().Add(BroadcastFor)
	}
	v.Static = s.static
	if v.Static { // a static list shows neither releases nor failures
		return
	}
	for _, m := range s.members {
		if protocolOf(m) < Current && m.Reach != membership.Unreached {
			v.Old = append(v.Old, m.Name)
		}
	}
	s.noteFailuresLocked(old, v)
}

// BroadcastFor is how long writes are still broadcast after the last member that cannot order
// writes has gone. That member may still be alive, and the others must first clear their strays.
const BroadcastFor = 30 * time.Second

// Lends reports whether owners lease copies to other members. That requires gossip and that all
// members have near-cache leases: a static list shows no protocols, and two members' lists may
// never agree.
func (v *View) Lends() bool { return !v.Static && len(v.Old) == 0 }

// Broadcasts reports whether each write must be sent to all members.
func (v *View) Broadcasts() bool {
	return !v.Lends() || !v.broadcastUntil.IsZero() && time.Now().Before(v.broadcastUntil)
}

// MayHold reports whether the failed member p may still consider itself a holder of the keys with
// hash. If this node has no peers, p may have none either, and then holds all keys.
func (v *View) MayHold(hash uint64, p *Failed, replicas int) bool {
	return v.Broadcasts() || len(v.Others) == 0 || v.HeldBefore(hash, p.Peer, replicas)
}

// IsElsewhere reports whether this node is not a holder of the keys with hash, in a cluster with
// leases. It can then rely on learning of writes to such a key only if it has borrowed the key.
func (v *View) IsElsewhere(hash uint64, replicas int) bool {
	return v.Lends() && !v.Holds(hash, replicas)
}

// ReceivesWrites reports whether this node gets writes of the keys with hash even without a lease.
func (v *View) ReceivesWrites(hash uint64, replicas int) bool {
	return v.Broadcasts() || v.Holds(hash, replicas)
}

// maxInPlace limits how long a value is served that this node loaded instead of the key's owner.
const maxInPlace = 5 * time.Second

// Unleased returns how long entries of other members' keys may live without a lease: handedOver
// after a handoff, and inPlace if this node loaded the value instead of its owner. ttl is the
// group's limit for such entries, or 0 if it keeps no copies.
//
// If Lends is true, handedOver is 0, which drops the entry: it could not be served, and would need
// the writes of its key. inPlace is always positive, because a TTL of 0 means no expiry.
func (v *View) Unleased(ttl time.Duration) (handedOver, inPlace time.Duration) {
	if v.Lends() {
		return 0, min(cmp.Or(ttl, maxInPlace), maxInPlace)
	}
	return ttl, max(ttl, time.Millisecond)
}
