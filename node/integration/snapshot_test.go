package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// machine runs one process after another with the same directory for snapshots.
type machine struct {
	s     simulation
	name  string
	dir   string
	logs  *logBuffer
	group node.GroupConfig

	*node.Node
	g *node.Group
}

func (s simulation) machines(n int, group node.GroupConfig) (all []*machine) {
	for i := range n {
		all = append(all, &machine{s: s, name: fmt.Sprint("m", i), dir: filepath.Join(s.t.TempDir(), "new"), group: group})
	}
	startAll(all...)
	return all
}

func (m *machine) file() string { return filepath.Join(m.dir, snapshot.FileName) }

// start starts a process, which joins another machine unless that is nil.
func (m *machine) start(seed *machine, edit ...func(*node.Config)) {
	t := m.s.t
	t.Helper()
	m.logs = new(logBuffer)
	cfg := node.Config{Name: m.name, Gossip: "127.0.0.1:0", SnapshotDir: m.dir, Logger: zerolog.New(m.logs)}
	for _, f := range edit {
		f(&cfg)
	}
	m.s.over(0, &cfg)
	n := newNode(t, cfg)
	if m.Node, m.g = n, newGroup(t, n, "g", m.group); seed != nil {
		m.join(seed)
	}
}

func (m *machine) join(seed *machine) {
	if err := m.Join(m.s.t.Context(), seed.Self().GossipAddr); err != nil {
		m.s.t.Error(err)
	}
}

func startAll(all ...*machine) {
	nodes := make([]*node.Node, len(all))
	for i, m := range all {
		m.start(map[bool]*machine{true: all[0]}[i > 0])
		nodes[i] = m.Node
	}
	nodetest.WaitAgreed(all[0].s.t, nodes...)
}

// stopAll makes the machines leave at the same time.
func stopAll(all ...*machine) {
	var leaving sync.WaitGroup
	for _, m := range all {
		leaving.Go(func() {
			if err := m.Leave(m.s.t.Context()); err != nil {
				m.s.t.Error(err)
			}
		})
	}
	leaving.Wait()
	time.Sleep(time.Second)
}

// stopApart is like stopAll, but each machine saves its own entries. In stopAll, one may get those
// of another before it leaves itself.
func stopApart(all ...*machine) {
	network := all[0].s.net
	network.Cut(func(_, _ netip.Addr) bool { return true })
	stopAll(all...)
	network.Cut(func(_, _ netip.Addr) bool { return false })
}

func (m *machine) fill(keys []string) {
	for _, key := range keys {
		mustSet(m.s.t, m.g, key, key)
	}
}

// found returns how many of the keys have themselves as their values.
func (m *machine) found(keys []string) (count int) {
	for _, key := range keys {
		v, err := m.g.Get(m.s.t.Context(), key)
		if err != nil && !errors.Is(err, node.ErrNotFound) {
			m.s.t.Fatalf("%s at %s: %v", key, m.name, err)
		}
		if v.String() == key {
			count++
		}
	}
	return count
}

func (m *machine) wantFound(keys []string, want int) {
	m.s.t.Helper()
	if got := m.found(keys); got != want {
		m.s.t.Errorf("%s finds %d of %d keys, want %d; its log:\n%s", m.name, got, len(keys), want, m.logs)
	}
}

func (m *machine) wantLogged(text string) {
	m.s.t.Helper()
	if settle(); strings.Count(withoutProblems(m.logs.String()), text) != 1 {
		m.s.t.Errorf("want %q once in the log of %s:\n%s", text, m.name, m.logs)
	}
}

func TestSnapshotNodeAloneRestoresItsItemsOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{StaleFor: time.Second / 4})[0]
		before, _ := m.g.Update(t.Context(), "item", node.Update{Op: node.Put, Data: []byte("x"), Flags: 7, TTL: time.Minute})
		m.g.Set(t.Context(), "brief", node.Value{TTL: time.Second / 2})
		stopAll(m)
		if info, err := os.Stat(m.file()); err != nil || info.Mode() != 0o600 {
			t.Fatal(info, err)
		}
		m.start(nil)
		before.TTL -= time.Second
		_, brief := hook.Of(m.g).Held("brief")
		after, err := m.g.GetItem(t.Context(), "item")
		after.TTL = after.TTL.Round(time.Second) // a restore takes some milliseconds
		if brief || fmt.Sprint(after) != fmt.Sprint(before) {
			t.Errorf("%v, %v, want %v; an expired value is back: %v", after, err, before, brief)
		}
		m.Close()
		m.start(nil)
		if _, held := hook.Of(m.g).Held("item"); held {
			t.Error("the snapshot was used again after a crash")
		}
	})
}

func TestSnapshotRemovalWhileANodeLeavesIsInItsSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{})[0]
		m.Close()
		m.start(nil, func(cfg *node.Config) {
			cfg.Gossip, cfg.BeforeClose = "", func(ctx context.Context) {
				if err := m.g.RemovePrefix(ctx, "a"); err != nil {
					t.Error(err)
				}
			}
		})
		m.fill([]string{"a1", "b1"})
		stopAll(m)
		m.start(nil, func(cfg *node.Config) { cfg.Gossip = "" })
		m.wantFound([]string{"a1"}, 0)
		m.wantFound([]string{"b1"}, 1)
	})
}

func TestSnapshotUnusableLogsOnceAndStartsCold(t *testing.T) {
	edit := func(change func([]byte) []byte) func(*machine, *node.Config) {
		return func(m *machine, _ *node.Config) {
			data, _ := os.ReadFile(m.file())
			os.WriteFile(m.file(), change(data), 0o600)
		}
	}
	for _, c := range []struct {
		says  string
		stays int // files
		spoil func(*machine, *node.Config)
	}{
		{"truncated", 0, edit(func(b []byte) []byte { return b[:len(b)-1] })},
		{"truncated", 0, edit(func([]byte) []byte { return nil })},
		{"corrupt", 1, edit(func(b []byte) []byte { b[100]++; return b })},
		{"format version 3", 1, edit(func(b []byte) []byte { b[18]++; return b })},
		{"too old", 0, func(_ *machine, cfg *node.Config) { cfg.SnapshotMaxAge = time.Second / 2 }},
		{"different cluster", 1, func(_ *machine, cfg *node.Config) { cfg.Cluster = "other" }},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			m, keys := s.machines(1, node.GroupConfig{})[0], testKeys(100)
			m.fill(keys)
			stopAll(m)
			m.start(nil, func(cfg *node.Config) { c.spoil(m, cfg) })
			m.wantFound(keys, 0)
			m.wantLogged(c.says)
			m.wantSnapshot(node.SnapshotDropped, c.says)
			m.wantFiles(c.stays)
			m.wantUnrestored(c.stays)
		})
	}
}

func TestSnapshotSaveFailureLogsOnce(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{})[0]
		os.RemoveAll(m.dir)
		os.WriteFile(m.dir, nil, 0o600)
		stopAll(m)
		m.wantLogged("cannot save the snapshot")
	})
}

func TestSnapshotDirectoryErrorFailsTheStart(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{})[0]
		stopAll(m)
		// Even root cannot make a directory in the place of a link to nothing.
		if err := errors.Join(os.RemoveAll(m.dir), os.Symlink("nothing", m.dir)); err != nil {
			t.Fatal(err)
		}
		_, err := node.New(node.Config{SnapshotDir: m.dir})
		if !strings.Contains(fmt.Sprint(err), "cannot write to the snapshot directory") {
			t.Errorf("New returns %v", err)
		}
	})
}

func TestSnapshotSmallerGroupGetsTheHottestEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{Data: make([]byte, 1000)}, nil
		}})[0]
		keys := testKeys(10_000)
		m.found(keys)
		for range 3 {
			m.found(keys[5000:5200])
		}
		stopAll(m)
		m.group.MaxBytes = 1 << 20
		m.start(nil)
		if m.found(keys[5000:5200]); m.g.Stats().OriginLoads > 10 {
			t.Errorf("%d of 200 hot keys were loaded again", m.g.Stats().OriginLoads)
		}
	})
}

func TestSnapshotJointStopLosesOnlyConcurrentWrites(t *testing.T) {
	for _, replicas := range testenv.First(1, []int{1, 2}) {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(4, node.GroupConfig{Replicas: replicas}), testKeys(400)
			all[0].fill(append(keys, "prefix:1", "prefix:2"))
			for round := range testenv.Size(2, 3) { // later snapshots answer for earlier processes too
				stopAll(all...)
				first, written := all[round], keys[round*100:][:100]
				first.start(nil)
				first.g.Remove(t.Context(), written[:50]...)
				first.g.RemovePrefix(t.Context(), "prefix:")
				mustSetAll(t, first.g, written[50:], "new")
				var early sync.WaitGroup
				early.Go(func() { wantGet(t, first.g, keys[399], keys[399]) })
				for _, m := range all {
					if time.Sleep(time.Second); m != first {
						m.start(first)
					}
				}
				early.Wait()
				for _, m := range all {
					m.wantFound(keys[(round+1)*100:], 300-round*100)
					m.wantFound(append([]string{"prefix:1", "prefix:2"}, keys[:(round+1)*100]...), 0)
					wantGet(t, m.g, written[99], "new")
				}
			}
		})
	}
}

func TestSnapshotRestartOfAllAsksTheOriginForNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(300)
		all := s.machines(3, node.GroupConfig{Load: o.load})
		all[0].g.Purge(t.Context())
		all[0].found(keys)
		stopAll(all...)
		startAll(all[2], all[0], all[1])
		if all[1].wantFound(keys, 300); o.calls.Load() != 300 {
			t.Errorf("%d loads of 300 keys", o.calls.Load())
		}
	})
}

func TestSnapshotMembersThatStopOneByOneLoseNothing(t *testing.T) {
	testenv.Long(t)
	for _, replicas := range []int{1, 2} {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(3, node.GroupConfig{Replicas: replicas}), testKeys(300)
			all[0].fill(keys)
			for _, m := range all {
				stopAll(m)
			}
			all[0].start(nil)
			all[0].g.Remove(t.Context(), keys[:100]...)
			all[2].start(nil)
			time.Sleep(5 * time.Second) // it has restored everything alone
			all[2].join(all[0])
			all[1].start(all[0])
			time.Sleep(2 * time.Minute)
			all[1].wantFound(keys[100:], 200)
			all[1].wantFound(keys[:100], 0)
		})
	}
}

func TestSnapshotIsRestoredAfterUnwrittenGroupCloses(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{})
		keys := ownedBy(all[0].Node, "g", 20)
		all[0].fill(keys)
		stopApart(all...)
		all[1].start(nil)
		all[1].g.Close()
		all[1].g = nodetest.Group(t, []*node.Node{all[1].Node}, "g", all[1].group)[0]
		all[0].start(all[1])
		time.Sleep(time.Minute)
		all[0].wantFound(keys, len(keys))
	})
}

func TestSnapshotNothingIsRestoredIfWritesMayBeUnknown(t *testing.T) {
	for says, meanwhile := range map[string]func(other *machine){
		"m1 restarted without its snapshot": func(other *machine) { other.Close(); other.start(nil) },
		"write journal overflowed":          func(other *machine) { other.g.Remove(other.s.t.Context(), testKeys(5000)...) },
		"the group was closed there": func(other *machine) {
			other.g.Remove(other.s.t.Context(), "z")
			other.g.Close()
			other.g = newGroup(other.s.t, other.Node, "g", other.group)
		},
	} {
		simulate(t, func(_ *testing.T, s simulation) {
			all, keys := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20}), []string{"a", "b", "c", "d", "e", "f", "g", "h"}
			all[0].fill(keys)
			stopApart(all...)
			all[1].start(nil)
			meanwhile(all[1])
			all[0].start(all[1])
			time.Sleep(time.Minute)
			all[0].wantFound(keys, 0)
			all[0].wantLogged(says)
		})
	}
}

func TestSnapshotWaitsForAMemberThatComesLate(t *testing.T) {
	testenv.Long(t)
	for late, want := range map[time.Duration]int{15 * time.Minute: 99, 61 * time.Minute: 0} {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(3, node.GroupConfig{}), testKeys(100)
			all[0].fill(keys)
			stopAll(all...)
			startAll(all[:2]...)
			all[0].wantFound(keys, 0)
			all[1].g.Remove(t.Context(), keys[0])
			time.Sleep(late)
			all[0].wantLogged("serving without it for now")
			all[2].start(all[0])
			time.Sleep(5 * time.Second)
			all[0].wantFound(keys, want)
		})
	}
}

func TestSnapshotWaitsForLostMemberUnlessForgotten(t *testing.T) {
	for forgets, want := range map[bool]int{false: 0, true: 100} {
		simulate(t, func(_ *testing.T, s simulation) {
			m, keys := s.machines(1, node.GroupConfig{})[0], testKeys(100)
			m.fill(keys)
			if other := s.vanish(m); forgets {
				m.ForgetLost(other)
				time.Sleep(5 * time.Second)
			}
			stopAll(m)
			m.start(nil)
			m.wantFound(keys, want)
		})
	}
}

// vanish lets a member without groups join a machine, and then cuts it off. It returns its name.
func (s simulation) vanish(m *machine) string {
	ip := netip.MustParseAddr("127.0.0.2")
	_, l, err := s.net.Host(ip).Listen(netip.AddrPortFrom(ip, 0))
	if err != nil {
		s.t.Fatal(err)
	}
	other := &machine{s: s, name: "other", dir: s.t.TempDir()}
	cfg := node.Config{Name: other.name, Listener: l, Gossip: "127.0.0.2:0"}
	s.over(0, &cfg)
	machineOf(&cfg).Gossip = s.net.Host(ip)
	if other.Node, err = node.New(cfg); err != nil {
		s.t.Fatal(err)
	}
	other.join(m)
	nodetest.WaitAgreed(s.t, m.Node, other.Node)
	s.net.Cut(func(from, to netip.Addr) bool { return from != to })
	other.Close()
	time.Sleep(time.Minute)
	return other.name
}

// No member waits for one either.
func TestSnapshotIsNotNeededInRollingRestart(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{}), testKeys(100)
		all[0].fill(keys)
		for i, m := range all {
			stopAll(m)
			m.wantLogged(`"entries":0,"bytes"`)
			m.start(all[(i+1)%3])
			began := time.Now()
			if m.wantFound(append(keys[:100:100], "missing"), 100); time.Since(began) > 2*time.Second {
				t.Errorf("Gets took %v", time.Since(began))
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// onStaticList starts machines again with a static list, and returns a function that starts one so.
func onStaticList(all ...*machine) (start func(i int)) {
	var addrs []string
	for _, m := range all {
		addrs = append(addrs, m.Self().HTTPAddr)
	}
	start = func(i int) {
		m := all[i]
		m.start(nil, func(cfg *node.Config) { cfg.Name, cfg.Gossip, cfg.Listener = "", "", m.s.listenAt(addrs[i]) })
		if err := m.SetPeers(addrs...); err != nil {
			m.s.t.Fatal(err)
		}
	}
	for _, m := range all {
		m.Close()
	}
	for i := range all {
		start(i)
	}
	time.Sleep(time.Second)
	return start
}

func TestSnapshotMembersOfAStaticListRestoreToo(t *testing.T) {
	for crashes, want := range map[bool]int{false: 100, true: 0} {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(2, node.GroupConfig{}), testKeys(100)
			start := onStaticList(all...)
			all[0].fill(keys)
			stopAll(all...)
			start(1)
			if err := all[1].g.Remove(t.Context(), keys[0]); !errors.Is(err, node.ErrNoQuorum) {
				t.Errorf("Remove on one of two members returns %v", err)
			}
			if crashes {
				all[1].Close()
				start(1)
			}
			start(0)
			time.Sleep(15 * time.Second)
			all[0].wantFound(keys, want)
		})
	}
}

func TestSnapshotSmallerGroupGetsHottestShortEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{})[0]
		keys := make([]string, 8000)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
		}
		m.fill(keys)
		m.g.Set(t.Context(), "too large", node.Value{Data: make([]byte, 1<<20)})
		hot := keys[4000:4100]
		for range 3 {
			m.found(append([]string{"too large"}, hot...))
		}
		stopAll(m)
		m.group.MaxBytes = 64 << 10
		m.start(nil)
		m.wantFound(hot, len(hot))
	})
}

func TestSnapshotRestoredValueKeepsTheStaleTimesOfItsLoader(t *testing.T) {
	for _, staleFor := range []time.Duration{0, time.Hour} {
		simulate(t, func(t *testing.T, s simulation) {
			fails := false
			m := s.machines(1, node.GroupConfig{TTL: time.Minute, StaleFor: staleFor, Load: func(ctx context.Context, key string) (node.Value, error) {
				if fails {
					return node.Value{}, errors.New("the origin is down")
				}
				node.SetStale(ctx, map[string]node.Stale{"never stale": {}, "stale if error": {IfError: time.Hour}}[key])
				return node.Value{Data: []byte(key)}, nil
			}})[0]
			keys := []string{"never stale", "stale if error"}
			m.wantFound(keys, 2)
			stopAll(m)
			fails, m.group.StaleFor = true, time.Hour
			m.start(nil)
			for _, key := range keys {
				if v, err := m.g.Get(t.Context(), key); err != nil || v.TTL.Round(time.Second) != time.Minute-time.Second {
					t.Errorf("%s has the TTL %v, %v; want 59s", key, v.TTL, err)
				}
			}
			time.Sleep(time.Minute)
			if v, err := m.g.Get(t.Context(), keys[0]); err == nil {
				t.Errorf("%q is served after its TTL", v)
			}
			wantGet(t, m.g, keys[1], keys[1])
		})
	}
}

func TestSnapshotRestartOfAllWithMoreReplicasMakesThem(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.machines(3, node.GroupConfig{}), testKeys(100)
		all[0].fill(keys)
		stopAll(all...)
		for _, m := range all {
			m.group.Replicas = 2
		}
		startAll(all...)
		time.Sleep(5 * time.Second)
		all[2].Close()
		time.Sleep(5 * time.Second)
		all[0].wantFound(keys, len(keys))
	})
}
