package tenure

import (
	"cmp"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// This file has all rules that depend on View.Lends or View.Static.
//
// Where members lend, a write reaches only those that need it. So no single log has all writes,
// strays need care, and a dead member's leases must end. Where they broadcast, none of that holds.
//
// On a static list, nobody says whether a member is there, and a new process has the old one's ID.

// takeOverAfter begins a round if the change from an old view needs one.
func (s *state) takeOverAfter(old View, oldSum uint64, now time.Time) {
	if old.Lends {
		s.lentAt = now
	}
	switch v := s.view; {
	case !s.met && len(v.Others) > 0:
		s.meet(now)
	case v.Unreached != old.Unreached:
		s.forgetPause()
		s.phase.join(true)
		s.takeOverAgain(now)
	case v.Self.OnRing && !old.Self.OnRing, v.Static && s.viewSum != oldSum: // a new member may not ask
		s.takeOverAgain(now)
	}
}

// meet takes over all keys when this member sees others for the first time.
func (s *state) meet(now time.Time) {
	// Nobody says whether the members of a static list are there. Gets must not wait for them.
	s.met = true
	s.phase.join(!s.beganEmpty && !s.view.Static)
	s.takeOverAgain(now)
}

// checksGaps reports whether entries move only to members that have inherited their gaps. Static
// lists may differ for ever, so a member might never fill a gap that another one has filled. And
// nobody can ask an unreached member for its gaps.
func (s *state) checksGaps() bool { return !s.view.Static && !s.view.Unreached }

// emptiedByStart returns those of this member's groups whose entries the others take it to have,
// although it may be a new process. Gossip would have told them.
func (s *state) emptiedByStart(groups []uint64) []uint64 {
	if s.view.Static {
		return groups
	}
	return nil
}

// noteGone notes that a member cannot answer any more. Unless it has left in order, others may
// still serve copies that it has lent. A member that is left out for its silence needs no such
// wait.
func (s *state) noteGone(m *member, now time.Time) {
	if !m.isGone() && s.view.Lends && s.mayHaveLoans(m) {
		left := LeaseOf(cmp.Or(m.Term, s.ownTerm))
		if m.Refusing != nil { // gossip takes longer than a lease to notice a crash
			left -= m.Refusing()
		}
		m.fence, s.claims = fence{now.Add(left), s.confirmed < s.round}, nil
	}
	if !m.isGone() && s.doubt.suspects[m.ID] != noSuspect {
		s.doubt.lastSeen[m.ID] = s.local.version()
	}
	m.presence = afterEnd[m.presence]
}

func (s *state) mayHaveLoans(m *member) bool {
	return !s.hasLeft(m.ID) && (m.OnRing || m.confirmation.isAwaited())
}

// noteDeparture is called after a member has left the view without a word.
func (s *state) noteDeparture(now time.Time) {
	var left []*member
	for _, m := range s.members {
		if m.presence == away && now.Sub(m.absent) < togetherTerms*s.Term {
			left = append(left, m)
		}
	}
	if len(left) > len(s.view.Others)+1 && !s.view.Static { // a shorter list is no partition
		for _, m := range left {
			m.ofLargerSide = true
		}
	}
	s.doubt.outnumbered = s.doubt.outnumbered || len(left) > 1 && len(left) > len(s.view.Others)
}

// mayLoad reports whether this member may look for a key that it holds by its ring, or take it from
// another member. That waits like a write, but not for members that fail to answer: Gets go on
// during faults.
func (s *state) mayLoad(round, hash uint64) bool {
	inRound := s.confirmed < max(s.needed, round)
	return !s.view.Lends || !inRound && !s.isContested(hash) || !s.any(func(m *member) bool {
		c := &m.confirmation
		answers := m.inView() && !m.retry.failed && c.silent+c.objecting < s.Term
		if m.Ask == nil { // only an answer has named it: it is dead, unless gossip brings it soon
			answers = c.silent < s.Term/4
		}
		return c.isAwaited() && answers && (inRound || c.departed)
	})
}

// loadUnconfirmed notes that this member loads a key, maybe without the confirmations of some
// members. They may go on writing it without knowing of that, so it needs their writes from now on.
func (s *state) loadUnconfirmed(round, hash uint64, now time.Time) {
	if !s.view.Lends || s.mayOrder(round, hash) {
		return
	}
	for _, m := range s.members {
		if m.inView() && m.confirmation.isAwaited() && m.strays.since.IsZero() {
			m.strays.mine.number, m.strays.pending, m.strays.since = s.nextNumber(), true, now
		}
	}
}

// markStrays notes that this member may have strays from now on, and reports whether others must
// know that.
func (s *state) markStrays() bool {
	s.straysMarked++
	return s.view.Lends
}

// needLog notes that the log of a member is needed, if this member is back from an absence. Where
// members broadcast, each write is logged twice.
func (s *state) needLog(m *member, kind suspect) {
	switch suspects := s.doubt.suspects; {
	case !s.phase.isBehind() || suspects == nil || suspects[m.ID] == newcomer:
	case suspects[m.ID] == strayOwner && kind == loggedTwice:
	case s.view.Lends:
		suspects[m.ID] = kind
	default:
		suspects[m.ID] = loggedTwice
	}
}

// describeLogs adds to an answer how far the asker can rely on this member's log, and what has
// become of others. It returns the writes that this member passes on.
func (s *state) describeLogs(a *pb.Message, m *member, q *pb.Message, now time.Time) window {
	a.Vouches, a.HasPassedLogs = s.mayVouch(m, now), s.coversAbsence(m, now)
	a.Witness = a.Vouches && !s.view.Lends && s.lentAt.Before(m.missed.began)
	earlier, complete := s.windowToPassOn(q, now)
	m.passedOn, a.PassesLog = !s.view.Self.OnRing, !s.view.Self.OnRing && s.view.Lends && !s.view.Unreached
	if complete {
		a.CompleteMs = millis(now.Sub(earlier.from))
	}
	if s.view.Lends {
		a.Members = append(a.Members, s.namedLogs(awaySince(m, q, now), now, !earlier.from.IsZero())...)
	}
	if !s.view.Self.OnRing && s.mustPassOnForUnreached() {
		return earlier.join(s.windowForUnreached(now))
	}
	return earlier
}

// mustPassOnForUnreached reports whether a member that gets no writes may hold entries. It counts
// as gone, but it fetches the logs of those that remain before it hands its entries over.
func (s *state) mustPassOnForUnreached() bool {
	return s.view.Lends && !s.view.Unreached && len(s.view.Off) > 0
}

// windowForUnreached returns the writes that the unreached members have missed. No loss counts:
// that would cost the asker its own values.
func (s *state) windowForUnreached(now time.Time) window {
	since := now
	for _, id := range s.view.Off {
		missedSince := s.started // it may have been unreached before this member joined
		if m := s.members[id]; m != nil && m.missed.number != 0 && m.missed.unmet == 0 {
			missedSince = m.missed.since.Add(-earlierTerms * s.Term)
		}
		since = earlier(since, missedSince)
	}
	return window{since, now.Add(s.Term)}
}

// mustNameLogs reports whether a member may still ask what has become of the logs of others.
func (s *state) mustNameLogs(now time.Time) bool {
	return s.view.Lends && s.any(func(m *member) bool { return m.awaitsLogs(now) })
}

// mayVouch reports whether this member was there all the while that another one has missed writes,
// and these were logged twice.
func (s *state) mayVouch(m *member, now time.Time) bool {
	return s.phase == current && s.coversAbsence(m, now)
}

// coversAbsence reports whether this member's log goes back to the first miss of another one.
func (s *state) coversAbsence(m *member, now time.Time) bool {
	wasThere := m.missed.unmet == 0 && !s.phase.isJoining() && !s.doubt.completeSince.After(m.missed.began)
	return m.missed.number != 0 && wasThere && (!s.view.Lends || now.Sub(m.missed.began) < mayReturnFor)
}

// windowToPassOn returns the writes that a leaving member passes on, for members that are away.
// Otherwise their logs would be lost in a rolling restart. If all members are told of all writes,
// only one that has joined later needs them. complete says that the asker can vouch with them for
// all that time.
func (s *state) windowToPassOn(q *pb.Message, now time.Time) (w window, complete bool) {
	if s.view.Self.OnRing || q.CompleteMs == 0 {
		return w, false
	}
	if s.view.Unreached && q.Unreached { // each would log the other's log again with every answer
		return w, false
	}
	oldest := now
	if !s.view.Lends {
		oldest = now.Add(-duration(q.CompleteMs))
	}
	for _, m := range s.members {
		if s.wouldMissLog(m, now) && m.missed.since.Before(oldest) {
			oldest = m.missed.since
			w, complete = window{oldest.Add(-earlierTerms * s.Term), oldest}, s.mayVouch(m, now)
		}
	}
	return w, complete
}

// wouldMissLog reports whether a member that is away would miss this member's log.
func (s *state) wouldMissLog(m *member, now time.Time) bool {
	if s.view.Lends {
		return !m.inView() && m.awaitsLogs(now)
	}
	return m.mayReturn(now) && s.mayVouch(m, now)
}

// isLatest reports whether no later message of the same sender has told its replicas. Messages
// overtake each other, and the sender may have made a group again.
func (s *state) isLatest(message *pb.Message) bool {
	m := s.members[ID(message.From)]
	if m == nil || message.GroupsAt < m.groupsAt && !s.view.Static {
		return false
	}
	m.groupsAt = message.GroupsAt
	return true
}

// hasApplied reports whether this member has applied the log for a missed.number of another one. A
// question may arrive after a later answer, whose log covers it. On a static list, a lower number
// may also be that of a new process.
func (s *state) hasApplied(m *member, number uint64) bool {
	if s.view.Static {
		return number == m.seen
	}
	return number <= m.highestSeen
}

// MustCatchUp reports whether a member is left out, and must be asked nothing until it is back. On
// a static list, no other member takes its place.
func (n *Node) MustCatchUp(id ID) bool {
	if !n.IsLeftOut(id) {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.state.view.Static
}

// awaitArrival waits for a moment until gossip has brought a member that joins. That asks before
// most members know it. If they all objected, it would use up its budget with asking again.
func (n *Node) awaitArrival(ctx context.Context, id ID) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Term/4)
	defer cancel()
	n.await(ctx, func(s *state) bool {
		m := s.members[id]
		return s.view.Static || (m != nil && m.inView())
	})
}

// AwaitMembers lets a write wait until this member knows all others. It returns false if ctx ends
// first.
func (n *Node) AwaitMembers(ctx context.Context) bool {
	return n.awaitForWrite(ctx, func(s *state) bool { return s.view.Static || n.hasLogs(s) }, (*state).delaysLogs)
}

// admitted returns the serial of the view if TryBegin may succeed in it, or 0. A write among
// members of earlier releases needs more checks.
func (s *state) admitted() uint64 {
	if !s.view.Lends || !s.isSettled() {
		return 0
	}
	return s.view.Serial
}

// tellsSidesApart is false with a static list, which does not say who is new: see sides.go.
func (s *state) tellsSidesApart() bool { return !s.view.Static }
