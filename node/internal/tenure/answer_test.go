package tenure_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// Each member that holds values tells a joiner when its strays are gone.
func TestMessagesGrowNoFasterThanTheMembersThatLend(t *testing.T) {
	for _, size := range []int{10, testenv.Size(100, 20)} {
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
