package tenure

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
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

func (m *member) isOnProbation() bool { return !m.probation.until.IsZero() && !m.probation.passed }

// beginProbation is called for a member that has come into the view, and may take keys from this
// one. For a member that has just joined itself, the others are no newcomers. An empty member keeps
// no backups, so a cluster that starts pays nothing for them.
func (s *state) beginProbation(m *member, now time.Time) {
	if !s.phase.isJoining() && !m.hadAnswered && s.local.hasReplicas() && s.local.holdsValues() {
		m.probation = probation{until: now.Add(ProbationTime)}
	}
}

// endProbations ends those of the members that were heard after their time. Others may have crashed
// before, and gossip may not have noticed yet. A member that is taken for dead by mistake is still
// on probation when it comes back.
func (s *state) endProbations(now time.Time) {
	for _, m := range s.members {
		switch {
		case !m.isOnProbation():
		case !now.After(m.probation.until):
		case m.absent.After(m.probation.until) || !m.isOnRing():
			m.probation.passed = true
			s.straysMarked++ // a sweep that runs now may have kept its backups
		default:
			m.strays.pending = true
		}
	}
}

// watchProbations is called for each tick.
func (s *state) watchProbations(now time.Time) {
	if !s.any((*member).isOnProbation) {
		return
	}
	s.endProbations(now)
	was := s.lacking
	s.noteLacking()
	if !slices.Equal(was, s.lacking) {
		s.widenClaims(now)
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

// Newcomers returns the present Newcomers.
func (n *Node) Newcomers() *Newcomers { return n.newcomers.Load() }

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

// newcomers returns the present Newcomers, which may be the last ones.
func (s *state) newcomers(last *Newcomers) *Newcomers {
	var names []string
	some := false
	for _, m := range s.members {
		if m.isOnProbation() && m.isOnRing() {
			names = append(names, m.Name)
		}
		some = some || (m.inView() && !m.probation.until.IsZero())
	}
	slices.Sort(names)
	isSameRing := last.ring == s.view.Ring && slices.Equal(last.lacking, s.lacking)
	if some == last.some && slices.Equal(names, last.names) && (!some || isSameRing) {
		return last
	}
	var stable []string
	for _, m := range s.view.Ring.Members() {
		if !slices.Contains(names, m.Name) && !slices.Contains(s.lacking, m.Name) {
			stable = append(stable, m.Name)
		}
	}
	return &Newcomers{
		names: names, some: some,
		self: s.view.Self.Name, stable: s.partOfRing(stable), ring: s.view.Ring, lacking: s.lacking,
	}
}
