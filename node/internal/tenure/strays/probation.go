package strays

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// The pods of a bad release crash soon after they have joined, and often together. Replicas would
// not help the keys that have only such holders. So a newcomer is on probation for a while. If all
// holders of a key are, its former holders keep their entries as backups.
//
// A backup is a stray: it gets all writes, an owner that misses the key asks for it, and it becomes
// the key's entry again if the holders are gone. Unlike other strays, it gets the values of Sets.

// ProbationTime is how long a member is on probation after it has joined, at least.
const ProbationTime = 30 * time.Second

// probation is that of another member. The zero value means none.
type probation struct {
	until  time.Time
	passed bool // it has ended, but a sweep has yet to drop the backups
}

func (p *peer) isOnProbation() bool { return !p.probation.until.IsZero() && !p.probation.passed }

// IsOnProbation reports whether a peer is on probation.
func (t *Tracker) IsOnProbation(id roster.ID) bool { return t.peers[id].isOnProbation() }

// beginProbation is called for a member that has come into the view, and may take keys from this
// one. An empty member keeps no backups, so a cluster that starts pays nothing for them.
func (t *Tracker) beginProbation(p *peer, now time.Time) {
	if !p.HasAnswered && t.local.HasReplicas() && t.local.HoldsValues() {
		p.probation = probation{until: now.Add(ProbationTime)}
	}
}

// endProbations ends those of the members that were heard after their time. Others may have crashed
// before, and gossip may not have noticed yet. A member that is taken for dead by mistake is still
// on probation when it comes back.
func (t *Tracker) endProbations(now time.Time) {
	for _, p := range t.peers {
		switch {
		case !p.isOnProbation():
		case !now.After(p.probation.until):
		case p.LastSeen.After(p.probation.until) || !p.IsOnRing():
			p.probation.passed = true
			t.marks++ // a sweep that runs now may have kept its backups
		default:
			p.pending = true
		}
	}
}

// Tick ends the probations that are over. It also looks for peers that lack a group, because no
// event reports those.
func (t *Tracker) Tick(now time.Time) {
	if !roster.Any(t.peers, (*peer).isOnProbation) {
		return
	}
	t.endProbations(now)
	was := t.lacking
	t.lacking = t.local.Lacking()
	if !slices.Equal(was, t.lacking) {
		t.widenClaims(now)
	}
}

// Newcomers are the members that are on probation. The value is never changed. The argument
// replicas is that of this member.
type Newcomers struct {
	names []string // sorted
	some  bool     // see Any

	self    string
	stable  func() *hashring.Ring // ring without names and lacking
	ring    *hashring.Ring
	lacking []string
}

// Any reports whether any member is on probation, or no sweep has ended since it was.
func (c *Newcomers) Any() bool { return c.some }

// MayNeedBackups reports whether all holders of a key may be on probation.
func (c *Newcomers) MayNeedBackups(replicas int) bool {
	return replicas > 1 && len(c.names) >= replicas
}

// NeedsBackup reports whether this member keeps a backup of the keys with hash, in a group with a
// view.
func (c *Newcomers) NeedsBackup(v *peers.View, hash uint64, replicas int) bool {
	if !c.MayNeedBackups(replicas) || !v.IsElsewhere(hash, replicas) {
		return false
	}
	isStable := func(p *peers.Peer) bool { return !slices.Contains(c.names, p.Name) }
	if slices.ContainsFunc(v.Holders(hash, replicas), isStable) {
		return false
	}
	ring := c.stable()
	return slices.Contains(ring.Owners(nil, hash, replicas), ring.Index(c.self))
}

// Newcomers returns the present Newcomers, which may be the last ones.
func (t *Tracker) Newcomers(last *Newcomers) *Newcomers {
	var names []string
	some := false
	for _, p := range t.peers {
		if p.isOnProbation() && p.IsOnRing() {
			names = append(names, p.Name)
		}
		some = some || (p.InView() && !p.probation.until.IsZero())
	}
	slices.Sort(names)
	isSameRing := last.ring == t.r.View.Ring && slices.Equal(last.lacking, t.lacking)
	if some == last.some && slices.Equal(names, last.names) && (!some || isSameRing) {
		return last
	}
	var stable []string
	for _, m := range t.r.View.Ring.Members() {
		if !slices.Contains(names, m.Name) && !slices.Contains(t.lacking, m.Name) {
			stable = append(stable, m.Name)
		}
	}
	return &Newcomers{
		names: names, some: some,
		self: t.r.View.Self.Name, stable: t.partOfRing(stable), ring: t.r.View.Ring, lacking: t.lacking,
	}
}
