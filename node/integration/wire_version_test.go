package integration_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
)

// versioned is a member with a group of rows, which have an origin, and one of sessions.
type versioned struct {
	*node.Node
	version        uint32
	rows, sessions *node.Group
	logs           logBuffer
}

// upgrade is a cluster whose members may have different wire versions.
type upgrade struct {
	simulation
	t        *testing.T
	isStatic bool
	secret   []byte
	row      atomic.Value // the string that the origin has for all keys
	keys     []string
}

// start starts a member that knows no other one.
func (u *upgrade) start(version uint32, edit ...func(*node.Config)) *versioned {
	m := &versioned{version: version}
	cfg := node.Config{Gossip: "127.0.0.1:0", Secret: u.secret, Logger: zerolog.New(&m.logs).Level(zerolog.WarnLevel)}
	if u.isStatic {
		cfg.Gossip = ""
	}
	for _, change := range edit {
		change(&cfg)
	}
	u.over(0, &cfg)
	machineOf(&cfg).WireVersion = version
	m.Node = newNode(u.t, cfg)
	m.rows = newGroup(u.t, m.Node, "rows", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: []byte(u.row.Load().(string))}, nil
	}})
	m.sessions = newGroup(u.t, m.Node, "sessions", node.GroupConfig{})
	return m
}

// meet lets the last member join the others.
func (u *upgrade) meet(all ...*versioned) {
	var nodes []*node.Node
	for _, m := range all {
		nodes = append(nodes, m.Node)
	}
	if u.isStatic {
		setPeers(u.t, nodes)
	} else {
		mustJoin(u.t, nodes[len(nodes)-1], nodes[0].Self().GossipAddr)
	}
	time.Sleep(10 * time.Second)
}

func (u *upgrade) wantRows(want string, members ...*versioned) {
	u.t.Helper()
	for _, m := range members {
		for _, key := range u.keys {
			mustGet(u.t, m.rows, key, want)
		}
	}
}

// wantSuspended checks a member that knows the other one, which has another version.
func (u *upgrade) wantSuspended(m, other *versioned) {
	t := u.t
	t.Helper()
	if err := m.Ready(); err != nil {
		t.Errorf("version %d: %v", m.version, err)
	}
	cause := fmt.Sprintf("member %s has wire version %d, but member %s has %d", other.Self().Name, other.version, m.Self().Name, m.version)
	_, readErr := m.sessions.Get(t.Context(), u.keys[0])
	for what, err := range map[string]error{
		"Remove":           m.rows.Remove(t.Context(), "another row"),
		"RemovePrefix":     m.rows.RemovePrefix(t.Context(), "other rows"),
		"Set":              m.sessions.Set(t.Context(), u.keys[0], node.Value{Data: []byte("lost")}),
		"Get of a session": readErr,
	} {
		if !errors.Is(err, node.ErrNoQuorum) || !strings.Contains(err.Error(), cause+"; stop all members") {
			t.Errorf("version %d: %s: %v", m.version, what, err)
		}
	}
	stats := m.Stats()
	p := stats.Problems[0]
	if p.Kind != "wire-version" || !p.Critical || !strings.Contains(p.Message, cause) || !strings.HasPrefix(p.Remedy, "stop all members") {
		t.Errorf("version %d has the problems %+v", m.version, stats.Problems)
	}
	if stats.NoQuorum || stats.MinMembers != 0 {
		t.Errorf("version %d reports a quorum of %d, lost: %v", m.version, stats.MinMembers, stats.NoQuorum)
	}
}

// wantWorking checks that members cache again, and invalidate what they have cached.
func (u *upgrade) wantWorking(members ...*versioned) {
	t := u.t
	t.Helper()
	u.row.Store("cached")
	u.wantRows("cached", members...)
	u.row.Store("changed")
	u.wantRows("cached", members...)
	mustRemove(t, members[0].rows, u.keys...)
	u.wantRows("changed", members...)
	for _, m := range members {
		if problems := m.Stats().Problems; len(problems) > 0 {
			t.Errorf("version %d still has the problems %+v", m.version, problems)
		}
	}
}

// A member with a lower or a higher version joins two others for a while.
func TestMemberWithAnotherWireVersionSuspendsTheCache(t *testing.T) {
	for name, test := range map[string]struct {
		other             uint32
		isStatic, crashes bool
		secret            []byte
	}{
		"higher":              {other: 3},
		"lower, and crashes":  {other: 1, crashes: true, secret: []byte(wireSecret)},
		"higher, static list": {other: 3, isStatic: true, secret: []byte(wireSecret)},
		"lower, static list":  {other: 1, isStatic: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				u := &upgrade{simulation: s, t: t, isStatic: test.isStatic, secret: test.secret, keys: testKeys(20)}
				a, b := u.start(2), u.start(2)
				u.meet(a, b)
				u.row.Store("before")
				u.wantRows("before", a, b)
				for _, key := range u.keys {
					mustSet(t, a.sessions, key, "session")
				}

				other := u.start(test.other)
				u.meet(a, b, other)
				for _, row := range []string{"first change", "second change"} {
					u.row.Store(row)
					u.wantRows(row, a, b, other)
				}
				u.wantSuspended(a, other)
				u.wantSuspended(b, other)
				if n := held([]*node.Group{other.rows, other.sessions}); n > 0 {
					t.Errorf("the other member holds %d entries", n)
				}
				if n := strings.Count(a.logs.String(), "writes fail and nothing is cached"); n != 1 {
					t.Errorf("the problem is logged %d times: %s", n, a.logs.String())
				}

				if test.crashes {
					other.Close()
				} else {
					mustLeave(t, other.Node)
				}
				if test.isStatic {
					u.meet(a, b)
				}
				time.Sleep(time.Minute)
				u.wantWorking(a, b)
				for _, key := range u.keys {
					mustGet(t, b.sessions, key, "session")
				}
				if strings.Contains(a.logs.String(), "handshake") {
					t.Errorf("a refused connection is logged as a fault: %s", a.logs.String())
				}
			})
		})
	}
}

const wireSecret = "the secret of all members, whatever their version"

func TestRollingUpgradeToAnotherWireVersionEndsInAWorkingCluster(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		version := func(v uint32) func(*node.Config) {
			return func(cfg *node.Config) { machineOf(cfg).WireVersion = v }
		}
		all := c.cluster(3, version(1))
		for i, old := range all {
			if i > 0 {
				time.Sleep(10 * time.Second)
				c.number.Add(1)
				c.wantRowLoads(i*len(c.keys), all[:i]...)
				wantNoQuorum(t, "Remove", all[0].rows.Remove(t.Context(), c.keys[0]))
			}
			if err := old.Leave(t.Context()); err != nil && !errors.Is(err, node.ErrEntriesLost) {
				t.Error(err)
			}
			all[i] = c.start(old.host, version(2))
			c.within(5*time.Second, "it is ready", func() bool { return all[i].Ready() == nil })
		}
		c.wantCluster(10*time.Second, all...)
		time.Sleep(2 * time.Second) // until the failed invalidations are repeated
		c.wantRowLoads(len(c.keys), all...)
	})
}

// The operator follows the remedy of the problem.
func TestSessionsSurviveTheStopOfMembersWithDifferentWireVersions(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		u := &upgrade{simulation: s, t: t, keys: testKeys(20)}
		dir := t.TempDir()
		startBoth := func(version uint32) (both []*versioned) {
			for _, name := range []string{"a", "b"} {
				both = append(both, u.start(version, func(cfg *node.Config) { cfg.Name, cfg.SnapshotDir = name, filepath.Join(dir, name) }))
			}
			u.meet(both...)
			return both
		}
		old := startBoth(1)
		for _, key := range u.keys {
			mustSet(t, old[0].sessions, key, "session")
		}
		early := u.start(2)
		u.meet(old[0], early)
		u.wantSuspended(old[1], early)
		for _, m := range append(old, early) {
			mustLeave(t, m.Node)
		}
		fresh := startBoth(2)
		for _, key := range u.keys {
			mustGet(t, fresh[0].sessions, key, "session")
		}
	})
}

// The list still names the member, so only a failed connection shows that it has gone.
func TestStoppedMemberOfAStaticListHasNoWireVersion(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		u := &upgrade{simulation: s, t: t, isStatic: true, keys: testKeys(1)}
		a, b, other := u.start(1), u.start(1), u.start(2)
		u.meet(a, b, other)
		u.wantSuspended(other, a)
		other.Close()
		time.Sleep(5 * time.Second)
		key := ownedBy(a.Node, "rows", 1)[0]
		for _, row := range []string{"cached", "changed"} {
			u.row.Store(row)
			mustGet(t, a.rows, key, "cached")
		}
	})
}
