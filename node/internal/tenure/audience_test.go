package tenure_test

import (
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// newWarmCluster returns members that hold values, and tell their former rings.
func newWarmCluster(t *testing.T, size int) (*cluster, []*member) {
	c, all := newLendingCluster(t, size)
	c.hasRings = true
	for _, m := range all {
		m.Holds = true
	}
	c.show(all, all...)
	return c, all
}

func (c *cluster) wantTold(owner *member, hash uint64, want ...*member) {
	c.t.Helper()
	var names []string
	for _, m := range want {
		names = append(names, m.Name)
	}
	a := owner.Audience(c.now)
	for _, got := range [][]string{a.Told(hash, 1), a.FormerHolders(hash, 1)} {
		if !slices.Equal(slices.Sorted(slices.Values(got)), names) {
			c.t.Errorf("%s knows of %v, want %v", owner.Name, got, names)
		}
	}
}

func TestStraysJoinerKnowsOwnerBeforeOtherJoiners(t *testing.T) {
	c, all := newWarmCluster(t, 3)
	first := c.join(all...)
	first.Holds = true
	second := c.join(append(all, first)...)
	c.wantTold(second, c.hashOf(second, first, all[1]), all[1], first)
	c.wantTold(second, c.hashOf(second, all[2], first), all[2])
}

func TestStraysAnnouncementRestoresWritesOfAllKeys(t *testing.T) {
	c, all := newWarmCluster(t, 3)
	joiner := c.join(all...)
	all[0].AnnounceStrays(joiner.ID, c.now)
	c.run(4 * step)
	c.wantTold(joiner, c.hashOf(joiner, all[1]), all[0], all[1])
}

func TestStraysFormerRingLosesTheMembersThatLeave(t *testing.T) {
	c, all := newWarmCluster(t, 3)
	joiner := c.join(all...)
	hash := c.hashOf(joiner, all[1], all[0])
	c.show(without(c.members, all[1]), all[0]) // the joiner does not know yet
	c.run(4 * step)
	c.wantTold(joiner, hash, all[0], all[1])
}

// It gets them until the joiner has passed its probation.
func TestStraysReplicaGetsWritesDuringProbation(t *testing.T) {
	c, all := newWarmCluster(t, 2)
	all[0].Replicates = true
	joiner := c.join(all...)
	hash := c.hashOf(joiner, all[0])
	c.run(tenure.ProbationTime - time.Second)
	all[0].LookForStrays()()
	keptBackups := all[0].LookForStrays()
	c.run(2 * time.Second)
	keptBackups()
	c.run(term)
	if told := joiner.Audience(c.now).Told(hash, 2); !slices.Contains(told, all[0].Name) {
		t.Errorf("it tells %v in a group with replicas", told)
	}
	all[1].LookForStrays()()
	c.run(term)
	c.wantTold(joiner, hash)
	all[0].LookForStrays()()
	c.run(term)
	if told := joiner.Audience(c.now).Told(hash, 2); len(told) > 0 {
		t.Errorf("it still tells %v", told)
	}
}

func TestStraysUnresponsiveMemberStaysOnProbation(t *testing.T) {
	c, all := newWarmCluster(t, 2)
	all[0].Replicates = true
	joiner := c.join(all...)
	c.run(tenure.ProbationTime - time.Second)
	joiner.stopped = true
	c.never("it has passed", 10*time.Second, func() bool { return !all[0].IsOnProbation(joiner.ID) })
	joiner.stopped = false
	c.until("it has passed", term, func() bool { return !all[0].IsOnProbation(joiner.ID) })
}

// A joiner with a zone may make a member the replica of a key whose former owner had no zone.
func TestStraysFormerRingIsIgnoredWithPartialZones(t *testing.T) {
	c, all := newWarmCluster(t, 3)
	all[1].zone, all[2].zone = "a", "b"
	joiner := c.join(all...)
	c.wantTold(joiner, c.hashOf(joiner, all[0]), all...)
}
