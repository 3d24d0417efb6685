package tenure_test

import (
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

func TestPausedMemberServesNothingWithoutAllJournals(t *testing.T) {
	c, all := newCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	c.wake(all[0], began)
	c.show(all, all[1])
	c.never("it serves, and a member does not send it writes", 2*term, isCurrent(all[0]))
	c.show(all, all[2])
	c.until("it serves", term/2, isCurrent(all[0]))
	for _, m := range all[1:] {
		if from, ok := all[0].journals[m.ID]; !ok || from.After(began) {
			t.Errorf("the journal of %s begins at %v, and the pause at %v", m.Name, from, began)
		}
	}
	c.run(3 * term) // it reports whom it has met, possibly after a backoff
	c.messages = 0
	if c.run(time.Minute); c.messages > 0 || all[0].Loss() != tenure.NoLoss {
		t.Errorf("afterwards, there are %d messages, and the loss is %v", c.messages, all[0].Loss())
	}
}

func TestPauseOfAllCostsNothingDespiteCrash(t *testing.T) {
	c, all := newCluster(t, 3)
	began := c.now
	c.now, all[2].dead = c.now.Add(time.Minute), true
	c.wake(all[0], began)
	c.wake(all[1], began)
	c.until("it serves", term/2, isCurrent(all[0]))
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss || len(all[0].journals) > 0 {
		t.Errorf("it doubts: %v; loss: %v; journals: %v", all[0].Doubts(), all[0].Loss(), all[0].journals)
	}
}

func TestMemberWithFrozenClockLearnsOfMissedWrites(t *testing.T) {
	c, all := newCluster(t, 3)
	c.replace(all[0], all[1:]...)
	all[0].deafTo = map[tenure.ID]bool{all[1].ID: true, all[2].ID: true}
	c.run(time.Hour) // they have given up asking
	clear(all[0].deafTo)
	all[0].stopped = false
	c.show(all, all[1])
	c.until("it hides what it holds", 3*step, all[0].IsBehind)
	c.show(all, all[2])
	c.until("it serves", term/2, isCurrent(all[0]))
	if len(all[0].journals) != 2 {
		t.Errorf("it has the journals %v", all[0].journals)
	}
}

func TestPartitionSidesSwapJournalsAndKeepServing(t *testing.T) {
	c, all := newCluster(t, 2)
	began := c.now
	all[0].deafTo[all[1].ID], all[1].deafTo[all[0].ID] = true, true
	c.show(nil, all...)
	c.run(time.Minute)
	clear(all[0].deafTo)
	clear(all[1].deafTo)
	c.show(all, all...)
	c.never("a side stops serving", term, func() bool { return all[0].IsBehind() || all[1].IsBehind() })
	for i, m := range all {
		if from, ok := m.journals[all[1-i].ID]; !ok || from.After(began) {
			t.Errorf("%s has a journal from %v on, and the partition began at %v", m.Name, from, began)
		}
	}
}

func TestOneMissedWriteFetchesJournal(t *testing.T) {
	c, all := newCluster(t, 2)
	all[0].Miss(all[1].ID, c.now)
	c.never("it stops serving", term, all[1].IsBehind)
	if _, ok := all[1].journals[all[0].ID]; !ok {
		t.Error("it has no journal")
	}
}

// Gossip keeps both members in the view, so no event ends the backoff after the link has healed.
func TestMissedWriteIsSoonAnnouncedAfterFailuresWhateverTheTerm(t *testing.T) {
	const longTerm = 30 * term
	c, all := newCluster(t, 2)
	writer, holder := all[0], all[1]
	holder.Term = longTerm
	c.show(all, all...)
	holder.deafTo[writer.ID] = true
	writer.Miss(holder.ID, c.now)
	c.run(10 * longTerm)

	clear(holder.deafTo)
	c.until("it has the journal", 6*time.Second, func() bool { return !holder.journals[writer.ID].IsZero() })
}

func TestStandaloneMemberExchangesJournalsOnJoin(t *testing.T) {
	c, all := newCluster(t, 2)
	began, alone := c.now, c.start()
	alone.Holds, alone.Wrote = true, true
	c.run(time.Minute)
	if c.show(c.members, c.members...); !alone.IsBehind() {
		t.Error("it serves what it got alone")
	}
	c.run(term)
	for _, m := range all {
		if from, ok := alone.journals[m.ID]; !ok || from.After(began.Add(step)) {
			t.Errorf("it has a journal of %s from %v on, and started at %v", m.Name, from, began)
		}
		if _, ok := m.journals[alone.ID]; !ok {
			t.Errorf("%s does not get its journal", m.Name)
		}
	}
}

// After a restart at another address, others ignore the new process until the old one is dead.
func TestJoinerGetsJournalOfLateInformedMember(t *testing.T) {
	c, all := newCluster(t, 2)
	joiner := c.start()
	c.show(c.members, joiner, all[0])
	c.until("it goes on without the member that does not know it", 6*term, orders(joiner, 0))
	began := c.now
	clear(joiner.journals)
	c.run(time.Minute)
	c.show(c.members, all[1])
	c.run(6 * term)
	if from, ok := joiner.journals[all[1].ID]; !ok || from.After(began) {
		t.Errorf("it has a journal from %v on, and has stored values since %v", from, began)
	}
}

// doubting returns two members. The first one was paused, and gossip has told it that the second
// one has noticed.
func doubting(t *testing.T, fault func(*member)) (*cluster, []*member) {
	t.Helper()
	c, all := newCluster(t, 2)
	began := c.replace(all[0], all[1])
	c.under = nil // it never gets the questions
	fault(all[1])
	c.wake(all[0], began)
	c.step()
	all[0].SuspectedAt = c.now
	c.until("the round is over", 3*term, isCurrent(all[0]))
	return c, all
}

func TestValuesAreDroppedIfLastOwnersJournalIsLost(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.dead = true })
	c.until("it drops them", 6*term, func() bool {
		if all[0].Loss() == tenure.NoLoss && !all[0].Doubts() {
			t.Fatal("it serves them")
		}
		return all[0].Loss() == tenure.LoseAll
	})
}

// Each pause is too short for a write to succeed without the member.
func TestShortPausesAddUpOnlyIfBackToBack(t *testing.T) {
	for _, tt := range []struct {
		name    string
		runs    time.Duration
		answers bool // the other member, between the pauses
		loses   bool
	}{
		{"in a row", step, false, true},
		{"far apart", term, false, false},
		{"with an answer between", 4 * step, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, all := newCluster(t, 2)
			all[1].deafTo[all[0].ID] = !tt.answers
			for i := range 3 {
				if i > 0 {
					c.run(tt.runs)
				}
				began := c.now
				all[0].stopped = true
				c.run(term)
				c.wake(all[0], began)
			}
			all[1].dead, all[0].SuspectedAt = true, c.now
			c.until("the round is over", term, isCurrent(all[0]))
			c.run(6 * term)
			if loses := all[0].Loss() == tenure.LoseAll; loses != tt.loses {
				t.Errorf("it drops its values: %v, want %v", loses, tt.loses)
			}
		})
	}
}

func TestValuesAreHiddenUntilUnresponsiveOwnerAnswers(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.stopped = true })
	c.never("it serves or drops what it holds", time.Minute, func() bool { return !all[0].Doubts() || all[0].Loss() != tenure.NoLoss })
	all[1].stopped = false
	c.until("it has no doubt", term, func() bool { return !all[0].Doubts() })
	if all[0].Loss() != tenure.NoLoss {
		t.Errorf("the loss is %v", all[0].Loss())
	}
}

func TestValuesAreNotHiddenForever(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.stopped = true })
	c.until("it drops them", 6*time.Minute, func() bool { return all[0].Loss() == tenure.LoseAll && !all[0].Doubts() })
}

func TestWitnessCompensatesForLostJournal(t *testing.T) {
	c, all := newCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	all[1].dead = true
	c.wake(all[0], began)
	all[0].SuspectedAt = c.now
	c.show(all, all[2])
	c.until("it serves", term/2, isCurrent(all[0]))
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

func TestSuspectedMemberKeepsValuesDespitePeerCrash(t *testing.T) {
	c, all := newCluster(t, 3)
	began := c.now
	all[0].stopped, all[1].dead = true, true
	c.run(2 * term)
	c.wake(all[0], began)
	all[0].SuspectedAt = c.now
	c.until("it serves", term/2, isCurrent(all[0]))
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

func TestJoinerDuringPauseIsNoWitness(t *testing.T) {
	c, all := newCluster(t, 2)
	began, joiner := c.replace(all[0], all[1]), c.start()
	c.show([]*member{all[1], joiner}, all[1], joiner)
	c.until("it has joined, without a wait for the paused member", term/2, orders(joiner, 0))
	all[1].dead, all[0].stopped = true, false
	c.under = nil
	c.wake(all[0], began)
	c.show([]*member{all[0], joiner}, all[0], joiner)
	c.until("it drops what it holds", term, func() bool { return all[0].Loss() == tenure.LoseAll })
}

// The paused member has no proof that it was replaced, until a new member tells it.
func TestProofOfAbsenceMayComeLate(t *testing.T) {
	c, all := newCluster(t, 2)
	began, joiner := c.replace(all[0], all[1]), c.start()
	c.show([]*member{all[1], joiner}, all[1], joiner)
	c.run(term)
	all[1].dead, c.under = true, nil
	all[0].Version = 100
	c.wake(all[0], began)
	c.show(nil, all[0], joiner)
	c.never("it drops what it holds without a proof", time.Minute, func() bool { return all[0].Loss() != tenure.NoLoss })
	all[0].Version = 200
	c.show([]*member{all[0], joiner}, all[0], joiner)
	c.until("it drops what it holds", term, func() bool { return all[0].Loss() == tenure.LoseAll })
	if got := all[0].Spared(); got != 100 {
		t.Errorf("it spares the values after the version %d, want all since it found the other one gone", got)
	}
}

func TestMinorityHidesValuesUntilJournalsArrive(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	cutOff, others := all[0], all[1:]
	for _, m := range others {
		m.deafTo[cutOff.ID], cutOff.deafTo[m.ID] = true, true
	}
	c.show(all[:1], cutOff)
	c.show(others, others...)
	c.run(time.Minute)
	for _, m := range all {
		clear(m.deafTo)
	}
	hides := func() bool { return cutOff.AwaitsLargerSide(c.now) }
	if c.show(all, all...); !hides() || others[0].AwaitsLargerSide(c.now) {
		t.Fatalf("the smaller side hides its values: %v; the larger one: %v", hides(), others[0].AwaitsLargerSide(c.now))
	}
	if c.until("it has the journals", term, not(hides)); len(cutOff.journals) != len(others) || cutOff.Doubts() || cutOff.Loss() != tenure.NoLoss {
		t.Errorf("it has %d journals, and doubts: %v; loss: %v", len(cutOff.journals), cutOff.Doubts(), cutOff.Loss())
	}
}

// comesBack wakes a member that the others have replaced, and reports whether it keeps its values.
func (c *cluster) comesBack(m *member, began time.Time, others ...*member) (keeps bool) {
	c.t.Helper()
	c.under = nil // it never gets the questions
	c.wake(m, began)
	all := append(others, m)
	c.show(all, all...)
	c.until("the round is over", 3*term, isCurrent(m))
	c.run(term)
	return !m.Doubts() && m.Loss() == tenure.NoLoss
}

func TestOneJournalMayBeMissingButNotTwo(t *testing.T) {
	for crashes, want := range []bool{true, true, false} {
		c, all := newLendingCluster(t, 5)
		began := c.replace(all[0], all[1:]...)
		for i := 1; i <= crashes; i++ {
			c.crash(all[i], all[i+1:]...)
		}
		if got := c.comesBack(all[0], began, all[crashes+1:]...); got != want {
			t.Errorf("after %d crashes, it keeps its values: %v", crashes, got)
		}
	}
}

func TestAllJournalsAreNeededWithoutWitness(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	joiner := c.join(all[1])
	if c.crash(all[1], joiner); c.comesBack(all[0], began, joiner) {
		t.Error("it keeps its values")
	}
}

// Both peers are unresponsive at first.
func TestValuesAreHiddenUntilOneOfTwoPeersAnswers(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	began := c.replace(all[0], all[1:]...)
	all[1].stopped, all[2].stopped = true, true
	if c.comesBack(all[0], began, all[1:]...) || all[0].Loss() != tenure.NoLoss {
		t.Fatalf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
	all[1].stopped = false
	if c.until("it has no doubt", term, not(all[0].Doubts)); all[0].Loss() != tenure.NoLoss {
		t.Errorf("the loss is %v", all[0].Loss())
	}
}

func TestValuesAreHiddenUntilUnresponsivePeerVouches(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	away, crashed, voucher := all[0], all[1], all[2]
	began := c.replace(away, crashed, voucher)
	c.crash(crashed, voucher)
	away.deafTo[voucher.ID], voucher.deafTo[away.ID] = true, true
	away.SuspectedAt = c.now
	c.comesBack(away, began, voucher)
	c.run(20 * term)
	if !away.Doubts() {
		t.Fatalf("it has no doubt, and the loss is %v", away.Loss())
	}
	c.reconnect()
	c.run(6 * term)
	if away.Doubts() || away.Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", away.Doubts(), away.Loss())
	}
}

func TestJournalsOfGracefulLeaversAreNotMissing(t *testing.T) {
	c, all := newLendingCluster(t, 5)
	began := c.replace(all[0], all[1:]...)
	c.leave(all[1], all[2:]...)
	c.leave(all[2], all[3:]...)
	if c.crash(all[3], all[4]); !c.comesBack(all[0], began, all[4]) {
		t.Error("two leaves and a crash cost its values")
	}
}

func TestRollingRestartDuringPauseCostsNothing(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	began, running := c.replace(all[0], all[1:]...), all[1:]
	for _, old := range all[1:] {
		running = without(running, old)
		c.leave(old, running...)
		running = append(running, c.join(running...))
	}
	if !c.comesBack(all[0], began, running...) {
		t.Error("it drops its values")
	}
}

func TestJoinAndCrashDuringPauseLosesJournal(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	c.crash(c.join(all[1:]...), all[1:]...)
	if c.crash(all[1], all[2]); c.comesBack(all[0], began, all[2]) {
		t.Error("two journals are missing, and it keeps its values")
	}
}

func TestLenderDuringAbsenceIsNoWitness(t *testing.T) {
	for _, test := range []struct{ before, during, after, witness bool }{
		{witness: true},
		{before: true, witness: true},
		{before: true, during: true, after: true},
		{during: true},
		{after: true},
	} {
		c, all := (&cluster{t: t, lends: test.before}).begin(2)
		c.lends = test.during
		c.show(all, all...)
		began := c.replace(all[0], all[1])
		c.lends, c.under = test.after, nil
		c.show(all, all[1])
		c.wake(all[0], began)
		a := all[1].Answer(all[0].Step(c.now)[0], c.now)
		if !a.Vouches() || a.Witness() != test.witness {
			t.Errorf("%+v: it vouches: %v; it is a witness: %v", test, a.Vouches(), a.Witness())
		}
	}
}

// The joiner takes keys that the absent member has owned, and comes before it on the ring.
func TestJoinerWithOnlyJournalOfKeyIsNotExcused(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	joiner := c.join(all[1:]...)
	if c.crash(joiner, all[1:]...); c.comesBack(all[0], began, all[1:]...) {
		t.Error("it keeps a value that the joiner may have replaced")
	}
}

// The member is paused before it has handed its entries to the joiner.
func TestStraysAreDroppedWithTheirOnlyJournal(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[0].Holds = true
	joiner := c.join(all...)
	began := c.replace(all[0], all[1], all[2], joiner)
	if c.crash(joiner, all[1:]...); c.comesBack(all[0], began, all[1:]...) {
		t.Error("it keeps a stray that the joiner may have replaced, and owns the key again")
	}
	if all[0].Loss() != tenure.LoseStrays {
		t.Errorf("the loss is %v, want only the strays", all[0].Loss())
	}
}

func TestVouchingNeedsSecondJournals(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	c.run(61 * time.Minute)
	if c.crash(all[1], all[2]); c.comesBack(all[0], began, all[2]) {
		t.Error("it keeps a value whose last write only a dead member has logged")
	}
}

func TestLongLostJournalsStayMissing(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	first := c.join(all[1])
	second := c.join(all[1], first)
	second.dead = true
	c.crash(first, all[1])
	if c.run(11 * time.Minute); c.comesBack(all[0], began, all[1]) {
		t.Error("two journals are missing, and it keeps its values")
	}
}

// Gossip never takes the paused member for dead, but a joiner goes on without it.
func TestJoinerThatBypassedMemberIsNotExcused(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.now
	all[0].stopped = true
	joiner := c.start()
	c.show(c.members, all[1], joiner)
	c.until("it has joined", 3*term, orders(joiner, 0))
	joiner.dead = true
	c.show(all, all[1])
	c.run(term)
	if all[0].SuspectedAt = c.now.Add(step); c.comesBack(all[0], began, all[1]) {
		t.Error("it keeps a value that the joiner may have replaced")
	}
}

// A member falls silent long before the pause. The joiner hears of it only during the pause.
func TestJoinerDoesNotMistakeOldLossForNew(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.replace(all[2], all[:2]...)
	c.run(time.Minute)
	began := c.replace(all[0], all[1])
	if joiner := c.join(all[1]); !c.comesBack(all[0], began, all[1], joiner) {
		t.Error("it doubts its values for a member that had gone before the pause")
	}
}

// The joiner objects until gossip has told it of the member, which acknowledges its journal
// meanwhile.
func TestJoinerDoesNotVouchAfterJournalAck(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	joiner := c.join(all[1])
	c.crash(all[1], joiner)
	c.under = nil
	c.wake(all[0], began)
	c.show([]*member{joiner}, all[0])
	c.run(term)
	c.show([]*member{all[0]}, joiner)
	c.until("it drops its values", 3*term, func() bool { return all[0].Loss() == tenure.LoseAll })
}

func TestMemberWaitsForSuccessorOfLeavers(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	joiner := c.join(all[1])
	c.leave(all[1], joiner)
	c.under, joiner.deafTo[all[0].ID] = nil, true
	c.wake(all[0], began)
	all[0].SuspectedAt = c.now
	if c.run(2 * term); !all[0].Doubts() {
		t.Error("it does not hide its values")
	}
	c.heal(all[0], joiner)
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

// Two members wake together. The one that was paused longer notices a crash only now.
func TestCrashBeforePauseCostsNothingIfReportedLate(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	first := c.replace(all[0], all[1:]...)
	c.crash(all[3], all[1:3]...)
	second := c.replace(all[1], all[2])
	c.under = nil
	c.wake(all[0], first)
	c.show(all[:3], all[0])
	all[2].stopped = true
	c.wake(all[1], second)
	c.show(all[:3], all[1])
	all[1].SuspectedAt = c.now
	c.run(term)
	all[2].stopped = false
	c.show(all[:3], all[2])
	if c.run(6 * term); all[1].Doubts() || all[1].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[1].Doubts(), all[1].Loss())
	}
}

func TestUnreachedLastOwnerOnlyHidesValues(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.stopped = true })
	all[0].SetView(tenure.View{Self: all[0].Member, Off: []tenure.ID{all[1].ID}}, c.now)
	c.never("it serves or drops what it holds", time.Minute, func() bool {
		return !all[0].Doubts() || all[0].Loss() != tenure.NoLoss
	})
	all[1].stopped = false
	c.heal(all...)
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

func TestPassedJournalCountsIfKeeperAlsoPaused(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	first := c.replace(all[0], all[1:]...)
	c.leave(all[1], all[2])
	second := c.now
	c.now = c.now.Add(10 * term)
	c.wake(all[2], second)
	if !c.comesBack(all[0], first, all[2]) {
		t.Error("it drops its values, although no journal is missing")
	}
}

func TestJournalIsPassedOnToJoiningMember(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began, joiner := c.now, c.start()
	all[0].stopped = true
	c.show([]*member{all[0], all[1], joiner}, all[1], joiner)
	c.run(4 * step)
	c.show([]*member{all[1], joiner}, all[1], joiner)
	if c.leave(all[1], joiner); orders(joiner, 0)() {
		t.Fatal("the joiner has not waited for the paused member")
	}
	c.run(6 * term)
	if !c.comesBack(all[0], began, joiner) {
		t.Error("it drops its values, although the other member has left gracefully")
	}
}

// The member is back in the leaver's view, but its question waits on a slow connection.
func TestJournalIsPassedOnForMemberThatHasYetToFetchIt(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	returned, leaver, keeper := all[0], all[1], all[2]
	began := c.replace(returned, leaver, keeper)
	c.under = nil
	c.show(all, leaver, keeper)
	leaver.OnRing = false
	c.show(all, leaver, keeper)
	c.until("the journal is passed on", term, func() bool {
		return slices.ContainsFunc(c.under, func(e *exchange) bool {
			from := e.answer.PassedOn()
			return e.from == keeper && !from.IsZero() && !from.After(began)
		})
	})
}

func TestRepeatedPausesCostOnlyCrashedOwnersStrays(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[0].AnnounceStrays(all[2].ID, c.now)
	began := c.replace(all[0], all[1:]...)
	c.wake(all[0], began)
	all[0].stopped = true
	again := c.now
	c.crash(all[2], all[1])
	if c.comesBack(all[0], again, all[1]); all[0].Loss() != tenure.LoseStrays {
		t.Errorf("the loss is %v, want only the strays", all[0].Loss())
	}
}

func TestJournalIsLostOnlyIfLastMemberOfSideLeaves(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[1].Wrote, all[2].Wrote = true, true
	c.split(all[:1], all[1:])
	if c.leave(all[2], all[1]); all[2].LosesJournal(c.now) {
		t.Error("a journal that was passed on counts as lost")
	}
	if c.leave(all[1]); !all[1].LosesJournal(c.now) {
		t.Error("the journal of the last member does not count as lost")
	}
}

// The member is back in the leaver's view, but it may not get to ask before the leaver has stopped.
func TestJournalCountsAsLostUntilReturnedMemberFetchesIt(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	returned, leaver := all[0], all[1]
	leaver.Wrote = true
	began := c.replace(returned, leaver)
	leaver.OnRing = false
	c.show(all, leaver)
	c.run(term)
	if !leaver.LosesJournal(c.now) {
		t.Error("the journal does not count as lost, although nobody has fetched it")
	}

	c.wake(returned, began)
	c.run(6 * term)
	c.wantJournal(returned, leaver, began.Add(term))
	if leaver.LosesJournal(c.now) {
		t.Error("a journal that was fetched counts as lost")
	}
}

func TestUnreachedKeeperHasJournalsButDoesNotVouch(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		c, all := newLendingCluster(t, 4)
		away, other, keeper := all[0], all[2], all[3]
		began := c.replace(away, all[1:]...)
		c.leave(all[1], other, keeper)
		if crashes {
			c.crash(other, keeper)
		} else {
			c.leave(other, keeper)
		}
		keeper.SetView(tenure.View{Self: keeper.Member, Unreached: true, Lends: true}, c.now)
		c.run(3 * term)
		if keeps := c.comesBack(away, began, keeper); keeps == crashes {
			t.Errorf("a member has crashed: %v; it keeps its values: %v", crashes, keeps)
		}
	}
}

func TestMemberThatMayDropValuesGetsNoHandoff(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	began := c.replace(all[0], all[1:]...)
	all[2].stopped, all[3].stopped = true, true
	c.wake(all[0], began)
	c.show(all, all[1])
	c.until("it doubts", 3*term, all[0].Doubts)
	gives := func() bool { return all[1].MayGiveTo(all[0].ID) }
	c.never("it is handed entries while it doubts", 10*term, gives)
	all[2].stopped, all[3].stopped = false, false
	c.show(all, all...)
	c.until("it is handed entries", 6*term, gives)
}

// When the partition heals, the refusal at one address comes before the answer from the other.
// The unresponsive member may have the journal of the one that is gone.
func TestMemberWaitsForPossibleJournalKeeper(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	all[0].AnnounceStrays(all[2].ID, c.now)
	began := c.replace(all[0], all[1:]...)
	c.split(all[1:2], all[2:])
	c.leave(all[2], all[3])
	all[2].dead = false // no refusal crosses the partition
	all[2].deafTo[all[0].ID], all[3].deafTo[all[0].ID] = true, true
	all[2].stopped, all[0].deafTo[all[3].ID] = true, true
	if c.comesBack(all[0], began, all[1]) || all[0].Loss() != tenure.NoLoss {
		t.Fatalf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
	all[2].dead = true
	c.show(all[:3], all[0])
	c.run(2 * term)
	c.heal(all[0], all[1], all[3])
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

// The keeper has the journals of members that have left.
func TestUnresponsiveKeeperIsAwaitedForMinutes(t *testing.T) {
	for silence, keeps := range map[time.Duration]bool{4 * time.Minute: true, 6 * time.Minute: false} {
		c, all := newLendingCluster(t, 4)
		away, keeper := all[0], all[3]
		began := c.replace(away, all[1:]...)
		c.leave(all[1], all[2:]...)
		c.leave(all[2], keeper)
		away.deafTo[keeper.ID], keeper.deafTo[away.ID] = true, true
		away.SuspectedAt = c.now
		c.comesBack(away, began, keeper)
		c.run(silence)
		c.reconnect()
		c.run(time.Minute)
		if away.Doubts() || (away.Loss() == tenure.NoLoss) != keeps {
			t.Errorf("after a silence of %v, it doubts: %v; loss: %v", silence, away.Doubts(), away.Loss())
		}
	}
}

// A member that takes itself for absent vouches for nobody, so another one would drop its values.
func TestOvertakenQuestionBeginsNoAbsence(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.split(all[:1], all[1:])
	for len(c.under) > 0 {
		c.under = slices.DeleteFunc(c.under, c.deliver)
	}
	c.reconnect()
	c.show(all, all...)
	c.step()
	at := slices.IndexFunc(c.under, func(e *exchange) bool {
		return e.from == all[0] && e.question.To() == all[1].ID
	})
	delayed := c.under[at]
	c.under = slices.Delete(c.under, at, at+1)
	c.run(term)

	c.under = append(c.under, delayed)
	c.never("it hides its values", term, all[1].IsBehind)
}

// The member that was away first has not got the journals, and so calls them lost.
func TestFetchedJournalCountsIfPeerLacksIt(t *testing.T) {
	c, all := newLendingCluster(t, 5)
	began := c.replace(all[0], all[1:]...)
	second := c.replace(all[1], all[2:]...)
	c.leave(all[3], all[2], all[4])
	c.leave(all[4], all[2])
	c.under = nil
	if !c.comesBack(all[1], second, all[2]) {
		t.Fatal("two leaves cost the values of the first member that is back")
	}

	all[1].stopped = true
	c.wake(all[0], began)
	c.show(all[:3], all[:3]...)
	all[0].SuspectedAt = c.now
	c.run(term / 2)
	all[1].stopped = false
	c.run(8 * term)
	if all[0].Doubts() || all[0].Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", all[0].Doubts(), all[0].Loss())
	}
}

// The first absence never ends, so each member that leaves passes on the journals of earlier ones.
func TestLeaveBeforePauseCostsNothingWithLateJournal(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.replace(all[0], all[1:]...)
	c.leave(all[2], all[1])
	holder := c.join(all[1])
	first := c.join(all[1], holder)
	second := c.join(all[1], holder, first)
	c.run(time.Minute)

	firstBegan := c.replace(first, all[1], holder, second)
	c.leave(all[1], holder, second)
	third := c.join(holder, second)
	c.run(time.Minute)
	thirdBegan := c.replace(third, holder, second)
	c.comesBack(first, firstBegan, holder, second) // it hears of the first leave only now
	c.show([]*member{holder, second, first}, third)
	if !c.comesBack(third, thirdBegan, holder, second, first) {
		t.Error("a leave costs the values of a member that has joined afterwards")
	}
}

func TestCrashBeforeJoinCostsNothingIfNoticedLate(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	firstBegan := c.replace(all[0], all[1:]...)
	c.crash(all[2], all[1])
	joiner := c.join(all[1])
	c.run(time.Minute)
	began := c.replace(joiner, all[1])
	c.comesBack(all[0], firstBegan, all[1])
	c.show(all[:2], joiner)
	if !c.comesBack(joiner, began, all[:2]...) {
		t.Error("it does not keep its values")
	}
}

// The member is paused again while it waits for a silent one, so both pauses count as one absence.
func TestJoinerThatMissedFirstPauseDoesNotVouch(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	joiner := c.join(all[1])
	all[1].stopped, c.under = true, nil
	c.wake(all[0], began)
	c.show([]*member{all[0], joiner}, all[0], joiner)
	c.run(term)

	second := c.replace(all[0], joiner)
	if c.comesBack(all[0], second, joiner) {
		t.Error("it serves its values without the only journal of the first pause")
	}
}

// Gossip may lose an unreached member as it loses any other, and that one then serves alone.
func TestJournalIsPassedOnForVanishedUnreachedMember(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	all[0].SetView(tenure.View{Self: all[0].Member, Lends: true, Off: []tenure.ID{all[1].ID}}, c.now)
	c.run(term)
	c.show(nil, all[0])
	c.run(time.Minute)

	joiner := c.join(all[0])
	c.leave(all[0], joiner)
	last := c.join(joiner)
	joiner.OnRing = false
	c.show([]*member{joiner, last}, joiner, last)
	if joiner.HasPassedOn(c.now) {
		t.Error("it would leave before anybody has its journal")
	}
}

// An unreached member gets no writes, and fetches the journals of those that remain before it hands
// over.
func TestJournalIsPassedOnForStillUnreachedMember(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	leaver, keeper, unreached := all[0], all[1], all[2]
	unreached.stopped = true
	show := func(m, other *member) {
		view := tenure.View{Self: m.Member, Others: []tenure.Member{other.Member}, Lends: true, Off: []tenure.ID{unreached.ID}}
		m.SetView(view, c.now)
	}
	show(leaver, keeper)
	show(keeper, leaver)
	c.run(time.Minute)

	leaver.OnRing = false
	show(leaver, keeper)
	if leaver.HasPassedOn(c.now) {
		t.Error("it would leave before anybody has its journal")
	}
	show(keeper, leaver)
	c.until("the journal is passed on", term, func() bool { return leaver.HasPassedOn(c.now) })
}

// An unreached member is off the ring like a leaving one, and may answer before it learns that it
// is reached again. Its journal is needed after later pauses all the same.
func TestUnreachedMemberDoesNotCountAsHavingPassedOnItsJournal(t *testing.T) {
	c, all := newLendingCluster(t, 5)
	unreached, owner, paused, second, silent := all[0], all[1], all[2], all[3], all[4]
	for _, m := range all {
		unreached.deafTo[m.ID] = true
	}
	c.showOffRing(unreached, all[1:]...)
	c.showUnreached(unreached, all[1:]...)
	silent.stopped = true
	c.showOffRing(unreached, owner, paused, second)
	c.showUnreached(unreached, owner, paused, second)
	c.reconnect()
	c.run(6 * term)
	owner.Miss(paused.ID, c.now) // the answer that follows says what has become of the journal
	c.talk(unreached)
	unreached.OnRing = true
	c.heal(unreached, owner, paused, second)
	c.run(time.Minute)

	began := c.replace(paused, unreached, owner, second)
	c.talk(unreached, owner, second)
	unreached.dead = true
	c.crash(second, owner)
	c.wake(paused, began)
	c.show([]*member{owner, paused}, owner, paused)
	c.run(20 * term)
	if got := paused.Loss(); got != tenure.LoseAll {
		t.Errorf("the loss is %v, although two journals are lost", got)
	}
}

// Leaving members that confirm from outside the view are not left out, and no later round comes.
func TestPauseNeedsNoJournalsOfLongGoneMembers(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	all[2].OnRing, all[3].OnRing = false, false
	c.show(all[:2], all[:2]...)
	c.show(all, all[2:]...)
	c.run(3 * term)
	for _, m := range all[2:] {
		m.dead = true
		all[0].Miss(m.ID, c.now)
	}
	c.run(10 * term)
	if !c.comesBack(all[0], c.replace(all[0], all[1]), all[1]) {
		t.Error("it drops its values, although no member has ended during its pause")
	}
}

func TestUnreachedMemberNeedsNoJournalsForOldPause(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	c.wake(all[0], c.replace(all[0], all[1:]...))
	c.heal(all...)
	c.crash(all[3], all[:3]...)
	c.crash(all[2], all[:2]...)
	c.run(time.Minute)
	all[0].SetView(tenure.View{Self: all[0].Member, Others: []tenure.Member{all[1].Member}, Unreached: true, Lends: true}, c.now)
	c.never("it drops what it holds", 10*term, func() bool { return all[0].Loss() != tenure.NoLoss })
}

// Nobody has noticed the pause, but the member still lacks the journal of the peer that has crashed
// in it. That of a peer which has crashed afterwards has no write that it lacks.
func TestUnreachedMemberNeedsNoLaterJournalsForUnnoticedPause(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	holder, seed := all[0], all[1]
	began := c.now
	for _, m := range all {
		m.stopped = true
	}
	c.run(3 * term)
	for _, m := range all[:3] {
		c.wake(m, began)
	}
	c.crash(all[3], all[:3]...)
	c.run(time.Minute)
	c.crash(all[2], holder, seed)
	c.run(10 * term)

	seed.SetView(tenure.View{Self: seed.Member, Off: []tenure.ID{holder.ID}, Lends: true}, c.now)
	others := []tenure.Member{seed.Member}
	holder.SetView(tenure.View{Self: holder.Member, Others: others, Unreached: true, Lends: true}, c.now)
	c.never("it doubts or drops what it holds", 10*term, func() bool {
		return holder.Doubts() || holder.Loss() != tenure.NoLoss
	})
}

func TestUnresponsivePeerIsAwaitedIfStrayOwnerCrashes(t *testing.T) {
	c, all := newLendingCluster(t, 4)
	paused, witness, owner, silent := all[0], all[1], all[2], all[3]
	paused.AnnounceStrays(owner.ID, c.now)
	began := c.replace(paused, all[1:]...)
	c.crash(owner, witness, silent)
	silent.deafTo[paused.ID], paused.deafTo[silent.ID] = true, true
	c.wake(paused, began)
	c.show(without(all, owner), without(all, owner)...)
	c.run(20 * term)
	c.reconnect()
	if c.run(6 * term); paused.Loss() != tenure.LoseStrays {
		t.Errorf("the loss is %v, want only the strays", paused.Loss())
	}
}

func TestQuestionsFromOutsideViewAreRare(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	c.show(nil, all[1])
	c.run(10 * term)
	c.messages = 0
	if c.run(10 * term); c.messages > 200 {
		t.Errorf("%d messages in 10 terms", c.messages)
	}
}

// The member is paused while it is cut off, so nothing proves that its absence was noticed. That
// proof comes from a joiner, after the only member that could vouch has done so.
func TestVouchingCountsBeforeAbsenceIsProven(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	away, voucher, crashed := all[0], all[1], all[2]
	away.deafTo[voucher.ID], away.deafTo[crashed.ID], voucher.deafTo[away.ID] = true, true, true
	began := c.replace(away, voucher, crashed)
	c.crash(crashed, voucher)
	joiner := c.join(voucher)
	c.wake(away, began)
	c.run(3 * term)
	c.show(nil, away)
	c.run(20 * term)

	c.reconnect()
	running := []*member{away, voucher, joiner}
	c.show(running, voucher)
	c.show(running[:2], away)
	c.run(term)
	c.heal(running...)
	if away.Doubts() || away.Loss() != tenure.NoLoss {
		t.Errorf("it doubts: %v; loss: %v", away.Doubts(), away.Loss())
	}
}

// The absent member has closed a group, and its journal arrives before its question does.
// The receiver of the journal must still vouch to it.
func TestIncompleteJournalDoesNotPreventVouching(t *testing.T) {
	for sender, keeps := range []bool{true, false} {
		c, all := newLendingCluster(t, 3)
		away, crashed, voucher := all[0], all[1], all[2]
		began := c.replace(away, crashed, voucher)
		c.crash(crashed, voucher)
		voucher.GotIncomplete(all[sender].ID, c.now)
		if got := c.comesBack(away, began, voucher); got != keeps {
			t.Errorf("after an incomplete journal of %s, it keeps its values: %v", all[sender].Name, got)
		}
	}
}

// The member whose journal is lost was gone before the pause.
func TestLossBeforePauseSparesLaterValues(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].dead = true
	all[0].Miss(all[1].ID, c.now)
	c.run(4 * step)
	all[0].Version = 100
	all[0].SuspectedAt = c.now
	c.wake(all[0], c.now.Add(-2*term))
	all[0].Version = 200
	c.until("it drops what it holds", 7*term, func() bool { return all[0].Loss() == tenure.LoseAll })
	if got := all[0].Spared(); got != 100 {
		t.Errorf("it spares the values after the version %d, want 100", got)
	}
}

// The first member still has the leaver in its view, and names it to the joiner after its pause.
func TestAbsenceNeedsNoJournalOfMemberThatLeftBefore(t *testing.T) {
	for name, voucherIsSlow := range map[string]bool{"voucher first": false, "voucher last": true} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 3)
			outdated, leaver, voucher := all[0], all[1], all[2]
			c.replace(outdated, leaver, voucher)
			c.leave(leaver, voucher)
			joiner := c.join(voucher)
			joiner.Holds = true
			c.run(10 * term)
			began := c.replace(joiner, voucher)

			c.show(c.members, outdated)
			c.show(without(c.members, leaver), voucher, joiner)
			c.wake(joiner, began)
			outdated.stopped = !voucherIsSlow
			voucher.stopped = voucherIsSlow
			c.run(4 * step)
			outdated.stopped, voucher.stopped = false, false
			c.never("it doubts its entries", 10*term, joiner.Doubts)
			if joiner.IsBehind() {
				t.Error("it still hides its entries")
			}
		})
	}
}

// The old gossip brings both leavers into the successor's view, which has met only the second one.
func TestAbsenceGetsJournalOfLeaverThatGossipRevives(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	paused, first, second := all[0], all[1], all[2]
	paused.Holds = true
	paused.AnnounceStrays(first.ID, c.now)
	paused.AnnounceStrays(second.ID, c.now)
	began := c.replace(paused, first, second)
	c.leave(first, second)
	successor := c.join(second)
	c.leave(second, successor)

	first.OnRing, second.OnRing = true, true
	c.show(c.members, paused, successor)
	c.wake(paused, began)
	c.run(term)
	c.show([]*member{paused, successor}, paused, successor)
	c.never("it drops entries", 10*term, func() bool { return paused.Loss() != tenure.NoLoss })
	if paused.Doubts() || paused.IsBehind() {
		t.Error("it still hides its entries")
	}
}

// A firewall refuses the witness's connections to the joiner, which then reappears.
func TestAbsenceWaitsBrieflyForJoinerReportedGone(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	paused, witness := all[0], all[1]
	paused.Holds = true
	began := c.replace(paused, witness)
	joiner := c.join(witness)
	c.crash(joiner, witness)

	c.show(all, all...)
	c.wake(paused, began)
	c.until("it doubts its entries", 2*term, func() bool { return !paused.IsBehind() })
	c.run(term)
	joiner.dead = false
	c.show(c.members, c.members...)
	c.never("it drops entries", 10*term, func() bool { return paused.Loss() != tenure.NoLoss })
}

// The witness vouches for a later miss, which has begun after the newcomer has left.
func TestAbsenceDoubtOutlastsALaterMiss(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	paused, witness := all[0], all[1]
	paused.Holds = true
	began := c.replace(paused, witness)
	newcomer := c.join(witness)
	c.show(c.members, witness)
	c.wake(paused, began)
	c.until("it doubts its entries", 6*term, paused.Doubts)

	newcomer.OnRing = false
	c.show(c.members, witness, newcomer)
	c.run(term)
	newcomer.dead = true
	c.show(all, witness)
	c.run(10 * term)
	witness.Miss(paused.ID, c.now)
	if c.run(term); !paused.Doubts() && paused.Loss() == tenure.NoLoss {
		t.Error("it serves its entries without the newcomer's journal")
	}
}
