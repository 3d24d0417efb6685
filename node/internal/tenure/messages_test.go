package tenure_test

import (
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// becomeUnreached takes two members off the ring, and so out of each other's views.
func (c *cluster) becomeUnreached(a, b *member) {
	a.OnRing, b.OnRing = false, false
	for _, pair := range [][2]*member{{a, b}, {b, a}} {
		view := tenure.View{Self: pair[0].Member, Off: []tenure.ID{pair[1].ID}, Unreached: true, Lends: true}
		pair[0].SetView(view, c.now)
	}
}

// unreachedPair returns two members that were cut off from each other, and are both unreached now.
func unreachedPair(t *testing.T) (*cluster, []*member) {
	c, all := newLendingCluster(t, 2)
	c.split(all[:1], all[1:])
	c.reconnect()
	c.becomeUnreached(all[0], all[1])
	return c, all
}

// Each misses the other's writes all the time, so each message reports a new miss.
func TestQuestionsBetweenTwoUnreachedMembersBackOff(t *testing.T) {
	c, _ := unreachedPair(t)
	c.run(20 * time.Second)
	c.messages = 0
	c.run(20 * time.Second)
	if c.messages > 60 {
		t.Errorf("%d messages in 20 s", c.messages)
	}
}

// A member on the ring says in each answer that it has replaced an unreached one. If that began a
// new round each time, the rounds of several unreached members would prompt each other.
func TestRepeatedReplacementIsNoNewAbsence(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	owner, unreached := all[0], all[1]
	unreached.OnRing = false
	owner.SetView(tenure.View{Self: owner.Member, Off: []tenure.ID{unreached.ID}, Lends: true}, c.now)
	view := tenure.View{Self: unreached.Member, Others: []tenure.Member{owner.Member}, Unreached: true, Lends: true}
	unreached.SetView(view, c.now)
	c.run(10 * term)
	unreached.AddGroup(c.now)
	c.never("it hides its entries again", 5*term, unreached.IsBehind)
}

func TestJournalsThatArriveOutOfOrderAreAcknowledged(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	sender, receiver := all[0], all[1]
	sender.SetView(tenure.View{Self: sender.Member, Others: []tenure.Member{receiver.Member}, Unreached: true, Lends: true}, c.now)
	var delayed []tenure.Question
	for range 2 {
		c.now = c.now.Add(term / 2)
		sender.Miss(receiver.ID, c.now)
		q := sender.Step(c.now)[0]
		sender.Failed(q, context.DeadlineExceeded, c.now)
		delayed = append(delayed, q)
	}
	receiver.Answer(delayed[1], c.now)
	receiver.Answer(delayed[0], c.now)
	c.show(all, sender)
	c.run(10 * term)
	c.messages = 0
	if c.run(time.Minute); c.messages > 0 {
		t.Errorf("the sender keeps announcing its journal: %d messages in a minute", c.messages)
	}
}

func TestJournalIsNotPassedOnBetweenTwoUnreachedMembers(t *testing.T) {
	c, _ := unreachedPair(t)
	c.never("a journal is passed on", 10*term, func() bool {
		for _, e := range c.under {
			if !e.answer.PassedOn().IsZero() {
				return true
			}
		}
		return false
	})
}

func TestQuestionsToOneMemberAreBoundedWhateverPromptsThem(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	questions := 0
	for range 10_000 {
		c.now = c.now.Add(time.Millisecond)
		all[0].AddGroup(c.now)
		for _, q := range all[0].Step(c.now) {
			questions++
			all[0].Answered(q, all[1].Answer(q, c.now), c.now)
		}
	}
	if questions > 64+10*10 {
		t.Errorf("%d questions in 10 s, want 64 and then 10 a second", questions)
	}
}

// Each member that holds values tells a joiner when its strays are gone.
func TestMessagesGrowNoFasterThanTheMembersThatLend(t *testing.T) {
	for _, size := range []int{10, testenv.Size(20, 100)} {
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
