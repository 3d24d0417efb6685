package integration_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	waits "github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// trio is a cluster with a key whose owners are the owner, the third and the writer, in this order.
type trio struct {
	simulation
	writer, owner, third *stoppableMember
	key                  string
}

type stoppableMember struct {
	*node.Node
	*stopper
	g    *node.Group
	logs logBuffer
}

func (m *stoppableMember) stopFor(d time.Duration) {
	m.stop()
	time.AfterFunc(d, m.resume)
}

func (s simulation) trio(group node.GroupConfig) *trio {
	all := []*stoppableMember{{}, {}, {}}
	nodes := s.start(len(all), func(i int, cfg *node.Config) {
		all[i].stopper = stoppable(s.listen())
		cfg.Listener, cfg.Logger = all[i].stopper, zerolog.New(&all[i].logs)
	})
	for i, g := range nodetest.Group(s.t, nodes, "scores", group) {
		all[i].Node, all[i].g = nodes[i], g
		s.t.Cleanup(all[i].resume)
	}
	c := &trio{simulation: s, owner: all[0], third: all[1], writer: all[2], key: ownedInOrder(nodes, "scores")}
	mustSet(s.t, c.writer.g, c.key, "1")
	return c
}

func (c *trio) set() { _ = c.writer.g.Set(c.t.Context(), c.key, node.Value{}) }

// wantBlame fails unless the Stats and the log of a member name another one, and only that.
func (c *trio) wantBlame(by, of *stoppableMember, why waits.Reason) {
	c.t.Helper()
	settle()
	got, name := hook.Of(by.Stats()).SlowWrites, of.Self().Name
	if len(got) != 1 || got[0].Member != name || got[0].Reason != string(why) || got[0].Longest <= waits.Long {
		c.t.Errorf("%s has waited for %+v, want %s: %s", by.Self().Name, got, name, why)
	}
	if !strings.Contains(by.logs.String(), fmt.Sprintf(`"member":%q,"reason":`, name)) {
		c.t.Errorf("the log does not name %s:\n%s", name, &by.logs)
	}
}

func (c *trio) wantNoBlame(members ...*stoppableMember) {
	c.t.Helper()
	for _, m := range members {
		if got := hook.Of(m.Stats()).SlowWrites; len(got) > 0 {
			c.t.Errorf("%s has waited for %+v", m.Self().Name, got)
		}
	}
}

func TestEachKindOfWriteNamesAPausedOwner(t *testing.T) {
	for name, write := range map[string]func(context.Context, *node.Group, string){
		"Set":    func(ctx context.Context, g *node.Group, key string) { g.Set(ctx, key, node.Value{}) },
		"Remove": func(ctx context.Context, g *node.Group, key string) { g.Remove(ctx, key) },
		"Update": func(ctx context.Context, g *node.Group, key string) { g.Update(ctx, key, count(1)) },
		"UpdateMany": func(ctx context.Context, g *node.Group, key string) {
			g.UpdateMany(ctx, []node.KeyUpdate{{Key: key, Update: count(1)}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				c := s.trio(node.GroupConfig{})
				c.owner.stopFor(time.Second / 2)
				write(t.Context(), c.writer.g, c.key)
				c.wantBlame(c.writer, c.owner, waits.Owner)
				c.wantNoBlame(c.owner, c.third)
			})
		})
	}
}

func TestWriteNamesUnresponsiveOwnerLeavingRing(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		c := s.trio(node.GroupConfig{})
		c.owner.stop()
		c.set()
		c.wantBlame(c.writer, c.owner, waits.SilentOwner)
	})
}

func TestAnOwnerNamesTheMemberThatItWaitsFor(t *testing.T) {
	for _, test := range []struct {
		why      waits.Reason
		replicas int
		prepare  func(*testing.T, *trio)
	}{
		{why: waits.Replica, replicas: 2},
		{why: waits.Lease, prepare: func(t *testing.T, c *trio) { mustBorrow(t, c.third.g, c.key, "1") }},
		{why: waits.Copy, prepare: func(t *testing.T, c *trio) {
			mustBorrow(t, c.third.g, c.key, "1")
			time.AfterFunc(400*time.Millisecond, c.third.resume)
		}},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			c := s.trio(node.GroupConfig{Replicas: test.replicas})
			if test.prepare != nil {
				test.prepare(t, c)
			}
			c.third.stopFor(time.Second)
			c.set()
			c.wantBlame(c.writer, c.owner, waits.Owner)
			c.wantBlame(c.owner, c.third, test.why)
		})
	}
}

// The next owner waits for the lease of a member that has crashed.
func TestNextOwnerNamesFormerOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := s.trio(node.GroupConfig{})
		c.owner.Close()
		waitFor(t, "the owner is excluded", func() bool { return len(peersOf(c.third.Node).View().Others) == 1 })
		mustSet(t, c.third.g, c.key, "2")
		c.wantBlame(c.third, c.owner, waits.FormerOwner)
	})
}

// The purge names the unresponsive member, and the writes that it holds name the remover.
func TestPurgeWaitsNameUnresponsiveMemberAndRemover(t *testing.T) {
	for _, kind := range []string{"Purge", "RemovePrefix"} {
		simulate(t, func(t *testing.T, s simulation) {
			c := s.trio(node.GroupConfig{})
			c.third.stopFor(time.Second)
			go removals[kind](t.Context(), c.writer.g, c.key)
			settle()
			mustSet(t, c.owner.g, c.key, "2")
			c.wantBlame(c.writer, c.third, waits.RemoveAll)
			c.wantBlame(c.owner, c.writer, waits.Remover)
		})
	}
}

func TestWriteNamesFormerHolderThatMayHaveTheKey(t *testing.T) {
	for why, op := range map[waits.Reason]node.UpdateOp{waits.OldValue: node.Append, waits.Told: node.Put} {
		simulate(t, func(t *testing.T, s simulation) {
			c := s.trio(node.GroupConfig{})
			c.owner.g.Close()
			c.set()
			handoffOf(c.third.Node).Stop()
			g := newGroup(t, c.owner.Node, "scores", node.GroupConfig{})
			c.third.stopFor(time.Second)
			mustUpdate(t, g, c.key, node.Update{Op: op})
			c.wantBlame(c.owner, c.third, why)
		})
	}
}

func TestNobodyIsBlamedForTheOriginOrForReads(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := s.trio(node.GroupConfig{Replicas: 2, Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{}, sleep(ctx, 2*time.Second)
		}})
		c.writer.g.Remove(t.Context(), c.key)
		go c.writer.g.Get(t.Context(), c.key)
		settle()
		mustUpdate(t, c.writer.g, c.key, count(1))
		c.owner.stopFor(time.Second)
		c.writer.g.Get(t.Context(), ownedBy(c.owner.Node, "scores", 2)[1])
		time.Sleep(5 * time.Second)
		c.wantNoBlame(c.writer, c.owner, c.third)
	})
}
