package tenure_test

import (
	"testing"
	"time"
)

// is fails unless a member is in a state now.
func (c *cluster) is(m *member, state string) {
	c.t.Helper()
	if m.StateName() != state {
		c.t.Fatalf("%s is %s, want %s", m.Name, m.StateName(), state)
	}
}

// becomes fails unless the next state of a member is this one.
func (c *cluster) becomes(m *member, state string) {
	c.t.Helper()
	last := m.StateName()
	c.until("it is "+state, 3*term, func() bool { return m.StateName() != last })
	c.is(m, state)
}

func TestMissedWritesJoinerIsBehindOnlyIfItHoldsValues(t *testing.T) {
	for holds, state := range map[bool]string{false: "joining", true: "joiningBehind"} {
		c, _ := newCluster(t, 2)
		joiner := c.start()
		joiner.Holds = holds
		c.is(joiner, "current")
		c.show(c.members, c.members...)
		c.is(joiner, state)
		c.becomes(joiner, "current")
	}
}

func TestMissedWritesJoinerThatIsPausedIsStillJoining(t *testing.T) {
	c, _ := newCluster(t, 2)
	joiner := c.start()
	c.show(c.members, c.members...)
	c.wake(joiner, c.now.Add(-term))
	c.is(joiner, "joiningBehind")
	c.becomes(joiner, "current")
}

func TestMissedWritesPausedMemberIsBehindUntilAllReply(t *testing.T) {
	c, all := newCluster(t, 3)
	c.wake(all[0], c.replace(all[0], all[1:]...))
	c.is(all[0], "behind")
	c.show(all, all...)
	c.becomes(all[0], "current")
}

func TestMissedWritesDoubtOutlastsAnotherPause(t *testing.T) {
	c, all := doubting(t, func(m *member) { m.stopped = true })
	c.run(time.Minute)
	c.is(all[0], "doubting")
	c.wake(all[0], c.now.Add(-2*term))
	c.is(all[0], "behind")
	c.becomes(all[0], "doubting")
	all[1].stopped = false
	c.becomes(all[0], "current")
}
