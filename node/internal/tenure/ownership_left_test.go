package tenure_test

import "testing"

func hasLeft() bool { return true }

// The member has left before it could confirm.
func TestOwnershipSkipsLeasesOfUnconfirmedLeaver(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	leaver, hash := all[2], c.hashOf(all[2], all[0])
	leaver.HasLeft = hasLeft
	c.show(all, all...)
	leaver.dead = true
	c.show(all[:2], all[:2]...)
	c.until("its keys are written", 2*step, orders(all[0], hash))
}

func TestOwnershipJoinerSkipsLeaverReportedByPeer(t *testing.T) {
	for _, joinerKnowsIt := range []bool{false, true} {
		c, all := newLendingCluster(t, 3)
		informed, late, leaver := all[0], all[1], all[2]
		joiner := c.start()
		c.show(c.members, late)
		if joinerKnowsIt {
			c.show(c.members, joiner)
		} else {
			c.show(without(c.members, leaver), joiner)
		}
		leaver.HasLeft, leaver.dead = hasLeft, true
		c.show(all, informed)
		c.show(without(c.members, leaver), informed)
		c.until("it orders writes", term/4, orders(joiner, c.hashOf(joiner)))
	}
}

func TestOwnershipLateMessageDoesNotReviveLeaver(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	leaver, hash := all[1], c.hashOf(all[1], all[0])
	leaver.HasLeft = hasLeft
	c.show(all, all...)
	c.show(nil, all[0])
	leaver.AddGroup(c.now)
	c.never("it is expected back", term, func() bool { return all[0].Audience(c.now).NeedsSecondJournal(hash) })
}

// No handoff waits for the journal of a member whose address is unknown.
func TestOwnershipHandoffSkipsJournalWithoutAddress(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	stranger, joiner := all[1], c.start()
	c.show(c.members, all...)
	c.show(without(c.members, stranger), joiner)
	c.run(3 * term)
	stranger.Miss(joiner.ID, c.now)
	c.run(term)
	stranger.dead = true
	c.show(without(c.members, stranger), all[0])
	c.until("it hands over", 10*term, func() bool { return !joiner.ExpectsJournal(c.now) })
}
