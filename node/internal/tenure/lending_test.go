package tenure_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

func TestTheKeysOfAMemberThatCrashedWaitForItsLeases(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	own, gained := c.hashOf(all[0]), c.hashOf(all[1], all[0])
	all[1].dead = true
	c.show(without(all, all[1]), all[0])
	c.never("its keys do not wait, or other keys do", lease, func() bool {
		return all[0].MayOrder(0, gained) || !all[0].MayOrder(0, own)
	})
	c.until("its keys are taken over", 3*step, orders(all[0], gained))
}

func TestTheLeasesOfAMemberCountFromItsFirstRefusal(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].Refusing = func() time.Duration { return lease }
	c.show(all, all[0])
	all[1].dead = true
	c.show(nil, all[0])
	c.until("its keys are taken over", 4*step, orders(all[0], c.hashOf(all[1])))
}

func TestARoundWaitsForTheLeasesOfAMemberThatCrashed(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].dead = true
	joiner := c.start()
	c.show(c.members, joiner, all[0])
	taken := c.hashOf(joiner, all[1])
	c.never("the joiner writes keys whose copies may be served", lease, orders(joiner, taken))
	c.until("it writes them", 4*step, orders(joiner, taken))
}

func TestAProcessWhoseAddressAnotherOneHasMayHaveGrantedLeases(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	next := c.start()
	next.Addr = all[1].Addr
	gained := c.hashOf(all[1], all[0])
	c.show([]*member{next}, all[0])
	c.never("its keys are written while copies may be served", lease-step, orders(all[0], gained))
	c.until("its keys are taken over", step, orders(all[0], gained))
}

func TestNobodyWaitsForTheLeasesOfAMemberThatLeftInOrder(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.leave(all[1], all[0], all[2])
	c.never("its keys wait", term, not(orders(all[0], c.hashOf(all[1], all[0]))))
}

func TestALeaverThatDiesBeforeItHasConfirmedMayHaveGrantedLeases(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].OnRing, all[1].dead = false, true
	c.show(all, all[0])
	c.show(nil, all[0])
	c.never("its keys do not wait", lease-step, orders(all[0], c.hashOf(all[1])))
}

func TestTheLeasesOfASilentMemberHaveEndedWhenItIsLeftOut(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.until("its keys are taken over", 2*term+3*step, orders(all[0], c.hashOf(all[1])))
}

func loads(m *member, hash uint64) func() bool { return func() bool { return m.MayLoad(0, hash) } }

func TestAJoinerLoadsOnceAllHaveConfirmed(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	end, joiner := all[0].Write(), c.start()
	c.show(c.members, c.members...)
	c.never("it loads beside the old owner", term/2, loads(joiner, 0))
	end()
	c.until("it loads", term/2, loads(joiner, 0))
}

func TestHowLongALoadWaitsForTheLastOwner(t *testing.T) {
	for name, test := range map[string]struct {
		fault       func(owner, asker *member)
		least, most time.Duration
	}{
		"it confirms":     {func(_, _ *member) {}, 2 * step, 3 * step},
		"it is dead":      {func(m, _ *member) { m.dead = true }, 2 * step, 3 * step},
		"it is deaf":      {func(m, to *member) { m.deafTo[to.ID] = true }, 2 * step, 3 * step},
		"it is silent":    {func(m, _ *member) { m.stopped = true }, term, term + 2*step},
		"a write goes on": {func(m, _ *member) { m.Write() }, 3 * term / 4, term + 4*step},
	} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 2)
			test.fault(all[1], all[0])
			all[1].OnRing = false
			if c.show(all, all...); !all[0].MayLoad(0, c.hashOf(all[0])) {
				t.Error("its own keys wait")
			}
			took := c.until("it loads", test.most, loads(all[0], c.hashOf(all[1])))
			if took < test.least {
				t.Errorf("it loads after %v, want %v", took, test.least)
			}
		})
	}
}

func TestNoLoadWaitsForAMemberThatGossipTakesForDead(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.never("a load waits", 3*term, not(loads(all[0], c.hashOf(all[1]))))
}

func TestNoLoadWaitsIfAllAreToldOfAllWrites(t *testing.T) {
	c, _ := newCluster(t, 2)
	joiner := c.start()
	if c.show(c.members, c.members...); !joiner.MayLoad(0, 0) {
		t.Error("a load waits")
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

func TestOneLogMayBeMissingButNotTwo(t *testing.T) {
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

func TestNoLogMayBeMissingIfNobodyVouches(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	joiner := c.join(all[1])
	if c.crash(all[1], joiner); c.comesBack(all[0], began, joiner) {
		t.Error("it keeps its values")
	}
}

func TestValuesAreHiddenUntilOneOfTwoSilentMembersAnswers(t *testing.T) {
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

func TestTheLogsOfMembersThatLeftInOrderAreNotMissing(t *testing.T) {
	c, all := newLendingCluster(t, 5)
	began := c.replace(all[0], all[1:]...)
	c.leave(all[1], all[2:]...)
	c.leave(all[2], all[3:]...)
	if c.crash(all[3], all[4]); !c.comesBack(all[0], began, all[4]) {
		t.Error("two leaves and a crash cost its values")
	}
}

func TestARollingRestartDuringAPauseCostsNothing(t *testing.T) {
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

func TestTheLogOfAMemberThatJoinedAndDiedDuringThePauseIsMissing(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	c.crash(c.join(all[1:]...), all[1:]...)
	if c.crash(all[1], all[2]); c.comesBack(all[0], began, all[2]) {
		t.Error("two logs are missing, and it keeps its values")
	}
}

func TestAMemberThatHasLentDuringAnAbsenceIsNoWitness(t *testing.T) {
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

// Each member that holds values tells a joiner when its strays are gone.
func TestMessagesGrowNoFasterThanTheMembersThatLend(t *testing.T) {
	for _, size := range []int{10, 100} {
		c, all := newLendingCluster(t, size)
		count := func(change func()) int {
			c.messages = 0
			change()
			c.run(5 * term)
			for _, m := range c.members {
				m.LookForStrays()()
			}
			c.run(5 * term)
			return c.messages
		}
		for _, m := range all {
			m.Holds = true
		}
		join := count(func() { c.join(all...) })
		joiner := c.members[size]
		if got := joiner.Audience(c.now).Strays; len(got) > 0 {
			t.Errorf("%d members: the joiner still tells %v", size, got)
		}
		crash := count(func() { c.crash(joiner, all...) })
		t.Logf("%4d members: %d messages for a join, %d for a crash", size, join, crash)
		if join > 4*size || crash > size {
			t.Errorf("%d members: want at most %d and %d", size, 4*size, size)
		}
	}
}

// The joiner takes keys that the absent member has owned, and comes before it on the ring.
func TestAJoinerThatAloneHasLoggedAKeyOfAnAbsentMemberIsNotExcused(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	joiner := c.join(all[1:]...)
	if c.crash(joiner, all[1:]...); c.comesBack(all[0], began, all[1:]...) {
		t.Error("it keeps a value that the joiner may have replaced")
	}
}

// The member is paused before it has handed its entries to the joiner.
func TestStraysDoNotSurviveTheOnlyLogOfTheirKeys(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[0].Holds = true
	joiner := c.join(all...)
	began := c.replace(all[0], all[1], all[2], joiner)
	if c.crash(joiner, all[1:]...); c.comesBack(all[0], began, all[1:]...) {
		t.Error("it keeps a stray that the joiner may have replaced, and owns the key again")
	}
}

func TestNobodyVouchesForATimeWithoutSecondLogs(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	began := c.replace(all[0], all[1:]...)
	c.run(61 * time.Minute)
	if c.crash(all[1], all[2]); c.comesBack(all[0], began, all[2]) {
		t.Error("it keeps a value whose last write only a dead member has logged")
	}
}

func TestLogsThatWereLostLongAgoAreStillMissing(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[0], all[1])
	first := c.join(all[1])
	second := c.join(all[1], first)
	second.dead = true
	c.crash(first, all[1])
	if c.run(11 * time.Minute); c.comesBack(all[0], began, all[1]) {
		t.Error("two logs are missing, and it keeps its values")
	}
}

// Gossip never takes the paused member for dead, but a joiner goes on without it.
func TestAJoinerThatLeftOutAMemberInItsViewIsNotExcused(t *testing.T) {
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
