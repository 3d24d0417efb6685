package tenure_test

import (
	"slices"
	"testing"
	"time"
)

// tells returns a function that reports whether a member sends all its writes to another one.
func (c *cluster) tells(owner, m *member) func() bool {
	return func() bool { return slices.Contains(owner.Audience(c.now).Strays, m.Name) }
}

func not(is func() bool) func() bool { return func() bool { return !is() } }

func TestStraysHoldersGetJoinersWritesUntilCleared(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[0].Holds = true
	all[1].Write()()
	joiner := c.join(all...)
	if got := joiner.Audience(c.now).Strays; !slices.Equal(got, []string{all[0].Name}) {
		t.Fatalf("the joiner tells %v", got)
	}
	c.never("it stops telling by itself", time.Minute, not(c.tells(joiner, all[0])))
	all[0].LookForStrays()()
	c.until("it stops telling", 3*step, not(c.tells(joiner, all[0])))
	c.run(term)
	c.messages = 0
	if c.run(time.Minute); c.messages > 0 {
		t.Errorf("%d messages afterwards", c.messages)
	}
}

func TestStraysMayResultFromRunningWrite(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	end, joiner := all[0].Write(), c.start()
	c.show(c.members, c.members...)
	end()
	if c.until("it has joined", term, orders(joiner, 0)); !c.tells(joiner, all[0])() {
		t.Error("the joiner does not tell the member that was writing")
	}
}

func TestStraysDoNotExistInBroadcastMode(t *testing.T) {
	c, all := newCluster(t, 2)
	all[0].Holds = true
	if got := c.join(all...).Audience(c.now).Strays; len(got) > 0 {
		t.Errorf("the joiner tells %v", got)
	}
}

// It must say in a round whether it has strays.
func TestStraysMemberGetsWritesUntilItReports(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	all[2].stopped = true
	c.wake(all[0], c.now.Add(-term))
	c.run(4 * step)
	if got := all[0].Audience(c.now).Strays; !slices.Equal(got, []string{all[2].Name}) {
		t.Errorf("it tells %v, want the member that has not answered", got)
	}
}

// The member goes on as the owner of keys that the other one has taken over.
func TestStraysFalselyDeadMemberNotifiesSuccessors(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.show(without(all, all[1]), all[0])
	c.until("it tells the member", 3*step, c.tells(all[1], all[0]))
	all[0].LookForStrays()()
	c.never("it stops telling, and is still taken for dead", 4*term, not(c.tells(all[1], all[0])))
	c.show(all, all[0])
	all[0].LookForStrays()()
	c.until("it stops telling", term, not(c.tells(all[1], all[0])))
}

func TestStraysAnnouncementFetchesLaterWrites(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.now
	all[1].deafTo[all[0].ID] = true
	all[0].AnnounceStrays(all[1].ID, c.now)
	c.run(10 * term)
	clear(all[1].deafTo)
	c.until("it is told of writes", 6*term, c.tells(all[1], all[0]))
	c.run(2 * step)
	if from, ok := all[0].journals[all[1].ID]; !ok || from.After(began) {
		t.Errorf("it has a journal from %v on, and a stray since %v", from, began)
	}
}

func TestStraysJournalIncludesLaterMissedWrites(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.now
	all[1].deafTo[all[0].ID] = true
	all[0].AnnounceStrays(all[1].ID, c.now)
	c.run(10 * term)
	all[1].Miss(all[0].ID, c.now)
	clear(all[1].deafTo)
	c.run(6 * term)
	c.wantJournal(all[0], all[1], began)
}

func TestStraysSweepKeepsConcurrentAnnouncement(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[0].AnnounceStrays(all[1].ID, c.now)
	c.run(term)
	foundNone := all[0].LookForStrays()
	all[0].AnnounceStrays(all[1].ID, c.now)
	foundNone()
	c.never("it is not told of writes", term, not(c.tells(all[1], all[0])))
}

func TestStraysMessageThatWasOvertakenClearsNoStrays(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[0].AnnounceStrays(all[1].ID, c.now)
	c.run(term)
	all[0].LookForStrays()()
	c.step()
	late := c.under
	c.under = nil
	all[0].AnnounceStrays(all[1].ID, c.now)
	all[1].AddGroup(c.now) // so that an answer tells the news
	c.run(term)
	all[1].Answer(late[0].question, c.now)
	if !c.tells(all[1], all[0])() {
		t.Error("it is not told of writes")
	}
}

func TestStraysAnnouncedMidQuestionNeedAnother(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[0].AddGroup(c.now)
	c.step()
	all[0].AnnounceStrays(all[1].ID, c.now)
	c.until("it is told of writes", term/2, c.tells(all[1], all[0]))
}

// Only the keys of a member that may return need one.
func TestStraysSecondJournalIsOnlyForAbsentMembers(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	own, gained := c.hashOf(all[1]), c.hashOf(all[0], all[1])
	needs := func(hash uint64) bool { return all[1].Audience(c.now).NeedsSecondJournal(hash) }
	began := c.replace(all[0], all[1:]...)
	if !needs(gained) || needs(own) {
		t.Errorf("gained keys need one: %v; its own keys: %v", needs(gained), needs(own))
	}
	c.wake(all[0], began)
	if c.show(all, all...); needs(gained) {
		t.Error("the member is back, and its keys need one")
	}
	c.run(term)
	if c.crash(all[0], all[1:]...); needs(gained) {
		t.Error("the member is dead, and its keys need one")
	}
}

func TestStraysJoinerHearsWhoseKeysNeedASecondJournal(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	c.replace(all[0], all[1])
	joiner := c.join(all[1])
	if !joiner.Audience(c.now).NeedsSecondJournal(c.hashOf(all[0], joiner)) {
		t.Error("the keys of the absent member need none")
	}
}

func TestStraysAudienceIsRebuiltOnlyOnChange(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.replace(all[0], all[1:]...)
	before := all[1].Audience(c.now)
	if c.run(term); all[1].Audience(c.now) != before {
		t.Error("each tick builds a ring")
	}
}
