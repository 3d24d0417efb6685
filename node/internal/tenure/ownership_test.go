package tenure_test

import (
	"flag"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

func TestOwnershipJoinerWaitsUntilAllHaveItOnTheirRings(t *testing.T) {
	c, all := newCluster(t, 3)
	joiner := c.start()
	c.show(c.members, joiner, all[0], all[1])
	c.never("the joiner orders writes, and a member does not know it", 4*term, orders(joiner, 0))
	c.show(c.members, all[2])
	c.until("the joiner orders writes", term/2, orders(joiner, 0))
}

func TestOwnershipJoinerWaitsForEarlierWritesOnly(t *testing.T) {
	c, all := newCluster(t, 2)
	end, joiner := all[0].Write(), c.start()
	c.show(c.members, c.members...)
	c.never("the joiner orders writes beside the old owner", term, orders(joiner, 0))
	all[0].Write()
	end()
	c.until("the joiner orders writes", term/2, orders(joiner, 0))
}

// The joiners have different seeds, and gossip has not told them of each other yet.
func TestOwnershipAnswersNameFurtherMembers(t *testing.T) {
	c, all := newCluster(t, 2)
	first, second := c.start(), c.start()
	c.show(append(all, first), first)
	c.show(append(all, second), second)
	c.show(c.members, all...)
	c.never("two joiners order writes, and neither knows the other", term, func() bool { return first.MayOrder(0, 0) && second.MayOrder(0, 0) })
	c.show(c.members, first, second)
	c.until("both order writes", term/2, func() bool { return first.MayOrder(0, 0) && second.MayOrder(0, 0) })
}

func TestOwnershipOnlyTheKeysOfADepartedMemberWaitForIt(t *testing.T) {
	c, all := newCluster(t, 3)
	own, gained := c.hashOf(all[0]), c.hashOf(all[1], all[0])
	c.show(without(all, all[1]), all[0]) // a false suspicion
	c.never("two members order the writes of a key, or the member's own keys wait", 4*term, func() bool {
		return all[0].MayOrder(0, gained) || !all[0].MayOrder(0, own)
	})
	all[1].OnRing = false
	c.show(all, all[1], all[0])
	c.until("the keys of a member that leaves are taken over", term/2, orders(all[0], gained))
}

func TestOwnershipWaitDuration(t *testing.T) {
	for name, test := range map[string]struct {
		fault       func(*member)
		least, most time.Duration
	}{
		"dead":      {func(m *member) { m.dead = true }, 0, 3 * step},
		"silent":    {func(m *member) { m.stopped = true }, 2 * term, 2*term + 3*step},
		"objecting": {func(*member) {}, 5 * term, 5*term + 4*step},
	} {
		t.Run(name, func(t *testing.T) {
			c, all := newCluster(t, 3)
			test.fault(all[1])
			c.show(without(all, all[1]), all[0])
			if took := c.until("its keys are taken over", test.most, orders(all[0], c.hashOf(all[1], all[0]))); took < test.least {
				t.Errorf("its keys were taken over after %v, want %v", took, test.least)
			}
		})
	}
}

func TestOwnershipTimeoutExcludesOwnPauses(t *testing.T) {
	c, all := newCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.run(3 * term / 2)
	began := c.now
	all[0].stopped = true
	c.run(time.Minute)
	c.wake(all[0], began)
	c.never("a member is left out that may have been paused as well", 2*term-step, orders(all[0], 0))
	c.until("it is left out", 3*step, orders(all[0], 0))
}

// The answer is from before the pause, in which the other member has taken over.
func TestOwnershipAnswerCountsOnlyInItsRound(t *testing.T) {
	c, all := newCluster(t, 2)
	all[0].AddGroup(c.now)
	c.run(2 * step)
	c.wake(all[0], c.replace(all[0], all[1]))
	c.never("both members order the writes of a key", 4*term, orders(all[0], 0))
}

func TestOwnershipFlappingMemberDelaysNoOtherKey(t *testing.T) {
	c, all := newCluster(t, 3)
	hash, round := c.hashOf(all[0]), all[0].AddGroup(c.now)
	for i := 0; !all[0].MayOrder(round, hash); i++ {
		if i > int(term/step) {
			t.Fatal("the round does not end")
		}
		c.show(all[:2+i%2], all[1])
		c.step()
	}
}

func TestOwnershipNewGroupDelaysNoOtherGroup(t *testing.T) {
	c, all := newCluster(t, 2)
	first := all[0].AddGroup(c.now)
	if !all[0].MayOrder(0, 0) || all[0].MayOrder(first, 0) {
		t.Error("only the new group must wait")
	}
	c.until("the first group is confirmed, though others follow", term/2, func() bool {
		all[0].AddGroup(c.now)
		return all[0].MayOrder(first, 0)
	})
}

// Gossip tells each member of each change at a time of its own, and sometimes tells wrong things.
// It is right again before anybody is left out.
func TestOwnershipTwoMembersNeverOrderTheSameKey(t *testing.T) {
	for seed := range uint64(testenv.Size(3, 30)) {
		random := rand.New(rand.NewPCG(seed, 0))
		c, _ := newCluster(t, 3)
		for range 3 {
			seed, joiner := c.members[random.IntN(len(c.members))], c.start()
			c.show(append(slices.Clone(seed.view), seed), joiner)
			for range term / step {
				view := slices.DeleteFunc(slices.Clone(c.members), func(*member) bool { return random.IntN(4) == 0 })
				c.show(append(without(view, seed), seed), c.members[random.IntN(len(c.members))])
				c.step()
				checkOwners(t, c)
			}
			c.show(c.members, c.members...)
			c.run(term)
		}
	}
}

func checkOwners(t *testing.T, c *cluster) {
	t.Helper()
	owners := make(map[uint64]*member)
	for _, m := range c.members {
		ring := ringOf(append(slices.Clone(m.view), m))
		for i := range 50 {
			hash := hashring.Hash("group", strconv.Itoa(i))
			if len(m.view) == 0 && m.Members() == 0 || ring.Owner(hash) != ring.Index(m.Name) || !m.MayOrder(0, hash) {
				continue
			}
			if other := owners[hash]; other != nil {
				t.Fatalf("%s and %s order key %d", other.Name, m.Name, i)
			}
			owners[hash] = m
		}
	}
}

func TestOwnershipMembersThatAreGoneAreForgotten(t *testing.T) {
	c, all := newCluster(t, 2)
	all[1].dead = true
	c.show(nil, all[0])
	c.run(11 * time.Minute)
	if n := all[0].Members(); n != 0 || c.messages != 1 {
		t.Errorf("%d members are remembered, and %d questions were sent; want 0 and 1", n, c.messages)
	}
}

func TestOwnershipSkipsProcessAfterAddressReuse(t *testing.T) {
	c, all := newCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.run(step)
	next := c.start()
	next.Addr = all[1].Addr
	if c.show([]*member{next}, all[0]); !all[0].MayOrder(0, c.hashOf(all[1], all[0])) {
		t.Error("the keys of the earlier process wait for it")
	}
}

func TestOwnershipUnreachedMemberAwaitsNoJournalFetch(t *testing.T) {
	c, all := newCluster(t, 2)
	c.replace(all[1], all[0])
	all[1].stopped, all[0].deafTo[all[1].ID] = false, true
	c.show(nil, all[1])
	all[0].OnRing = false
	all[0].SetView(tenure.View{Self: all[0].Member, Others: []tenure.Member{all[1].Member}, Unreached: true}, c.now)
	c.until("it sends its writes to the other member", term, func() bool { return !all[0].IsLeftOut(all[1].ID) })
}

func TestQuestionsBackOff(t *testing.T) {
	c, all := newCluster(t, 2)
	all[1].deafTo[all[0].ID] = true
	all[0].Miss(all[1].ID, c.now)
	c.run(time.Minute)
	c.messages = 0
	if c.run(time.Minute); c.messages < 10 || c.messages > 20 {
		t.Errorf("%d questions in a minute for a member that does not answer, want one in 5 s", c.messages)
	}
}

func TestQuestionsStayInBudgetAcrossRepeatedPauses(t *testing.T) {
	testenv.Long(t)
	testenv.SkipUnderRace(t, "it has one goroutine")
	c, all := newCluster(t, 100)
	pauseFor := func(d time.Duration) {
		for range d / term {
			all[0].Paused(c.now.Add(-term), c.now)
			c.run(term)
		}
	}
	pauseFor(20 * time.Second)
	c.messages = 0
	if pauseFor(10 * time.Second); c.messages > 2*50*10+2 {
		t.Errorf("%d messages in 10 s, want 50 questions a second and their answers", c.messages)
	}
}

func TestQuestionsMemberThatLagsAsksFewAtATime(t *testing.T) {
	c, m := newCluster(t, 40)
	m[0].Lags = true
	c.wake(m[0], c.now.Add(-term))
	c.until("it has all journals", 5*term, func() bool {
		if len(c.under) > 2 {
			t.Fatalf("%d questions are open", len(c.under))
		}
		return !m[0].IsBehind()
	})
}

var sizes = flag.String("sizes", testenv.Size("10,30", "10,100"), "numbers of members for TestMessagesGrowNoFasterThanTheMembers, with commas")

// TestMessagesGrowNoFasterThanTheMembers prints the questions and answers of all members together.
//
//	go test -run MessagesGrow -v ./node/internal/tenure -args -sizes 10,100,1000
func TestMessagesGrowNoFasterThanTheMembers(t *testing.T) {
	for text := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 2 {
			t.Fatalf("-sizes: %q is no number of members from 2", text)
		}
		c, all := newCluster(t, size)
		count := func(change func()) int {
			c.messages = 0
			change()
			c.run(5 * term)
			return c.messages
		}
		join := count(func() { c.start(); c.show(c.members, c.members...) })
		joiner := c.members[size]
		if !joiner.MayOrder(0, 0) {
			t.Errorf("%d members: the joiner is not confirmed", size)
		}
		crash := count(func() { joiner.dead = true; c.show(all, all...) })
		t.Logf("%4d members: %d messages for a join, %d for a crash", size, join, crash)
		// A member that the joiner is slow to ask has a question of its own.
		if join > 4*size || crash > size {
			t.Errorf("%d members: want at most %d and %d", size, 4*size, size)
		}
	}
}

func loads(m *member, hash uint64) func() bool { return func() bool { return m.MayLoad(0, hash) } }

func TestOwnershipJoinerLoadsOnceAllHaveConfirmed(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	end, joiner := all[0].Write(), c.start()
	c.show(c.members, c.members...)
	c.never("it loads beside the old owner", term/2, loads(joiner, 0))
	end()
	c.until("it loads", term/2, loads(joiner, 0))
}

func TestOwnershipLoadWaitDuration(t *testing.T) {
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

func TestOwnershipLoadSkipsMemberDeclaredDead(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.never("a load waits", 3*term, not(loads(all[0], c.hashOf(all[1]))))
}

func TestOwnershipLoadDoesNotWaitInBroadcastMode(t *testing.T) {
	c, _ := newCluster(t, 2)
	joiner := c.start()
	if c.show(c.members, c.members...); !joiner.MayLoad(0, 0) {
		t.Error("a load waits")
	}
}

// The new process refuses questions for the old one, which therefore only seems silent.
func TestOwnershipSkipsCrashedProcessAtReusedAddress(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].dead = true
	all[0].Miss(all[1].ID, c.now)
	c.run(term)
	all[1].dead, all[1].stopped = false, true
	c.show(nil, all[0])

	next := c.start()
	next.Addr = all[1].Addr
	c.show([]*member{all[0], next}, all[0], next)
	if !all[0].IsLeftOut(all[1].ID) {
		t.Error("it still waits for the old process")
	}
}
