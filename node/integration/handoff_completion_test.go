package integration_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// replicated is a cluster with a group whose values exist nowhere else.
type replicated struct {
	simulation
	cfg      node.GroupConfig
	dirs     map[string]string // of the snapshots, by the members' names
	nodes    []*node.Node
	breakers map[*node.Node]*breaker
	keys     []string
}

func (s simulation) replicated(members, replicas int) *replicated {
	c := &replicated{
		simulation: s, cfg: node.GroupConfig{Replicas: replicas}, keys: testKeys(200),
		dirs: make(map[string]string), breakers: make(map[*node.Node]*breaker),
	}
	for i := range members {
		c.add(fmt.Sprint("m", i))
	}
	nodetest.WaitAgreed(s.t, c.nodes...)
	for _, key := range c.keys {
		mustSet(s.t, c.group(0), key, strings.Repeat("v", 4000)) // a hand-over takes a while
	}
	c.awaitComplete("the start")
	return c
}

func (c *replicated) group(i int) *node.Group {
	g, _ := c.nodes[i].Group("sessions")
	return g
}

// add starts a member.
func (c *replicated) add(name string) {
	if c.dirs[name] == "" {
		c.dirs[name] = c.t.TempDir()
	}
	l := &breaker{Listener: c.listen()}
	cfg := node.Config{Name: name, Gossip: "127.0.0.1:0", Listener: l, SnapshotDir: c.dirs[name]}
	c.over(0, &cfg)
	n := newNode(c.t, cfg)
	nodetest.Group(c.t, []*node.Node{n}, "sessions", c.cfg)
	if len(c.nodes) > 0 {
		_ = n.Join(c.t.Context(), c.nodes[0].Self().GossipAddr) // it goes on trying
	}
	c.nodes, c.breakers[n] = append(c.nodes, n), l
}

func (c *replicated) savedBytes(name string) int {
	file, err := os.Stat(filepath.Join(c.dirs[name], snapshot.FileName))
	if err != nil {
		c.t.Fatal(err)
	}
	return int(file.Size())
}

// crash ends a member without a word, and returns its name.
func (c *replicated) crash(i int) (name string) {
	n := c.nodes[i]
	c.nodes = slices.Delete(c.nodes, i, i+1)
	n.Close()
	return n.Self().Name
}

func (c *replicated) leave(i int) (name string) {
	if err := c.nodes[i].Leave(c.t.Context()); err != nil {
		c.t.Error(err)
	}
	return c.crash(i)
}

// incomplete returns why an operator would be told to wait, or "".
func (c *replicated) incomplete() string {
	for _, n := range c.nodes {
		switch s := n.Stats(); {
		case s.Incomplete != "":
			return n.Self().Name + " " + s.Incomplete
		case len(n.Members()) != len(c.nodes) || !slices.Equal(n.Members(), c.nodes[0].Members()):
			return n.Self().Name + " sees other members"
		}
	}
	return ""
}

// awaitComplete checks that each key is at all its holders as soon as the members say so.
func (c *replicated) awaitComplete(after string) {
	c.t.Helper()
	began := time.Now()
	for settle(); c.incomplete() != ""; settle() {
		if time.Sleep(5 * time.Millisecond); time.Since(began) > time.Minute {
			c.t.Fatalf("after %s, %s for ever", after, c.incomplete())
		}
	}
	for _, key := range c.keys {
		var values []string
		for i := range c.nodes {
			if c.group(i) == nil {
				continue
			}
			inside := inspect.Of(c.group(i))
			if kind, _ := inside.Entry(key); kind == inspect.Held {
				e, _ := inside.Store.Raw.Peek(key)
				values = append(values, string(e.Value))
			}
		}
		if len(values) != min(c.cfg.Replicas, len(c.nodes)) || slices.Min(values) != slices.Max(values) {
			c.t.Fatalf("all is said to be complete %v after %s, but the holders of %s have %.8q", time.Since(began), after, key, values)
		}
	}
}

// breaker is a listener whose connections fail, and lose what arrives, while broken is set.
type breaker struct {
	net.Listener
	broken atomic.Bool
}

func (b *breaker) Accept() (net.Conn, error) {
	c, err := b.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return breakingConn{c, &b.broken}, nil
}

type breakingConn struct {
	net.Conn
	broken *atomic.Bool
}

func (c breakingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.broken.Load() {
		return 0, errors.New("broken")
	}
	return n, err
}

// missWrites has a member miss the first requests of some writes, for too short a time to be
// excluded.
func (c *replicated) missWrites(i int) {
	other := (i + 1) % len(c.nodes)
	l := c.breakers[c.nodes[i]]
	l.broken.Store(true)
	var writes sync.WaitGroup
	defer writes.Wait()
	defer l.broken.Store(false)
	for _, key := range c.keys {
		if c.nodes[other].Owners("sessions", key, 1)[0] == c.nodes[other].Self() {
			writes.Go(func() { mustSet(c.t, c.group(other), key, "new") })
		}
	}
	time.Sleep(time.Second)
}

// changes are what may leave a holder without its entries. Each keeps the number of members.
var changes = map[string]func(c *replicated, i int){
	"a crash": func(c *replicated, i int) {
		name := c.crash(i)
		c.awaitComplete("the crash of " + name)
		c.add(name + "'")
	},
	"a leave": func(c *replicated, i int) {
		name := c.leave(i)
		c.awaitComplete("the leave of " + name)
		c.add(name + "'")
	},
	"a quick restart after a crash": func(c *replicated, i int) { c.add(c.crash(i)) },
	"a restart":                     func(c *replicated, i int) { c.add(c.leave(i)) },
	"missed writes":                 (*replicated).missWrites,
	"a pause":                       func(c *replicated, i int) { c.wake(c.nodes[i], 3*time.Second) },
	"a group that is closed": func(c *replicated, i int) {
		c.group(i).Close()
		c.awaitComplete("the close")
		nodetest.Group(c.t, c.nodes[i:i+1], "sessions", c.cfg)
	},
	"a group that is made again": func(c *replicated, i int) {
		c.group(i).Close()
		nodetest.Group(c.t, c.nodes[i:i+1], "sessions", c.cfg)
	},
}

func TestCompleteMeansThatEntriesAreAtAllTheirHolders(t *testing.T) {
	for name, change := range testenv.Only(changes, "a crash", "missed writes") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(_ *testing.T, s simulation) {
				c := s.replicated(4, 2)
				change(c, 1)
				c.awaitComplete(name)
			})
		})
	}
}

func TestCompleteBeforeEachChangeLosesNothing(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(_ *testing.T, s simulation) {
		c := s.replicated(4, 2+rand.N(2))
		for name, change := range changes { // in random order
			change(c, rand.N(len(c.nodes)))
			c.awaitComplete(name)
		}
	})
}

func TestReplicasReturnToAMemberThatHasLostItsSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := s.replicated(3, 2)
		left := make(chan error)
		for _, n := range c.nodes {
			go func() { left <- n.Leave(t.Context()) }()
		}
		for range 3 {
			if err := <-left; err != nil {
				t.Error(err)
			}
		}
		for range 3 {
			c.crash(0)
		}
		// If one member has begun to leave after the others, it alone has saved the entries.
		names := slices.SortedFunc(maps.Keys(c.dirs), func(a, b string) int { return c.savedBytes(b) - c.savedBytes(a) })
		lost := names[2]
		delete(c.dirs, lost)
		for _, name := range names {
			c.add(name)
		}
		time.Sleep(5 * time.Second)
		if got := c.nodes[0].Stats().Incomplete; !strings.Contains(got, "waiting for "+lost+": ") {
			t.Errorf("while the snapshot waits, %s says %q", names[0], got)
		}
		for _, n := range c.nodes {
			n.RestoreWithout(lost)
		}
		c.awaitComplete("the restore")
	})
}

func TestReplicasReturnAfterRestartOnStaticList(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := &replicated{simulation: s, cfg: node.GroupConfig{Replicas: 2}, keys: testKeys(200)}
		listeners := []net.Listener{s.listen(), s.listen(), s.listen()}
		var urls []string
		for _, l := range listeners {
			urls = append(urls, "http://"+l.Addr().String())
		}
		start := func(l net.Listener) {
			cfg := node.Config{Listener: l}
			s.over(0, &cfg)
			n := newNode(t, cfg)
			nodetest.Group(t, []*node.Node{n}, "sessions", c.cfg)
			if err := n.SetPeers(urls...); err != nil {
				t.Fatal(err)
			}
			c.nodes = append(c.nodes, n)
		}
		for _, l := range listeners {
			start(l)
		}
		mustSetAll(t, c.group(0), c.keys, "v")
		for _, l := range listeners {
			c.awaitComplete("a start")
			c.crash(0)
			start(s.listenAt(l.Addr().String()))
		}
		c.awaitComplete("the last start")
	})
}

func TestCompleteNeedsSecondHolderWithReplicas(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := s.replicated(2, 2)
		c.crash(1)
		time.Sleep(time.Minute)
		if got := c.nodes[0].Stats().Incomplete; !strings.Contains(got, `only member with group "sessions"`) {
			t.Errorf("it says %q", got)
		}
	})
}
