package tenure_test

import (
	"testing"
	"time"
)

// is fails unless a member is in a phase now.
func (c *cluster) is(m *member, phase string) {
	c.t.Helper()
	if m.Phase() != phase {
		c.t.Fatalf("%s is %s, want %s", m.Name, m.Phase(), phase)
	}
}

// becomes fails unless the next phase of a member is this one.
func (c *cluster) becomes(m *member, phase string) {
	c.t.Helper()
	last := m.Phase()
	c.until("it is "+phase, 3*term, func() bool { return m.Phase() != last })
	c.is(m, phase)
}

func TestAJoinerIsBehindOnlyIfItHoldsValues(t *testing.T) {
	for holds, phase := range map[bool]string{false: "joining", true: "joining behind"} {
		c, _ := newCluster(t, 2)
		joiner := c.start()
		joiner.Holds = holds
		c.is(joiner, "current")
		c.show(c.members, c.members...)
		c.is(joiner, phase)
		c.becomes(joiner, "current")
	}
}

func TestAJoinerThatIsPausedIsStillJoining(t *testing.T) {
	c, _ := newCluster(t, 2)
	joiner := c.start()
	c.show(c.members, c.members...)
	c.wake(joiner, c.now.Add(-term))
	c.is(joiner, "joining behind")
	c.becomes(joiner, "current")
}

func TestAPausedMemberIsBehindUntilAllHaveAnswered(t *testing.T) {
	c, all := newCluster(t, 3)
	c.wake(all[0], c.replace(all[0], all[1:]...))
	c.is(all[0], "behind")
	c.show(all, all...)
	c.becomes(all[0], "current")
}

func TestADoubtOutlastsAnotherPause(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.stopped = true })
	c.run(time.Minute)
	c.is(all[0], "doubting")
	c.wake(all[0], c.now.Add(-2*term))
	c.is(all[0], "behind")
	c.becomes(all[0], "doubting")
	all[1].stopped = false
	c.becomes(all[0], "current")
}
