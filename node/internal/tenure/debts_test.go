package tenure_test

import (
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// talk has members exchange messages with all in their views, as gossip probes would show.
func (c *cluster) talk(members ...*member) {
	for _, m := range members {
		m.AddGroup(c.clockOf(m))
	}
	c.run(3 * term)
}

// showUnreached gives an unreached member a view of a ring, and waits until it has settled.
func (c *cluster) showUnreached(unreached *member, ring ...*member) {
	view := tenure.View{Self: unreached.Member, Unreached: true, Lends: true}
	for _, m := range ring {
		view.Others = append(view.Others, m.Member)
	}
	unreached.SetView(view, c.now)
	c.talk(unreached)
	c.run(20 * term)
}

// wantDrops fails unless a member has given up entries for just the journals of some others.
func (c *cluster) wantDrops(m *member, of ...*member) {
	c.t.Helper()
	var want []string
	for _, lost := range of {
		want = append(want, lost.Name)
	}
	got := slices.Sorted(slices.Values(m.TakeDrops()))
	if withhold, _ := m.Debts(); !slices.Equal(got, want) || len(withhold) > 0 {
		c.t.Errorf("%s drops entries for %v and withholds some for %v, want %v and none", m.Name, got, withhold, want)
	}
}

func TestDebtsOneFaultCostsNothing(t *testing.T) {
	for name, fault := range map[string]func(*cluster, []*member) []*member{
		"crash": func(c *cluster, all []*member) []*member {
			c.crash(all[0], all[1:]...)
			return append(all[1:], c.join(all[1:]...))
		},
		"leave": func(c *cluster, all []*member) []*member {
			joiner := c.join(all...)
			c.leave(all[0], append(all[1:], joiner)...)
			return append(all[1:], joiner)
		},
		"pause": func(c *cluster, all []*member) []*member {
			began := c.replace(all[0], all[1:]...)
			c.talk(all[1:]...)
			c.wake(all[0], began)
			return all
		},
		"partition": func(c *cluster, all []*member) []*member {
			c.split(all[:2], all[2:])
			c.talk(all...)
			return all
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 5)
			c.talk(all...)
			left := fault(c, all)
			c.heal(left...)
			for _, m := range left {
				c.wantDrops(m)
			}
		})
	}
}

func TestDebtsLostJournalAffectsSideOfAnySize(t *testing.T) {
	for _, writers := range []int{2, 4} {
		c, all := newLendingCluster(t, 5)
		side, other := all[:writers], all[writers:]
		c.split(side, other)
		c.talk(all...)
		c.crash(side[0], side[1:]...)
		c.heal(all[1:]...)
		for _, m := range other {
			c.wantDrops(m, side[0])
		}
		for _, m := range side[1:] {
			c.wantDrops(m)
		}
	}
}

func TestDebtsJournalsThatWerePassedOnCostNothing(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	far, last := all[0], all[1]
	c.split(all[:1], all[1:])
	for range 3 {
		next := c.join(last)
		c.leave(last, next)
		c.run(2 * time.Minute)
		last = next
	}
	c.heal(far, last)
	c.wantDrops(far)
	c.wantDrops(last)
}

// After an hour, the leaving member tells its successor nothing of the paused one.
func TestDebtsLeaveDuringLongPauseCostsPausedMember(t *testing.T) {
	for name, isRevived := range map[string]bool{"known": false, "revived by old gossip": true} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 2)
			paused, writer := all[0], all[1]
			writer.HasLeft = hasLeft
			c.show(all, paused)
			began := c.replace(paused, writer)
			c.now = c.now.Add(2 * time.Hour)
			c.run(5 * term)
			next := c.join(writer)
			c.leave(writer, next)
			c.under = nil
			c.wake(paused, began)
			if isRevived {
				c.show(c.members, paused, next)
				c.run(4 * step)
			}
			c.heal(paused, next)
			c.wantDrops(paused, writer)
		})
	}
}

// The joiner's gap for the survivor begins after the crash, so the survivor tells it nothing.
func TestDebtsLossIsReportedToEntryHolders(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	holder, writer, survivor := all[0], all[1], all[2]
	for _, m := range all[1:] {
		m.deafTo[holder.ID], holder.deafTo[m.ID] = true, true
	}
	c.show(all[1:], all[1:]...)
	c.show([]*member{survivor}, holder)
	c.run(term)
	c.talk(all[1:]...)
	c.crash(writer, survivor)
	c.show(nil, holder)
	c.run(3 * term)
	joiner := c.join(holder)
	c.heal(holder, survivor, joiner)
	c.run(6 * term)
	c.wantDrops(holder, writer)
	c.wantDrops(joiner, writer)
}

func TestDebtsLossIsPassedOnWithAJournal(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.split(all[:1], all[1:])
	c.talk(all...)
	c.crash(all[1], all[2])
	next := c.join(all[2])
	c.leave(all[2], next)
	c.heal(all[0], next)
	c.wantDrops(all[0], all[1])
}

func TestDebtsLossIsSavedInASnapshot(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.split(all[:1], all[1:])
	c.talk(all...)
	c.crash(all[1], all[2])
	all[2].dead = true
	next := c.start()
	next.Restore(all[2].State, c.now)
	c.heal(all[0], next)
	c.run(3 * term)
	c.wantDrops(all[0], all[1])
}

func TestDebtsUnmetSidesNeedJournalsOfLeavers(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	stranger := c.start()
	stranger.Holds = true
	c.talk(all...)
	c.leave(all[0], all[1])
	c.heal(stranger, all[1])
	c.wantDrops(stranger, all[0])
}

// They are served again once it returns.
func TestDebtsUnresponsiveMemberOnlyHidesEntries(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.split(all[:1], all[1:])
	c.talk(all...)
	c.split(all[1:2], all[2:])
	delete(all[0].deafTo, all[1].ID)
	delete(all[1].deafTo, all[0].ID)
	c.show(all[:2], all[:2]...)
	c.run(term)
	if withhold, hide := all[0].Debts(); len(withhold) != 1 || len(hide) != 0 {
		t.Errorf("at first, it withholds entries for %v and hides them for %v", withhold, hide)
	}
	c.run(time.Minute)
	if _, hide := all[0].Debts(); !slices.Equal(hide, []string{all[2].Name}) {
		t.Errorf("after a minute, it hides entries for %v", hide)
	}
	c.heal(all...)
	c.wantDrops(all[0])
}

func TestDebtsMemberKnownOnlyToPeerIsReported(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.split(all[:1], all[1:])
	delete(all[0].deafTo, all[1].ID)
	delete(all[1].deafTo, all[0].ID)
	c.show(all[:2], all[0])
	c.show(all, all[1])
	c.run(time.Minute)
	if _, hide := all[2].Debts(); len(hide) > 0 {
		t.Errorf("it hides entries for %v, which a peer still reaches", hide)
	}
	c.crash(all[0], all[1:]...)
	c.heal(all[1:]...)
	c.wantDrops(all[1])
	c.wantDrops(all[2], all[0])
}

// The second joiner's question to the first one overtakes its gossip. If the first one reported it
// as lost, the holder would withhold its entries until it had the second one's journal.
func TestDebtsJoinerAheadOfItsGossipWithholdsNoEntries(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder, seed := all[0], all[1]
	holder.Holds = true
	first, second := c.start(), c.start()
	holder.deafTo[first.ID] = true // so the holder asks, and gets the first joiner's contacts
	c.show(c.members, seed, second)
	c.show(without(c.members, second), holder, first)
	c.until("the holder has heard of the second joiner", term, func() bool {
		withhold, _ := holder.Debts()
		return len(withhold) > 0
	})

	c.show(c.members, holder)
	if withhold, _ := holder.Debts(); len(withhold) > 0 {
		t.Errorf("it withholds entries for %v, although gossip has brought all joiners", withhold)
	}
}

func TestDebtsOutlastTheMemoryOfContacts(t *testing.T) {
	testenv.Long(t)
	c, all := newLendingCluster(t, 2)
	c.split(all[:1], all[1:])
	view := tenure.View{Self: all[1].Member, Lends: true}
	for i := range 2 * tenure.MaxAbsent {
		acked := func() time.Time { return c.now }
		view.Others = append(view.Others, tenure.Member{ID: tenure.ID(100 + i), Name: "passing", Acked: acked})
	}
	all[1].SetView(view, c.now)
	c.show(nil, all[1])
	c.heal(all...)
	if drops := all[0].TakeDrops(); len(drops) > tenure.MaxAbsent+1 || !slices.Contains(drops, "(unknown)") {
		t.Errorf("it drops entries for %d journals, want a bounded number with the forgotten ones", len(drops))
	}
}

// The gaps of such a member never close, so each answer repeats the contacts of its sender.
func TestDebtsUnreachedMemberDropsEntriesOnceAndAsksSeldom(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	saved := c.now
	c.talk(all...)
	c.crash(all[0], all[1:]...)
	holder := c.start()
	holder.Holds = true
	holder.OnRing = false
	holder.HoldSince(saved)
	view := tenure.View{Self: holder.Member, Others: []tenure.Member{all[1].Member, all[2].Member}, Unreached: true, Lends: true}
	holder.SetView(view, c.now)
	c.run(30 * term)
	c.wantDrops(holder, all[0])

	const terms = 60
	c.messages = 0
	if c.run(terms * term); c.messages > 2*terms {
		t.Errorf("there are %d messages in %d terms", c.messages, terms)
	}
	c.wantDrops(holder)
}

// It would report each drop, and peers that have inherited the gap would drop their entries too.
func TestDebtsUnreachedMemberDropsNoEntriesAgainAfterAJoin(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	crashed, ring := all[0], all[1:]
	unreached := c.start()
	unreached.OnRing = false
	unreached.Holds = true
	c.showUnreached(unreached, all...)
	c.talk(all...)
	c.crash(crashed, ring...)
	c.showUnreached(unreached, ring...)
	c.wantDrops(unreached, crashed)

	ring = append(ring, c.join(ring...))
	c.showUnreached(unreached, ring...)

	c.wantDrops(unreached)
}

// Each member has seen the second one since the third has last asked that, so each answer causes a
// debt. To ask about it at once would cause the next one.
func TestDebtsBetweenMembersThatStayApartPromptFewQuestions(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	owner := all[0]
	c.show(nil, owner)
	for _, m := range all[1:] {
		m.OnRing = false
		others := []tenure.Member{owner.Member}
		m.SetView(tenure.View{Self: m.Member, Others: others, Unreached: true, Lends: true}, c.now)
	}
	c.run(10 * term)

	const terms = 30
	c.messages = 0
	hides := func(m *member) bool {
		_, hide := m.Debts()
		return len(hide) > 0
	}
	c.never("a member hides its entries", terms*term, func() bool { return slices.ContainsFunc(all, hides) })
	if c.messages > 25*terms {
		t.Errorf("there are %d messages in %d terms", c.messages, terms)
	}
}

// The gaps of an unreached member never close. A peer that inherited them would need the journal of
// each process that has crashed since that member's start, although it was in contact with it.
func TestDebtsOfUnreachedMemberCostItsPeersNothing(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	holder, crashed, other := all[0], all[1], all[2]
	holder.Holds = true
	unreached := c.start()
	unreached.OnRing = false
	unreached.Holds = true // it was used before it joined
	c.showUnreached(unreached, all...)
	c.talk(all...)
	c.crash(crashed, holder, other)
	c.showUnreached(unreached, holder, other)
	ring := []*member{holder, other}
	for range 3 { // after each join, it reports the lost journal again
		ring = append(ring, c.join(ring...))
		c.showUnreached(unreached, ring...)
	}

	c.wantDrops(holder)
}

// The bound on stale reads after a fault is 10 s, however long the term is.
func TestDebtsCrashOfAMemberThatAnswersFromOutsideTheViewSoonCostsEntries(t *testing.T) {
	for _, longest := range []time.Duration{term, 6 * term} {
		c, all := newLendingCluster(t, 3)
		holder, informant, writer := all[0], all[1], all[2]
		for _, m := range all {
			m.Term = longest
		}
		c.split(all[:1], all[1:])
		c.run(5 * longest)
		c.talk(all...)
		for _, m := range all {
			clear(m.deafTo)
		}
		c.show(all[:2], holder)
		c.show(all, informant)
		hides := func() bool {
			_, hide := holder.Debts()
			return len(hide) > 0 || len(holder.TakeDrops()) > 0
		}
		c.never("it hides its entries while the journals keep coming", 20*longest, hides)

		writer.dead = true
		c.show(all[:2], informant)
		c.until("it hides its entries", 10*time.Second, hides)
	}
}

// Gossip is blocked, so the joiner never learns where to ask for the writer's journal. If each
// report of the writer hid its entries again, it would cache nothing during the whole partition.
func TestDebtsForARunningMemberThatOnlyPeersReachHideEntriesOnce(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	writer, peers := all[0], all[1:]
	c.show(nil, writer)
	c.show(peers, peers...)
	c.run(3 * term)
	joiner := c.start()
	joiner.Holds = true
	side := append(slices.Clone(peers), joiner)
	c.show(side, side...)
	c.run(time.Minute)
	if hides := joiner.TakeHides(); len(hides) != 1 {
		t.Errorf("it has hidden its entries %d times, want once", len(hides))
	}

	writer.dead = true
	c.until("it hides what it has loaded since", 10*time.Second, func() bool {
		hides := len(joiner.TakeHides()) > 0
		if joiner.WithholdsAll() == hides { // they may lack writes that the peers have applied
			t.Fatalf("it hides those entries: %v; it withholds even newer ones: %v", hides, hides)
		}
		return hides
	})
}

// hideForLostWriter returns a member that has just hidden its entries for a writer that is cut off,
// the side of that member, and a member that is yet to join and lacks the same journal.
func hideForLostWriter(t *testing.T) (c *cluster, holder *member, side []*member, joiner *member) {
	t.Helper()
	c, all := newLendingCluster(t, 3)
	holder, joiner = c.start(), c.start()
	holder.Holds = true
	joiner.Holds = true
	c.talk(all...)
	c.split(all[:1], all[1:])
	side = append(slices.Clone(all[1:]), holder)
	c.show(side, side...)
	c.until("it hides its entries", 10*time.Second, hasHidden(holder))
	return c, holder, side, joiner
}

func hasHidden(m *member) func() bool { return func() bool { return len(m.TakeHides()) > 0 } }

// The holder has loaded its present entries after the writer was last seen, so they lack none of
// the writes that the joiner reports.
func TestDebtsReportWithoutNewsHidesNothing(t *testing.T) {
	c, holder, side, joiner := hideForLostWriter(t)
	side = append(side, joiner)
	c.show(side, side...)

	c.never("it hides its entries again", 10*time.Second, hasHidden(holder))
	if _, hide := joiner.Debts(); len(hide) != 1 {
		t.Errorf("the joiner hides entries for %v, want the writer", hide)
	}
}

// The joiner may have met the writer since its report.
func TestDebtsInformantThatNeverAnswersHidesEntriesAgain(t *testing.T) {
	c, holder, side, joiner := hideForLostWriter(t)
	joiner.deafTo[holder.ID] = true
	all := append(slices.Clone(side), joiner)
	c.show(all, all...)
	c.never("it hides its entries before the crash", 2*term, hasHidden(holder))

	c.crash(joiner, side...)
	c.until("it hides its entries again", 10*time.Second, hasHidden(holder))
}

// The peer has replaced the leaving member only because that has announced the end of its shutdown.
// The holder has seen both shut down, and never got the peer's last journal.
func TestDebtsReportOfAMemberThatHasLeftCostsNothing(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	leaver, peer, holder := all[0], all[1], all[2]
	leaver.HasLeft = hasLeft
	peer.HasLeft = hasLeft
	c.show(all, all...)
	c.show(all[1:], peer)
	c.show(nil, holder)
	c.run(term)

	c.talk(leaver)
	leaver.dead = true
	peer.dead = true
	c.run(10 * term)
	c.wantDrops(holder)
}
