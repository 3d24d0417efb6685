package peers_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

func (c *cluster) failed() (names []string) {
	for _, p := range c.View().RecentlyFailed() {
		names = append(names, p.Name)
	}
	return names
}

func TestAMemberThatVanishesHasFailedForSomeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.see("a", "c")
		time.Sleep(peers.FailedFor - time.Second)
		if failed := c.failed(); !slices.Equal(failed, []string{"b"}) {
			t.Errorf("failed: %q", failed)
		}
		time.Sleep(2 * time.Second)
		if failed := c.failed(); len(failed) > 0 {
			t.Errorf("long after, failed: %q", failed)
		}
	})
}

// The new process is off the ring.
func TestWritesReachNewProcessAndFailedPredecessor(t *testing.T) {
	for _, addr := range []string{"127.0.0.1:2", "127.0.0.1:9"} { // the old address, and a new one
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a", "b")
			c.see("a")
			b := &c.members[1]
			b.HTTPAddr, b.Reach, b.Draining = addr, membership.Unreached, true
			for _, process := range []uint64{7, 7, 8} {
				b.Process = process
				c.see("a", "b")
			}
			var told []uint64
			for _, p := range c.View().RecentlyFailed() {
				told = append(told, p.Gossiped)
			}
			if !slices.Equal(told, []uint64{0, 7, 8}) {
				t.Errorf("at %s, the processes %v get writes", addr, told)
			}
		})
	}
}

// A busy node may see that a member is gone before it has seen that the member was leaving.
func TestAMemberThatLeavesHasNotFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		b := c.View().Find("b")
		c.seeLeft([]string{"b"}, "a", "c")
		if failed := c.failed(); len(failed) > 0 || !c.HasLeft(t.Context(), b) {
			t.Errorf("failed: %q; it has left: %v", failed, c.HasLeft(t.Context(), b))
		}
	})
}
