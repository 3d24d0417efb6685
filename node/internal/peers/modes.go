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

// Protocol says what the release of a member understands. Package broadcast translates the writes
// of all but the Current one. Add a number only for a change that all members must act on.
type Protocol int32

const (
	// FirstRelease is commit dce5e7b. It signs no replies, and has no updates, flags or removals by
	// prefix. It gossips 0 like the next one, but no AuthVersion.
	FirstRelease Protocol = iota - 1

	// Unordered is commit 1f4231c. Its writers tell all members, and compare clocks.
	Unordered

	// Current has owners that order writes, lend copies and keep logs. Commit 465fd8f4 speaks it.
	Current
)

// What members gossip as membership.Member.AuthVersion. The first release gossips 0.
const (
	AuthVersion         = 1 // the member signs its replies
	AuthVersionEncrypts = 2 // it also encrypts with its secret, unless the other end has that off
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

// refusesStaleFor is how long a peer is sent no stale entries after it has refused one. On a static
// list, nothing tells that it was upgraded.
const refusesStaleFor = time.Second

// Offer is Ask for a Set that hands an entry over. A peer that does not understand a stale entry
// answers like one that has no room for it.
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

// TakesBatches reports whether a peer may understand a request with many entries.
func (p *Peer) TakesBatches() bool {
	return !p.refusedBatch.IsWithin(refusesBatchesFor) && p.Speaks() == Current
}

// OfferBatch is Ask for a request with many entries. It fails if the peer takes no entry at
// present. Earlier releases refuse such a request with various other codes.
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

// SignsReplies reports whether a member signs its replies. Only gossip can tell that it does not.
func (s *Set) SignsReplies(member string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.static || !slices.ContainsFunc(s.members, func(m membership.Member) bool { return m.Name == member && protocolOf(m) == FirstRelease })
}

// Apply replaces the view by one of a snapshot, unless the view is newer.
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
	clear(s.failures) // nobody says whether these members have failed
	s.setViewLocked(self, members)
	return true
}

func (s *Set) connectLocked(m Member, as Process) *transport.Client {
	return s.cfg.Connect(m, as, s.static)
}

func (s *Set) mayRunGroupcache() bool { return s.cfg.Groupcache && s.View().Static }

// chooseModeLocked completes the view that replaces old.
func (s *Set) chooseModeLocked(old, v *View) {
	v.broadcastUntil = old.broadcastUntil
	if !old.Lends() {
		v.broadcastUntil = time.Now().Add(BroadcastFor)
	}
	v.Static = s.static
	if v.Static { // such a list tells no releases, and no failures
		return
	}
	for _, m := range s.members {
		if protocolOf(m) < Current && m.Reach != membership.Unreached {
			v.Old = append(v.Old, m.Name)
		}
	}
	s.noteFailuresLocked(old, v)
}

// BroadcastFor is how long all members are still told of each write after the last member of an
// earlier release has gone. It may only seem dead, and the others must first clear their strays.
const BroadcastFor = 30 * time.Second

// Lends reports whether members lend each other copies. A static list does not tell which release
// its members run, and the lists of two members may differ for ever.
func (v *View) Lends() bool { return !v.Static && len(v.Old) == 0 }

// Broadcasts reports whether all members must be told of each write.
func (v *View) Broadcasts() bool {
	return !v.Lends() || !v.broadcastUntil.IsZero() && time.Now().Before(v.broadcastUntil)
}

// MayHold reports whether a member that has failed may still take itself for a holder of the keys
// with hash. If this node is alone on its ring, that member may be alone on its own.
func (v *View) MayHold(hash uint64, p *Failed, replicas int) bool {
	return v.Broadcasts() || len(v.Others) == 0 || v.HeldBefore(hash, p.Peer, replicas)
}

// IsElsewhere reports whether others hold the keys with hash, and tell this node of their writes
// only if it asks for that.
func (v *View) IsElsewhere(hash uint64, replicas int) bool {
	return v.Lends() && !v.Holds(hash, replicas)
}

// IsTold reports whether this node gets the writes of the keys with hash without asking for them.
func (v *View) IsTold(hash uint64, replicas int) bool {
	return v.Broadcasts() || v.Holds(hash, replicas)
}

// maxInPlace bounds for how long a value is served that was loaded in place of its owner.
const maxInPlace = 5 * time.Second

// Unleased returns for how long entries of other members' keys may live without a lease: one that
// was handed over, and one that was loaded in place of its owner. ttl is the group's own bound, or
// 0 if it keeps no copies.
//
// If members lend, the first goes at once: it could not be served, and would need the writes of its
// key. The second lives for at least a moment, because a TTL of 0 is for ever.
func (v *View) Unleased(ttl time.Duration) (handedOver, inPlace time.Duration) {
	if v.Lends() {
		return 0, min(cmp.Or(ttl, maxInPlace), maxInPlace)
	}
	return ttl, max(ttl, time.Millisecond)
}
