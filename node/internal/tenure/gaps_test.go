package tenure_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// split cuts two sides off from each other, and waits until each has left out the other.
func (c *cluster) split(one, other []*member) (began time.Time) {
	began = c.now
	for _, a := range one {
		for _, b := range other {
			a.deafTo[b.ID], b.deafTo[a.ID] = true, true
		}
	}
	c.run(term)
	c.show(one, one...)
	c.show(other, other...)
	c.run(3 * term)
	return began
}

// reconnect lets all members reach each other. Gossip has yet to tell them.
func (c *cluster) reconnect() {
	for _, m := range c.members {
		clear(m.deafTo)
	}
}

// heal has some members meet, and gives them time to fetch all journals.
func (c *cluster) heal(members ...*member) {
	c.reconnect()
	c.show(members, members...)
	c.run(6 * term)
}

// showOffRing gives the members of a ring a view in which another member is unreached.
func (c *cluster) showOffRing(unreached *member, ring ...*member) {
	unreached.OnRing = false
	for _, m := range ring {
		view := tenure.View{Self: m.Member, Off: []tenure.ID{unreached.ID}, Lends: true}
		for _, other := range without(ring, m) {
			view.Others = append(view.Others, other.Member)
		}
		m.SetView(view, c.now)
	}
}

// wantJournal fails unless a member has got the journal of another one from a time on.
func (c *cluster) wantJournal(m, of *member, from time.Time) {
	c.t.Helper()
	got, ok := m.journals[of.ID]
	if !ok {
		c.t.Errorf("%s has not got the journal of %s", m.Name, of.Name)
	} else if got.After(from) {
		c.t.Errorf("the journal of %s that %s has got begins %v too late", of.Name, m.Name, got.Sub(from))
	}
}

// replaceByJoiner has a member join another one, which crashes once it has handed off its entries.
func (c *cluster) replaceByJoiner(m *member) *member {
	c.t.Helper()
	c.run(time.Minute)
	joiner := c.join(m)
	c.crash(m, joiner)
	return joiner
}

func TestGapOutlivesTheMembersThatHaveHeldAnEntry(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.split(all[:1], all[1:])
	all[0].Wrote = true
	last := c.replaceByJoiner(c.replaceByJoiner(all[1]))
	c.heal(all[0], last)
	c.wantJournal(last, all[0], began)
	if last.journals[all[0].ID].Before(began.Add(-5 * term)) {
		t.Error("it has fetched writes that its entries have not missed")
	}
}

func TestGapMutuallyUnknownMembersExchangeJournals(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	c.split(all[:1], all[1:])
	writer := c.replaceByJoiner(all[0])
	wroteAt := c.now
	writer.Wrote = true
	holder := c.replaceByJoiner(all[1])
	c.heal(writer, holder)
	c.wantJournal(holder, writer, wroteAt)
}

// The firewall refuses connections, so the writer takes the other member for gone, and forgets it.
// That member must also get the writes from before it noticed the partition.
func TestGapForgottenMemberGetsEarlyPartitionWrites(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	writer, other := all[0], all[1]
	c.run(time.Minute)
	began := c.now
	writer.Wrote = true
	c.crash(other, writer)
	c.run(2 * term)
	c.show(all[1:], other)
	c.run(11 * time.Minute)
	other.dead = false
	c.heal(all...)
	c.wantJournal(other, writer, began)
}

// The member's clock stands still, so it dates the partition too late.
func TestGapInheritedGapBeginsWhenItsWriterHasNotedIt(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.replace(all[1], all[0])
	all[0].Wrote = true
	c.run(time.Minute)
	all[1].stopped, c.under = false, nil
	c.split(all[:1], all[1:])
	joiner := c.join(all[1])
	c.heal(all[0], all[1], joiner)
	c.wantJournal(joiner, all[0], began)
}

// The receiver has a journal that the holder of the entries lacks.
func TestGapBlocksHandoffToMemberWithNewerJournal(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	holder, receiver, writer := all[0], all[1], all[2]
	c.split(all[:1], all[1:])
	receiver.deafTo[holder.ID], holder.deafTo[receiver.ID] = false, false
	c.show(all[:2], holder)
	c.show(all, receiver)
	c.never("entries may move", 10*term, func() bool {
		return holder.MayGiveTo(receiver.ID) || receiver.MayTakeFrom(holder.ID)
	})
	c.heal(holder, receiver, writer)
	if !holder.MayGiveTo(receiver.ID) || !receiver.MayTakeFrom(holder.ID) {
		t.Error("entries may not move, although all journals have come")
	}
	c.messages = 0
	if c.run(time.Minute); c.messages > 0 {
		t.Errorf("afterwards, there are %d messages", c.messages)
	}
}

func TestGapStopsHandoffToFirstReconnectedMember(t *testing.T) {
	for name, inView := range map[string]bool{"after gossip": true, "before gossip": false} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 3)
			holder, receiver, writer := all[0], all[1], all[2]
			c.split(all[:2], all[2:])
			writer.Wrote = true
			clear(receiver.journals)
			receiver.deafTo[writer.ID], writer.deafTo[receiver.ID] = false, false
			if inView {
				c.show(all, receiver)
				c.show(all[1:], writer)
			}
			c.until("it has the journal", 6*term, func() bool { return !receiver.journals[writer.ID].IsZero() })
			c.step() // its question reaches the holder
			c.never("entries may move", 10*term, func() bool {
				return holder.MayGiveTo(receiver.ID) || receiver.MayTakeFrom(holder.ID)
			})
			c.heal(all...)
			if !holder.MayGiveTo(receiver.ID) || !receiver.MayTakeFrom(holder.ID) {
				t.Error("entries may not move, although all journals have come")
			}
			c.messages = 0
			if c.run(time.Minute); c.messages > 0 {
				t.Errorf("afterwards, there are %d messages", c.messages)
			}
		})
	}
}

func TestGapIsInheritedByHolderThatAlsoHasIt(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	first, second, writer := all[0], all[1], all[2]
	began := c.split(all[:1], all[1:])
	c.run(time.Minute)
	c.split(all[1:2], all[2:])
	first.deafTo[second.ID], second.deafTo[first.ID] = false, false
	c.show(all[:2], first, second)
	c.until("entries may move", 6*term, func() bool { return first.MayGiveTo(second.ID) })
	c.crash(first, second)
	c.heal(second, writer)
	c.wantJournal(second, writer, began)
}

// The joiner has seeds on both sides, which have not met yet.
func TestGapJoinerRefetchesJournalForInheritedGaps(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began := c.split(all[:1], all[1:])
	c.run(time.Minute)
	joiner := c.start()
	c.show(c.members, joiner)
	c.show([]*member{joiner}, all...)
	c.until("it has joined", term, orders(joiner, 0))
	c.wantJournal(joiner, all[0], began)
	c.wantJournal(joiner, all[1], began)
}

func TestGapJoinerGetsNoEntriesWhileGapReplyIsLost(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder := all[0]
	c.split(all[:1], all[1:])
	joiner := c.start()
	joiner.deafTo[holder.ID] = true
	c.show([]*member{holder, joiner}, holder, joiner)
	isAnswerToJoiner := func(e *exchange) bool { return e.from == joiner && e.answered }
	c.never("entries may move", term, func() bool {
		c.under = slices.DeleteFunc(c.under, isAnswerToJoiner)
		return holder.MayGiveTo(joiner.ID)
	})
	clear(joiner.deafTo)
	c.until("entries may move", 6*term, func() bool { return holder.MayGiveTo(joiner.ID) })
}

func TestGapOrderlyJoinFetchesNoEarlierWrites(t *testing.T) {
	c, all := newLendingCluster(t, 5)
	for _, m := range all {
		m.Wrote = true
	}
	c.run(time.Hour / 10)
	c.leave(all[4], all[:4]...)
	began := c.now
	c.messages = 0
	joiner := c.join(all[:4]...)
	for _, m := range all[:4] {
		if !m.MayGiveTo(joiner.ID) || !joiner.MayGiveTo(m.ID) {
			t.Errorf("entries may not move between %s and the joiner", m.Name)
		}
		if joiner.journals[m.ID].Before(began) || !m.journals[joiner.ID].IsZero() {
			t.Errorf("%s and the joiner have exchanged writes from before the join", m.Name)
		}
	}
	if c.run(time.Minute); c.messages != 2*4 {
		t.Errorf("there are %d messages, want a question and an answer for each member", c.messages)
	}
}

func TestGapUnreachedMemberPushesStandaloneWrites(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	began, alone := c.now, c.start()
	alone.Holds, alone.Wrote = true, true
	c.run(time.Minute)
	alone.OnRing = false
	view := tenure.View{Self: alone.Member, Unreached: true, Lends: true}
	for _, m := range all { // the second one may have got entries from the first
		view.Others = append(view.Others, m.Member)
		alone.SetView(view, c.now)
		c.run(6 * term)
		c.wantJournal(m, alone, began)
	}
	alone.LookForStrays()() // it has handed its entries over
	c.run(6 * term)
	c.messages = 0
	if c.run(time.Minute); c.messages > 0 {
		t.Errorf("afterwards, there are %d messages", c.messages)
	}
}

func TestGapUnreachedMemberGetsJournalsBeforeHandoff(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	holder, receiver, writer := all[0], all[1], all[2]
	holder.Holds = true
	began := c.split(all[:1], all[1:])
	holder.OnRing = false
	others := []tenure.Member{receiver.Member, writer.Member}
	holder.SetView(tenure.View{Self: holder.Member, Others: others, Unreached: true, Lends: true}, c.now)
	c.never("entries may move", 5*term, func() bool { return holder.MayGiveTo(receiver.ID) })

	c.reconnect()
	c.run(6 * term)
	c.wantJournal(holder, receiver, began.Add(term))
	c.wantJournal(holder, writer, began.Add(term))
	if !holder.MayGiveTo(receiver.ID) {
		t.Error("entries may not move, although all journals have come")
	}
}

func TestGapsAreBounded(t *testing.T) {
	testenv.Long(t)
	c, all := newLendingCluster(t, 1)
	for i := range 2 * tenure.MaxAbsent {
		other := all[0].Member
		other.ID, other.Addr = tenure.ID(100+i), "the same for all"
		c.now = c.now.Add(time.Millisecond)
		all[0].SetView(tenure.View{Self: all[0].Member, Others: []tenure.Member{other}}, c.now)
	}
	c.show(nil, all[0])
	if all[0].Step(c.now); all[0].Gaps() != tenure.MaxAbsent {
		t.Errorf("it has %d gaps, want %d", all[0].Gaps(), tenure.MaxAbsent)
	}
	if all[0].Step(c.now.Add(25 * time.Hour)); all[0].Gaps() != 0 {
		t.Errorf("after a day, it has %d gaps", all[0].Gaps())
	}
}

func TestGapPartitionWithAJoinAndACrashIsNoPause(t *testing.T) {
	for _, joinerComesFirst := range []bool{true, false} {
		c, all := newLendingCluster(t, 3)
		c.split(all[:1], all[1:])
		c.crash(all[2], all[1])
		running := []*member{all[0], all[1], c.join(all[1])}
		c.reconnect()
		first := slices.Delete(slices.Clone(running), 1, 2)
		if !joinerComesFirst {
			first = running[:2]
		}
		c.show(running, running[1:]...)
		c.show(first, all[0])
		c.run(term)
		c.show(running, all[0])
		c.never("it hides or drops its values", 10*term, func() bool {
			return all[0].IsBehind() || all[0].Loss() != tenure.NoLoss
		})
	}
}

// The other side is quicker to take over, because it has noticed the partition earlier.
func TestGapPartitionBeforeTakeoverIsNoPause(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[0].deafTo[all[1].ID], all[1].deafTo[all[0].ID] = true, true
	c.show(nil, all[1])
	c.run(3 * term)
	c.show(nil, all[0])
	c.run(term)
	c.reconnect()
	c.show(all, all...)
	c.never("it takes itself for absent", 10*term, all[0].IsBehind)
}

// The holder's clock stood still, and the writer has not reached it since.
func TestGapJoinerInheritsGapKnownOnlyToWriter(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder, writer := all[0], all[1]
	began := c.replace(holder, writer)
	c.run(time.Minute)
	holder.stopped, holder.deafTo[writer.ID], c.under = false, true, nil
	joiner := c.start()
	c.show(c.members, c.members...)
	c.until("it has joined", term, orders(joiner, 0))
	c.wantJournal(joiner, writer, began)
}

// writeWhileClockStands stops the clock of a member for two minutes. Meanwhile, a process that has
// never heard of it writes.
func (c *cluster) writeWhileClockStands(m *member) (writer *member, wroteAt time.Time) {
	m.stopped, m.stood = true, 2*time.Minute
	c.run(time.Minute)
	writer, wroteAt = c.start(), c.now
	writer.Wrote = true
	c.run(time.Minute)
	m.stopped = false
	return writer, wroteAt
}

func TestGapIncludesFrozenClockTime(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	c.crash(all[1], all[0])
	writer, wroteAt := c.writeWhileClockStands(all[0])
	c.heal(all[0], writer)
	c.wantJournal(all[0], writer, wroteAt)
}

func TestGapInheritedIncludesFrozenClockTime(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	c.crash(all[1], all[0])
	writer, wroteAt := c.writeWhileClockStands(all[0])
	holder := c.join(all[0])
	c.crash(all[0], holder)
	c.heal(holder, writer)
	c.wantJournal(holder, writer, wroteAt)
}

// The holder has not heard of the other joiners yet, so the last one inherits a gap for them.
func TestGapJoinersThatComeTogetherStopNoHandoff(t *testing.T) {
	c, all := newLendingCluster(t, 1)
	holder := all[0]
	holder.Holds = true
	c.run(time.Minute)
	joiner, writer := c.start(), c.start()
	writer.deafTo[joiner.ID] = true
	c.show([]*member{holder, joiner}, holder)
	c.show(c.members, joiner)
	c.run(4 * step)
	c.show(c.members, holder, writer)
	c.until("the writer has joined", term, orders(writer, 0))
	writer.Wrote = true
	clear(writer.deafTo)
	c.never("the joiner takes no entries", 5*term, func() bool { return !joiner.MayTakeFrom(holder.ID) })
	c.wantJournal(joiner, writer, c.now.Add(-time.Minute))
}

// The joiner has yet to inherit from the late holder when the writer's journal comes.
func TestGapJoinerWaitsForAllHoldersAfterAJournal(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder, late := all[0], all[1]
	holder.Holds, late.Holds = true, true
	c.run(time.Minute)
	joiner, writer := c.start(), c.start()
	writer.Wrote = true
	writer.deafTo[joiner.ID] = true
	late.deafTo[joiner.ID] = true
	c.show([]*member{holder, late, joiner}, holder, late)
	c.show(c.members, joiner)
	c.run(4 * step)
	c.show(c.members, writer)
	clear(writer.deafTo)
	c.until("it stops taking entries", term, func() bool { return !joiner.MayTakeFrom(late.ID) })
	if !joiner.InheritsUntil(late.ID).After(c.now) {
		t.Error("its loads do not wait for the gaps of the late holder")
	}
}

// The writer has joined the other side without a fault of its own, and has never met the holder.
func TestGapForOrderlyStrangerStopsHandoff(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder, receiver := all[0], all[1]
	seed := c.start()
	writer := c.join(seed)
	writer.Wrote = true
	c.leave(seed, writer)
	c.run(time.Minute)
	c.show([]*member{holder, receiver, writer}, receiver)
	c.show([]*member{receiver, writer}, writer)
	c.until("it has the journal", 6*term, func() bool { return !receiver.journals[writer.ID].IsZero() })
	c.never("entries may move", 2*term, func() bool { return receiver.MayTakeFrom(holder.ID) })
}

// The holder asks twice for the writer's journal. One answer is lost, and the other is delayed. So
// its entries still lack the writes, and the writer must not tell the receiver otherwise.
func TestGapStopsHandoffWhileOrderlyJournalIsInTransit(t *testing.T) {
	c, all := newLendingCluster(t, 1)
	receiver := all[0]
	seed := c.start()
	writer := c.join(seed)
	writer.Wrote = true
	c.leave(seed, writer)
	c.run(time.Minute)

	holder := c.start()
	holder.Holds = true
	running := without(c.members, seed)
	c.show(running, holder)
	c.show([]*member{holder}, receiver, writer)
	isJournal := func(e *exchange) bool {
		return e.from == holder && e.question.To() == writer.ID && e.answered
	}
	nextJournal := func() *exchange {
		c.step()
		c.until("the writer has answered", term, func() bool {
			return slices.ContainsFunc(c.under, isJournal)
		})
		return c.under[slices.IndexFunc(c.under, isJournal)]
	}
	lost := nextJournal()
	lost.err = context.DeadlineExceeded
	delayed := nextJournal()
	c.under = slices.DeleteFunc(c.under, isJournal)
	mayMove := func() bool { return receiver.MayTakeFrom(holder.ID) }
	c.until("entries may move at first", term, mayMove)

	c.show(running, receiver, writer)
	c.until("the receiver has the journal", term, func() bool {
		return !receiver.journals[writer.ID].IsZero()
	})
	c.never("entries may move", term, mayMove)

	c.under = append(c.under, delayed)
	c.until("entries may move again", 6*term, mayMove)
}

// The joiner has none of the writes that the unreached member has missed.
func TestGapUnreachedMemberGivesJoinerNothingWithoutJournal(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	holder, writer := all[0], all[1]
	holder.Holds = true
	c.split(all[:1], all[1:])
	joiner := c.join(writer)
	holder.OnRing = false
	others := []tenure.Member{writer.Member, joiner.Member}
	holder.SetView(tenure.View{Self: holder.Member, Others: others, Unreached: true, Lends: true}, c.now)
	c.never("entries may move", 5*term, func() bool { return holder.MayGiveTo(joiner.ID) })

	c.reconnect()
	c.until("entries may move", 6*term, func() bool { return holder.MayGiveTo(joiner.ID) })
}

// The receiver is back from the partition, and has not joined since.
func TestGapUnreachedMemberHandsOffDespiteSilentPeer(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	holder, receiver, silent := all[0], all[1], all[2]
	holder.Holds = true
	c.split(all[:1], all[1:])
	holder.deafTo[receiver.ID], receiver.deafTo[holder.ID] = false, false
	holder.OnRing = false
	others := []tenure.Member{receiver.Member, silent.Member}
	holder.SetView(tenure.View{Self: holder.Member, Others: others, Unreached: true, Lends: true}, c.now)
	c.until("entries may move", 6*term, func() bool { return holder.MayGiveTo(receiver.ID) })
}

// An answer adds the absent member to the joiner's roster, as a process whose journal is lost.
func TestGapIsFilledByJoinerThatHasOnlyHeardOfTheAbsentMember(t *testing.T) {
	for name, comeBack := range map[string]func(c *cluster, absent *member){
		"still unreached": func(c *cluster, absent *member) {
			c.showUnreached(absent, without(c.members, absent)...)
		},
		"on the ring": func(c *cluster, absent *member) {
			absent.OnRing = true
			c.heal(c.members...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 2)
			absent, owner, joiner := all[0], all[1], c.start()
			c.showOffRing(absent, owner)
			c.run(term)
			c.showOffRing(absent, owner, joiner)
			c.until("it has joined", term, orders(joiner, 0))
			joiner.Wrote = true
			wroteAt := c.now

			joiner.stopped = true
			owner.Miss(joiner.ID, c.now)
			c.showUnreached(absent, owner)
			joiner.stopped = false
			c.run(10 * term)

			joiner.Miss(absent.ID, c.now) // the journal must not begin with this write
			comeBack(c, absent)
			c.wantJournal(absent, joiner, wroteAt)
		})
	}
}

// The writer waits for a process that only an answer has named, for as long as that one asks.
func TestGapIsFilledByMemberThatLeftOutAStrangerLongAfterItsWrite(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	writer, between := all[0], all[1]
	stranger := c.join(c.start()) // a joiner would ask for all writes
	c.show(c.members, between)
	c.run(10 * term)
	writer.AddGroup(c.now)
	c.run(term)
	writer.Wrote = true
	wroteAt := c.now

	c.show(c.members, stranger)
	for range 10 {
		stranger.AddGroup(c.now)
		c.run(term)
	}
	stranger.stopped = true
	c.run(10 * term)
	stranger.stopped = false
	c.heal(c.members...)
	c.wantJournal(stranger, writer, wroteAt)
}
