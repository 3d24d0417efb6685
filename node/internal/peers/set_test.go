package peers_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

const patience = time.Second

// cluster feeds a Set with snapshots of a cluster, in which the node's name is "a".
type cluster struct {
	peers.Set

	members []membership.Member
	version uint64

	// dial is how the Set connects to members. At first, all of them refuse connections.
	dial func(context.Context) (net.Conn, error)
}

func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	c := &cluster{dial: func(context.Context) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}}
	c.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Clock: new(hlc.Clock),
		Go: func(f func()) bool { go f(); return true },
		Connect: func(m peers.Member, _ peers.Process, _ bool) *transport.Client {
			return transport.NewClient(transport.ClientConfig{
				Addr: m.HTTPAddr, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx) },
			})
		},
		Patience: func() time.Duration { return patience },
		OnChange: func(*peers.View) {}, OnReach: func(bool) {}, OnUp: func() {}, Lags: func() bool { return false },
	})
	t.Cleanup(c.Close)
	for i, name := range names {
		c.members = append(c.members, membership.Member{Name: name, HTTPAddr: fmt.Sprintf("127.0.0.1:%d", i+1), Weight: 1, Boot: 1})
	}
	c.see(names...)
	return c
}

// see applies a snapshot in which only some of the members are there, and others have left.
func (c *cluster) see(names ...string) { c.seeLeft(nil, names...) }

func (c *cluster) seeLeft(left []string, names ...string) {
	c.version++
	pick := func(names []string) []membership.Member {
		return slices.DeleteFunc(slices.Clone(c.members), func(m membership.Member) bool { return !slices.Contains(names, m.Name) })
	}
	c.Apply(membership.Snapshot{Version: c.version, Members: pick(names), Left: pick(left)})
}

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

func TestTheViewOfAnOlderSnapshotIsNotUsed(t *testing.T) {
	c := newCluster(t, "a", "b")
	c.version -= 2
	c.see("a")
	if n := len(c.View().Members); n != 2 {
		t.Errorf("%d members", n)
	}
}

// Each key has one sender when the ring changes, and its new owner gets it.
func TestOneMemberHandsOverWhatANewOwnerGets(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	from := c.View()
	c.members = append(c.members, membership.Member{Name: "d", HTTPAddr: "127.0.0.1:9", Weight: 1, Boot: 1})
	c.see("a", "b", "c", "d")
	d := peers.RingDiff{From: from, To: c.View()}
	if !d.MovesKeys() || (peers.RingDiff{From: from, To: from}).MovesKeys() {
		t.Fatal("a new member must move keys, and no change must not")
	}
	for i := range uint64(1000) {
		hash := i * (^uint64(0) / 1000)
		owners := d.NewOwners(hash, 1, true)
		moved := from.Owns(hash) && !d.To.Owns(hash)
		if moved != (len(owners) == 1 && owners[0].Name == "d") && from.Owns(hash) {
			t.Errorf("hash %x moves from this node: %v; it is sent to %d members", hash, moved, len(owners))
		}
	}
}
