package peers

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// Protocol says what the release of a member understands. Package legacy has the code for all but
// the Current one. Add a number only for a change that all members must act on.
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

// AuthVersion is what all releases but the first gossip as membership.Member.AuthVersion.
const AuthVersion = 1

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

// NoteRefusesStale notes that the peer does not understand a Set with transport.Request.Stale.
func (p *state) NoteRefusesStale() { p.refusedStale.Store(new(time.Now())) }

// RefusesStale reports whether NoteRefusesStale was called a moment ago.
func (p *state) RefusesStale() bool {
	at := p.refusedStale.Load()
	return at != nil && time.Since(*at) < refusesStaleFor
}

// SignsReplies reports whether a member signs its replies. Only gossip can tell that it does not.
func (s *Set) SignsReplies(member string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.static || !slices.ContainsFunc(s.members, func(m membership.Member) bool { return m.Name == member && protocolOf(m) == FirstRelease })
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
