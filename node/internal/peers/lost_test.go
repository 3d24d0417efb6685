package peers_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// lost returns the names of the lost members, the latest first.
func (c *cluster) lost() (names []string) {
	for _, m := range c.Lost() {
		names = append(names, m.Name)
	}
	return names
}

func TestVanishedMemberIsLostForHourOrUntilBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c", "d")
		c.see("a", "c", "d")
		time.Sleep(time.Minute)
		c.see("a", "d")
		if lost := c.lost(); !slices.Equal(lost, []string{"c", "b"}) {
			t.Errorf("lost: %q, want c and then b", lost)
		}
		c.see("a", "b", "d")
		if lost := c.lost(); !slices.Equal(lost, []string{"c"}) {
			t.Errorf("lost once b is back: %q, want c", lost)
		}
		time.Sleep(peers.LostFor)
		if lost := c.lost(); len(lost) > 0 {
			t.Errorf("lost an hour later: %q, want none", lost)
		}
	})
}

func TestAMemberThatLeavesIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.seeLeft([]string{"b"}, "a", "c")
		if lost := c.lost(); len(lost) > 0 {
			t.Errorf("lost: %q, want none", lost)
		}
	})
}

func TestAMemberIsLostForAReasonInPlainWords(t *testing.T) {
	for want, dial := range map[string]func(context.Context) (net.Conn, error){
		"connection refused":  nil,
		"no response for 2 s": func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
		"no [2Jsuch host":     func(context.Context) (net.Conn, error) { return nil, errors.New("no\x1b[2Jsuch host") },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a", "b", "c")
			if dial != nil {
				c.dial = dial
			}
			c.see("a", "c")
			at, now := c.Lost()[0], time.Now()
			if !at.Since.Equal(now) || at.Addr != "127.0.0.1:2" || at.Reason != "no response for 1 s" && at.Reason != want {
				t.Errorf("at once, it is %+v; want the time, the address, and that it was silent, or already %q", at, want)
			}
			time.Sleep(time.Second)
			if reason := c.Lost()[0].Reason; reason != want {
				t.Errorf("lost for the reason %q, want %q", reason, want)
			}
		})
	}
}

func TestTheListOfLostMembersIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1024
		names := []string{"a"}
		for i := range limit + 100 {
			names = append(names, fmt.Sprintf("member%d", i))
		}
		c := newCluster(t, names...)
		c.see("a")
		if lost := len(c.Lost()); lost != limit {
			t.Errorf("%d of %d lost members are listed, want %d", lost, len(names)-1, limit)
		}
	})
}
