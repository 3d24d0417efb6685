package tenure_test

import (
	"testing"
	"time"
)

func TestOwnershipWaitsForCrashedMembersLeases(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	own, gained := c.hashOf(all[0]), c.hashOf(all[1], all[0])
	all[1].dead = true
	c.show(without(all, all[1]), all[0])
	c.never("its keys do not wait, or other keys do", lease, func() bool {
		return all[0].MayOrder(0, gained) || !all[0].MayOrder(0, own)
	})
	c.until("its keys are taken over", 3*step, orders(all[0], gained))
}

func TestOwnershipLeasesOfAMemberCountFromItsFirstRefusal(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].Refusing = func() time.Duration { return lease }
	c.show(all, all[0])
	all[1].dead = true
	c.show(nil, all[0])
	c.until("its keys are taken over", 4*step, orders(all[0], c.hashOf(all[1])))
}

func TestOwnershipRoundWaitsForCrashedMembersLeases(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].dead = true
	joiner := c.start()
	c.show(c.members, joiner, all[0])
	taken := c.hashOf(joiner, all[1])
	c.never("the joiner writes keys whose copies may be served", lease, orders(joiner, taken))
	c.until("it writes them", 4*step, orders(joiner, taken))
}

func TestOwnershipWaitsForLeasesDespiteAddressReuse(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	next := c.start()
	next.Addr = all[1].Addr
	gained := c.hashOf(all[1], all[0])
	c.show([]*member{next}, all[0])
	c.never("its keys are written while copies may be served", lease-step, orders(all[0], gained))
	c.until("its keys are taken over", step, orders(all[0], gained))
}

func TestOwnershipSkipsLeasesOfGracefulLeaver(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	c.leave(all[1], all[0], all[2])
	c.never("its keys wait", term, not(orders(all[0], c.hashOf(all[1], all[0]))))
}

// The leaver dies before it has confirmed.
func TestOwnershipWaitsForLeasesOfCrashedLeaver(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].OnRing, all[1].dead = false, true
	c.show(all, all[0])
	c.show(nil, all[0])
	c.never("its keys do not wait", lease-step, orders(all[0], c.hashOf(all[1])))
}

// The member is unresponsive.
func TestOwnershipLeasesEndBeforeMemberIsLeftOut(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	all[1].stopped = true
	c.show(nil, all[0])
	c.until("its keys are taken over", 2*term+3*step, orders(all[0], c.hashOf(all[1])))
}
