package peers_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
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
		Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Clock: new(hlc.Clock), Tasks: new(task.Scope),
		Connect: func(m peers.Target) *transport.Client {
			return transport.NewClient(transport.ClientConfig{
				Addr: m.HTTPAddr, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx) },
			})
		},
		Patience: patience,
		OnChange: func(_, _ *peers.View) {},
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

func TestTheViewOfAnOlderSnapshotIsNotUsed(t *testing.T) {
	c := newCluster(t, "a", "b")
	c.version -= 2
	c.see("a")
	if n := len(c.View().Members); n != 2 {
		t.Errorf("%d members", n)
	}
}
