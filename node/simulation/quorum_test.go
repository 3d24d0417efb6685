package simulation_test

import (
	"cmp"
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// This file gives a history a quorum, and has the rules of the model that differ then.
// quorum_faults_test.go has its faults, quorum_changes_test.go changes its size, and
// unclean_test.go has the rules of UncleanRecovery.

var forcesQuorum = flag.Bool("quorum", false, "give each history or case a quorum, and skip the parts that cannot have one")

// quorum is MinMembers of all members of a history. The zero value is no quorum.
type quorum struct {
	size    int
	unclean bool       // members have UncleanRecovery
	random  *rand.Rand // for disturbQuorum
	changes *rand.Rand // for changes of MinMembers; nil: there are none

	mu        sync.Mutex
	endTooFew func() // guarded by mu; nil unless fewer than size members run
}

// most returns how many processes may run at once.
func (q *quorum) most() int {
	if q.size == 0 {
		return mostMembers
	}
	return 2*q.size - 1
}

// fit returns the size of a cluster that is closest to a drawn one, and fits the quorum.
func (q *quorum) fit(members int) int { return min(max(members, q.size), q.most()) }

func isNoQuorum(err error) bool { return strings.Contains(err.Error(), "no quorum") }

// drawQuorum gives a quarter of the histories a quorum. Call it before a member starts.
func (s *simulation) drawQuorum() {
	random := s.random(3200)
	isDrawn := random.IntN(4) == 0 && !hasFailedOnce(s.seed)
	if isDrawn || *forcesQuorum {
		s.useQuorum(oneOf(random, 2, 2, 3))
		s.drawQuorumChanges()
		s.drawUnclean()
	}
}

// hasFailedOnce reports whether a seed must keep the history that it had without a quorum.
func hasFailedOnce(seed uint64) bool {
	for _, seeds := range failedOnce {
		if slices.Contains(seeds, seed) {
			return true
		}
	}
	return false
}

// useQuorum gives all members a quorum.
func (s *simulation) useQuorum(size int) {
	s.quorum.size = size
	s.quorum.random = s.random(3201)
	s.plan.members = s.quorum.most()
}

// requireQuorum sets MinMembers for a process that is about to start.
func (s *simulation) requireQuorum(cfg *node.Config) {
	if s.quorum.size == 0 {
		return
	}
	if len(s.running()) >= s.quorum.most() {
		s.broken("the history starts %s, and so has too many processes for its quorum", cfg.Name)
	}
	cfg.MinMembers = s.quorum.size
	if s.quorum.unclean {
		cfg.UncleanRecovery = true
	}
}

// room returns how many more processes may start. No member may be leaving.
func (s *simulation) room() int { return s.quorum.most() - len(s.running()) }

// isFull reports whether another process would make the quorum too small.
func (s *simulation) isFull() bool { return s.quorum.size > 0 && s.room() <= 0 }

// countMembers makes it a trouble while fewer members run than the quorum needs. Call it when a
// member has joined, and when its process has ended.
func (s *simulation) countMembers() {
	q := &s.quorum
	q.mu.Lock()
	defer q.mu.Unlock()
	granting := slices.DeleteFunc(s.everyone(), func(m *member) bool {
		return m.wrong != "" || m.met.Load() == 0 || m.process.isDead()
	})
	switch tooFew := len(granting) < q.size; {
	case tooFew && q.endTooFew == nil:
		q.endTooFew = s.begin(&trouble{what: "too few members for a quorum", tooFew: true})
	case !tooFew && q.endTooFew != nil:
		q.endTooFew()
		q.endTooFew = nil
	}
}

// isQuorate reports whether a quorum protects the writes of a time. It does not if a clock has
// stood still, because that member's lease outlasts its grants.
func (s *simulation) isQuorate(from, until time.Duration) bool {
	return s.quorum.size > 0 && !s.any(from-s.notice, until, func(t *trouble) bool { return t.pauses() && t.pause.frozen })
}

// whyMissedWithQuorum replaces the excuses of whyMissed for partitions, pauses and crashes.
func (s *simulation) whyMissedWithQuorum(st *state, c call, found int) excuse {
	w := majorityWrite{by: st.by, began: st.told, ended: st.acked}
	if st.route.owner != nil {
		w.holders = []*member{st.route.owner}
	}
	return cmp.Or(
		when(s.tookUnknown(st, c, found), "last to stop were down"),
		when(!c.key.group.origin && s.mayBeUndone(w, c.began), "unclean recovery"),
		when(s.newClusterMayReverse(w, c.key, st, found), "clock skew between clusters that had not met"),
	)
}

// mayLackQuorum reports whether a member may have had no lease at any moment of a time. It has one
// while enough members run that it reaches without a fault.
func (s *simulation) mayLackQuorum(m *member, from, until time.Duration) bool {
	if s.quorum.size == 0 {
		return false
	}
	from -= s.notice
	if m.wrong != "" || s.any(from, until, func(t *trouble) bool { return t.tooFew || t.lossy || t.mutual }) {
		return true
	}
	others := slices.DeleteFunc(s.everyone(), func(other *member) bool {
		isThere := other.wrong == "" && !s.isAlone(other, from) && other.endedAt() > until
		return other == m || !isThere || s.any(from, until, func(t *trouble) bool { return separates(t, m, other) })
	})
	return 1+len(others) < s.mostNeeded(m, from, until)
}

// mayAwaitExclusion reports whether members with a lease may have waited for the exclusion of
// another one within a time. They take no writes then, and cache nothing.
func (s *simulation) mayAwaitExclusion(from, until time.Duration) bool {
	from -= s.settling
	return s.quorum.size > 0 && s.any(from, until, func(t *trouble) bool { return !t.total || !t.steady(from, until) })
}

// isInMajority reports whether nothing has long been wrong for a member but that a minority is cut
// off. All its calls must succeed.
func (s *simulation) isInMajority(m *member, from, until time.Duration) bool {
	if s.quorum.size == 0 || s.mayLackQuorum(m, from, until) || s.mayAwaitExclusion(from, until) {
		return false
	}
	return !s.any(from, until, func(t *trouble) bool { return t.concerns(m.process.ip) })
}

// mayLoadUncached reports whether the lack of a lease or of an exclusion explains a second load.
// Faults that begin or end explain it without a quorum too.
func (s *simulation) mayLoadUncached(last, again *load) bool {
	from, until := last.began, again.began
	if s.mayLackQuorum(last.at, from, until) || s.mayLackQuorum(again.at, from, until) {
		return true
	}
	return s.quorum.size > 0 && s.any(from, until, func(t *trouble) bool { return t.apart && !t.total })
}

// mayHaveDroppedAll reports whether a member may have lost its quorum within a time in which a
// journal was lost. It then drops its older entries, as after a pause.
func (s *simulation) mayHaveDroppedAll(from, until time.Duration) bool {
	endsLease := func(t *trouble) bool { return t.tooFew || t.lossy || t.apart || t.raises }
	if s.recoversEntries(from, until) {
		return false
	}
	lostJournal := s.crashesWithin(from-s.notice, until) > 0 || s.wasCutShort(from-s.notice, until)
	return s.quorum.size > 0 && s.any(from, until, endsLease) && lostJournal
}

// wasCutShort reports whether a shutdown has timed out during writes within a time.
func (s *simulation) wasCutShort(from, until time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.cutShort, func(at time.Duration) bool { return at >= from && at <= until })
}

// lostJournalWithQuorum is lostJournal for a member whose absence is a time without a quorum. Only
// a member that has kept its quorum can vouch for a missing journal, and not for that of a member
// that had just joined.
func (e evidence) lostJournalWithQuorum(m *member, from, until time.Duration) bool {
	from = lastBefore(e.settled, from+1)
	until = min(until, e.s.now())
	if !e.s.mayLackQuorum(m, from, until) || (m.wrong == "" && e.s.recoversEntries(from, until)) {
		return false
	}
	// A member whose clock was suspended reports an earlier crash as a recent one.
	earliest := from - e.s.notice
	if !e.s.isQuorate(0, until) {
		earliest = 0
	}
	var disappeared, leftUnseen int
	lostJoiner := false
	for _, other := range e.members {
		switch ended := other.endedAt(); {
		case other == m || ended < earliest || ended >= until:
		case e.disappeared(other):
			disappeared++
			lostJoiner = lostJoiner || other.from > from-justJoined
		case e.s.wereApart(m, other, ended, ended): // those that have its journal may stay out of reach
			leftUnseen++
		}
	}
	isWitness := func(w *member) bool {
		return w.from < from && w.endedAt() >= until && !e.s.mayLackQuorum(w, from, until)
	}
	isVouchedFor := slices.ContainsFunc(e.members, isWitness) && !e.wasOffRing(m, from, until)
	return disappeared > 1 || lostJoiner || (disappeared+leftUnseen > 0 && !isVouchedFor)
}

// wasOffRing reports whether a member may have been unreached within a time. Its keys' writes then
// go into one journal only.
func (e evidence) wasOffRing(m *member, from, until time.Duration) bool {
	return slices.ContainsFunc(e.during(m, from, until), func(r *ring) bool { return !slices.Contains(r.names, m.name) })
}

// knows reports whether a member has another one in its view.
func (m *member) knows(other *member) bool {
	addr := other.Self().GossipAddr
	return slices.ContainsFunc(m.Members(), func(known node.Member) bool { return known.GossipAddr == addr })
}

// quorum returns the smallest quorum that is more than half of the case's members at all times.
func (c smallCase) quorum() int {
	most, l := c.size, make(layout, c.size)
	for _, s := range c.steps {
		for _, part := range l.parts(s) {
			l = l.after(part)
			most = max(most, len(l.live()))
		}
	}
	return most/2 + 1
}

// checkSides checks that a side with a quorum stores and serves values, and that no other one
// does. Call it when the members have had the time to notice the last step.
func (r *caseRun) checkSides() {
	if r.quorum.size == 0 {
		return
	}
	running := make(map[int]int) // by side
	for _, p := range r.layout {
		running[p.side] += oneIf(p.status == runs)
	}
	var checks sync.WaitGroup
	for i, p := range r.layout {
		if p.status != runs {
			continue
		}
		checks.Go(func() {
			err := r.storeAndRead(r.members[i])
			if hasQuorum := running[p.side] >= r.quorum.size; hasQuorum != (err == nil) {
				r.broken("at %.4f, %d members run on the side of %s, and its calls return %v", r.now().Seconds(), running[p.side], letter(i), err)
			}
		})
	}
	checks.Wait()
}

// storeAndRead sets and gets some keys of a group without an origin through a member.
func (r *caseRun) storeAndRead(m *member) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	g, _ := m.Group(r.probes.groups[0].name)
	for _, suffix := range "abcdef" {
		key := m.name + "/" + string(suffix)
		err := g.Set(ctx, key, node.Value{})
		_, missed := g.Get(ctx, key)
		if err := cmp.Or(err, missed); err != nil {
			return err
		}
	}
	return nil
}
