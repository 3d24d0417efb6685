package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// cutSettles is the promised time within which calls succeed again.
const cutSettles = 30 * time.Second

// cutKind is a way in which a link fails. It acts on what goes from one member to another.
type cutKind struct {
	name    string
	oneWay  bool                   // the cut applies only from the first member to the second
	drops   func(simnet.Path) bool // nil if no packets are lost
	refuses bool                   // HTTP connections are reset and refused
}

func anyPath(simnet.Path) bool    { return true }
func httpPath(p simnet.Path) bool { return p.Port == 9999 }

var (
	dropsAll = cutKind{name: "dropped", drops: anyPath}
	cutKinds = []cutKind{
		dropsAll,
		{name: "dropped one way", drops: anyPath, oneWay: true},
		{name: "HTTP dropped", drops: httpPath},
		{name: "refused", refuses: true},
		{name: "refused one way", refuses: true, oneWay: true},
	}
)

// mesh is a cluster whose links can be cut. Its members are called a, b, c and so on, and have a
// group with an origin, and two without.
type mesh struct {
	simulation
	edit  func(int, *node.Config)
	nodes []*node.Node
	logs  []*logBuffer

	loaded, kept, single []*node.Group // kept has two replicas
	row                  atomic.Int64  // what the origin has for all keys

	mu    sync.Mutex
	kind  cutKind               // guarded by mu
	links []string              // guarded by mu; those that are cut, such as "bc"
	conns map[string][]net.Conn // guarded by mu; by link
}

// meshIP is no loopback address, because a refusal there is evidence that a member is dead.
func meshIP(member int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte('a' + member)}) }

func linkOf(from, to netip.Addr) string { return string([]byte{from.As4()[3], to.As4()[3]}) }

func newMesh(s simulation, edit func(int, *node.Config)) *mesh {
	m := &mesh{simulation: s, edit: edit, conns: make(map[string][]net.Conn)}
	s.net.Shape(func(p simnet.Path) simnet.Link {
		kind := m.cutOf(linkOf(p.From, p.To))
		return simnet.Link{Delay: time.Millisecond, Cut: kind.drops != nil && kind.drops(p)}
	})
	return m
}

// startMesh starts members whose groups without an origin have some keys.
func startMesh(s simulation, size int, edit func(int, *node.Config)) *mesh {
	m := newMesh(s, edit)
	for range size {
		m.add()
	}
	nodetest.WaitAgreed(m.t, m.nodes...)
	for _, key := range meshKeys {
		mustSet(m.t, m.kept[0], "old"+key, key)
		mustSet(m.t, m.single[0], "old"+key, key)
	}
	return m
}

var meshKeys = testKeys(24)

// add starts a member, which joins through the first one.
func (m *mesh) add() {
	i := len(m.nodes)
	ip, logs := meshIP(i), new(logBuffer)
	_, listener, err := m.net.Host(ip).Listen(netip.AddrPortFrom(ip, 9999))
	m.check(err)
	cfg := node.Config{Name: string(rune('a' + i)), Listener: listener, Gossip: ip.String() + ":7946", Insecure: true}
	cfg.Logger = zerolog.New(logs).Level(zerolog.InfoLevel)
	machineOf(&cfg).Gossip = m.net.Host(ip)
	machineOf(&cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return m.dialFrom(ctx, ip, netip.MustParseAddrPort(addr))
	}
	if m.edit != nil {
		m.edit(i, &cfg)
	}
	n, err := node.New(cfg)
	m.check(err)
	m.t.Cleanup(func() { n.Close() })
	group := func(name string, cfg node.GroupConfig) *node.Group {
		return newGroup(m.t, n, name, cfg)
	}
	m.loaded = append(m.loaded, group("loaded", node.GroupConfig{Replicas: 2, Load: m.load}))
	m.kept = append(m.kept, group("kept", node.GroupConfig{Replicas: 2}))
	m.single = append(m.single, group("single", node.GroupConfig{}))
	m.nodes = append(m.nodes, n)
	m.logs = append(m.logs, logs)
	if i > 0 {
		m.check(n.Join(m.t.Context(), m.nodes[0].Self().GossipAddr))
	}
}

func (m *mesh) load(context.Context, string) (node.Value, error) {
	return node.Value{Data: fmt.Append(nil, m.row.Load())}, nil
}

func (m *mesh) dialFrom(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	link := linkOf(from, to.Addr())
	if m.cutOf(link).refuses {
		return nil, syscall.ECONNREFUSED
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // as on a real network
	defer cancel()
	conn, err := m.net.Host(from).Dial(ctx, to)
	if err == nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.conns[link] = append(m.conns[link], conn)
	}
	return conn, err
}

// cutOf returns how a link is cut in one direction, or the zero value.
func (m *mesh) cutOf(link string) cutKind {
	m.mu.Lock()
	defer m.mu.Unlock()
	back := link[1:] + link[:1]
	if slices.Contains(m.links, link) || (!m.kind.oneWay && slices.Contains(m.links, back)) {
		return m.kind
	}
	return cutKind{}
}

// cut cuts some links, and repairs all others.
func (m *mesh) cut(kind cutKind, links ...string) {
	m.mu.Lock()
	m.kind = kind
	m.links = links
	conns := m.conns
	m.conns = make(map[string][]net.Conn)
	m.mu.Unlock()
	for link, open := range conns {
		if !m.cutOf(link).refuses {
			m.mu.Lock()
			m.conns[link] = append(m.conns[link], open...)
			m.mu.Unlock()
			continue
		}
		for _, conn := range open {
			conn.Close()
		}
	}
}

func (m *mesh) repair() { m.cut(cutKind{}) }

func (m *mesh) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// wantAllCalls makes each kind of call on each member. None may fail or be stale, and no value may
// be lost.
func (m *mesh) wantAllCalls() {
	m.t.Helper()
	ctx := m.t.Context()
	everywhere := func(groups []*node.Group, want string) {
		m.t.Helper()
		for _, g := range groups {
			values, err := g.GetMany(ctx, meshKeys)
			m.check(err)
			for _, key := range meshKeys {
				if got := values[key].String(); got != want {
					m.t.Fatalf("GetMany has %q for %s in %s, want %q", got, key, g.Name(), want)
				}
			}
		}
	}
	for i := range m.nodes {
		for _, write := range []func(*node.Group) error{
			func(g *node.Group) error { return g.Remove(ctx, meshKeys...) },
			func(g *node.Group) error { return g.RemovePrefix(ctx, meshKeys[0][:1]) },
			func(g *node.Group) error { return g.Purge(ctx) },
		} {
			row := m.row.Add(1)
			m.check(write(m.loaded[i]))
			everywhere(m.loaded, fmt.Sprint(row))
		}
		for _, key := range meshKeys {
			mustGet(m.t, m.kept[i], "old"+key, key)
			mustGet(m.t, m.single[i], "old"+key, key)
			mustSet(m.t, m.kept[i], key, "41")
			mustUpdate(m.t, m.kept[i], key, count(uint64(i)+1))
		}
		everywhere(m.kept, fmt.Sprint(42+i))
	}
}

// logged counts how often a text is in the logs of all members.
func (m *mesh) logged(text string) (count int) {
	for _, l := range m.logs {
		count += strings.Count(l.String(), text)
	}
	return count
}

// relayed returns the links that Stats lists.
func (m *mesh) relayed() (links []string) {
	for _, n := range m.nodes {
		for _, l := range hook.Of(n.Stats()).CutLinks {
			links = append(links, n.Self().Name+l.Member)
		}
	}
	return links
}

func (m *mesh) wantRelayed(links ...string) {
	m.t.Helper()
	if got := m.relayed(); !slices.Equal(got, links) {
		m.t.Errorf("the relayed links are %q, want %q", got, links)
	}
}

func (m *mesh) wantRingChanges(before, most int) {
	m.t.Helper()
	if got := m.logged("ring changed") - before; got > most {
		m.t.Errorf("the members have logged %d changes of the ring, want at most %d", got, most)
	}
}

func TestACutLinkIsRelayedUntilItIsRepaired(t *testing.T) {
	for _, kind := range testenv.First(1, cutKinds) {
		t.Run(kind.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				m := startMesh(s, 3, nil)
				m.wantAllCalls()
				changes := m.logged("ring changed")
				m.cut(kind, "bc")
				time.Sleep(cutSettles)
				if kind.refuses && kind.oneWay {
					m.wantRelayed("bc")
				} else {
					m.wantRelayed("bc", "cb")
				}
				m.wantAllCalls()
				if m.logged("the link from b to c is cut; relaying requests through a") != 1 {
					t.Errorf("b does not log the cut once: %s", m.logs[1])
				}
				m.repair()
				time.Sleep(15 * time.Second)
				m.wantRelayed()
				m.wantAllCalls()
				m.wantRingChanges(changes, 0)
			})
		})
	}
}

// Otherwise its only relay would be called safe to stop until the cut is confirmed.
func TestACutLinkIsShownFromItsFirstRelayedRequest(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := startMesh(s, 3, nil)
		m.cut(cutKind{refuses: true}, "bc")
		for _, key := range meshKeys {
			mustGet(t, m.single[1], "old"+key, key)
		}
		for range 30 {
			if s := m.nodes[1].Stats(); s.Incomplete == "" && len(hook.Of(s).CutLinks) == 0 {
				t.Fatal("the member reports neither a cut link nor a check")
			}
			time.Sleep(100 * time.Millisecond)
		}
		if s := m.nodes[1].Stats(); s.Incomplete != "" || len(hook.Of(s).CutLinks) != 1 {
			t.Errorf("the member %s, and has the cut links %v", s.Incomplete, hook.Of(s).CutLinks)
		}
	})
}

// b and c use secrets that only a accepts, so they have never reached each other.
func TestACutLinkBetweenSecretsFailsNoInvalidation(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		secret := func(member int) []byte { return fmt.Append(nil, "the secret that is used by member ", member) }
		m := newMesh(s, func(i int, cfg *node.Config) {
			cfg.Secret = secret(i)
			cfg.AcceptSecrets = [][]byte{secret(0)}
			if i == 0 {
				cfg.AcceptSecrets = [][]byte{secret(1), secret(2)}
			}
		})
		var caches []*memo.Cache[int, int64]
		for i := range 3 {
			m.add()
			tags, err := memo.NewTags(m.nodes[i], node.GroupConfig{Replicas: 2})
			m.check(err)
			rows, err := memo.New(tags, "rows", memo.Config[int, int64]{
				Load: func(context.Context, int) (int64, error) { return m.row.Load(), nil },
			})
			m.check(err)
			caches = append(caches, rows)
		}
		time.Sleep(5 * time.Second)
		for id := range 90 {
			want := m.row.Add(1)
			m.check(caches[id%3].Remove(t.Context(), id/3))
			for _, rows := range caches {
				got, err := rows.Get(t.Context(), id/3)
				if got != want || err != nil {
					t.Fatalf("Get(%d) = %d, %v; want %d", id/3, got, err, want)
				}
			}
		}
	})
}

func TestACutLinkDoesNotDelayAJoin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := startMesh(s, 2, nil)
		m.cut(dropsAll, "bc")
		m.add()
		time.Sleep(5 * time.Second)
		if !m.nodes[2].Stats().Settled {
			t.Error("the new member has not settled")
		}
		m.wantAllCalls()
	})
}

func TestSeveralCutLinksSettle(t *testing.T) {
	testenv.Long(t)
	for _, tt := range []struct {
		name    string
		size    int
		links   []string
		offRing string
	}{
		{"two disjoint links", 4, []string{"ab", "cd"}, ""},
		{"one member from half of the others", 5, []string{"ea", "eb"}, ""},
		{"one member from most others", 5, []string{"ea", "eb", "ec"}, "e"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				m := startMesh(s, tt.size, nil)
				m.cut(dropsAll, tt.links...)
				time.Sleep(cutSettles)
				changes := m.logged("ring changed")
				m.wantAllCalls()
				time.Sleep(cutSettles)
				m.wantRingChanges(changes, 0)
				m.wantOffRing(tt.offRing)
			})
		})
	}
}

func (m *mesh) wantOffRing(names string) {
	m.t.Helper()
	got := ""
	for _, n := range m.nodes {
		if n.Self().Unreached {
			got += n.Self().Name
		}
	}
	if got != names {
		m.t.Errorf("%q are off the ring, want %q", got, names)
	}
}

// A link may be idle until long after it was cut, and in a large cluster no check may use it.
func TestCutLinkDiscoveryFailsNoCall(t *testing.T) {
	for _, kind := range testenv.First(2, cutKinds) {
		t.Run(kind.name, func(t *testing.T) {
			simulate(t, func(_ *testing.T, s simulation) {
				m := startMesh(s, 3, nil)
				m.cut(kind, "bc")
				m.wantAllCalls()
			})
		})
	}
}

func TestFlappingLinkStaysRelayed(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		m := startMesh(s, 3, nil)
		changes := m.logged("ring changed")
		for range 8 {
			m.cut(dropsAll, "bc")
			m.wantAllCalls()
			time.Sleep(6 * time.Second)
			m.repair()
			time.Sleep(12 * time.Second)
		}
		if got := m.logged("the link from b to c works again"); got > 2 {
			t.Errorf("b has returned to the direct route %d times", got)
		}
		m.wantRingChanges(changes, 0)
	})
}

func TestACutLinkAppliesEachUpdateOnceWhileItsRelayCrashes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := startMesh(s, 4, nil)
		m.cut(cutKind{refuses: true}, "bc")
		time.Sleep(cutSettles)
		key := ownedBy(m.nodes[2], "single", 1)[0]
		via := m.nodes[hook.Of(m.nodes[1].Stats()).CutLinks[0].Via[0]-'a']
		var all sync.WaitGroup
		all.Go(func() {
			time.Sleep(50 * time.Millisecond)
			via.Close()
		})
		for range 10 {
			all.Go(func() {
				for range 30 {
					increment(t, m.single[1:2], key, 1)
				}
			})
		}
		all.Wait()
		mustGet(t, m.single[2], key, "300")
	})
}

func TestACutLinkCarriesLargeValuesAndLongKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := startMesh(s, 3, nil)
		groups := nodetest.Group(t, m.nodes[1:], "large", node.GroupConfig{Replicas: 2, MaxKeyBytes: 20 << 10})
		m.cut(dropsAll, "bc") // and the relay lacks the group
		time.Sleep(10 * time.Second)
		for i, key := range meshKeys[:12] {
			value := strings.Repeat(key, 20<<10)
			if i%2 == 0 {
				key += strings.Repeat("k", 17<<10) // too long for a frame
			}
			_, err := groups[0].Get(t.Context(), key)
			if !errors.Is(err, node.ErrNotFound) {
				t.Fatalf("Get of a missing key: %.200v", err)
			}
			mustSet(t, groups[0], key, value)
			mustGet(t, groups[1], key, value)
			mustGet(t, groups[0], key, value)
		}
	})
}

func TestACutLinkIsNotReportedForAMemberThatStalls(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var stalling *stopper
		m := startMesh(s, 3, func(i int, cfg *node.Config) {
			if i == 2 {
				stalling = stoppable(cfg.Listener)
				cfg.Listener = stalling
			}
		})
		key := ownedBy(m.nodes[2], "single", 1)[0]
		stop := every(100*time.Millisecond, func() { _, _ = m.single[1].Update(t.Context(), key, count(1)) })
		for i := 0; i < 100; i += testenv.Size(10, 1) { // the stalls end at all stages of the probes
			stalling.stop()
			time.Sleep(time.Second + time.Duration(i)*25*time.Millisecond)
			stalling.resume()
			time.Sleep(300 * time.Millisecond)
		}
		stop()
		if m.logged("is cut") > 0 {
			t.Errorf("a cut is logged: %s%s", m.logs[0], m.logs[1])
		}
	})
}

// Only c has access to the origin, and b reaches c only through a. The members need a quorum.
func TestACutLinkCarriesDelegatedLoadsAndQuorumPolls(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := newMesh(s, func(_ int, cfg *node.Config) { cfg.MinMembers = 3 })
		var rows []*node.Group
		for i := range 3 {
			m.add()
			load := func(ctx context.Context, key string) (node.Value, error) {
				if i != 2 {
					return node.Value{}, errPassword
				}
				return m.load(ctx, key)
			}
			rows = append(rows, nodetest.Group(t, m.nodes[i:], "rows", node.GroupConfig{Load: load})...)
		}
		nodetest.WaitAgreed(t, m.nodes...)
		m.cut(dropsAll, "bc")
		time.Sleep(10 * time.Second)
		keys := ownedBy(m.nodes[1], "rows", 10)
		for _, key := range keys {
			_, _ = rows[1].Get(t.Context(), key)
		}
		for writer := range rows {
			want := fmt.Sprint(m.row.Add(1))
			m.check(rows[writer].Remove(t.Context(), keys...))
			for _, key := range keys {
				for _, g := range rows {
					mustGet(t, g, key, want)
				}
			}
		}
		if got := rows[1].Stats().Owned.Entries; got != len(keys) {
			t.Errorf("b has cached %d of its %d keys", got, len(keys))
		}
		if len(m.relayed()) == 0 { // each end notices the cut only when it sends
			t.Error("no request was relayed")
		}
	})
}

// A relay signs what it forwards, so it must forward nothing for a client.
func TestARelayServesNoClient(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.stoppablePeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		mustSet(t, groups[0], "Tom", "630")
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		envelope := "\x00relay\x00" + nodes[1].Self().Name + "\x000\x00\x00scores"
		_, getErr := client.Get(t.Context(), envelope, "Tom")
		setErr := client.Set(t.Context(), envelope, "Tom", node.Value{Data: []byte("0")})
		if !errors.Is(getErr, node.ErrUnknownGroup) || !errors.Is(setErr, node.ErrUnknownGroup) {
			t.Errorf("Get: %v, Set: %v, want ErrUnknownGroup", getErr, setErr)
		}
	})
}
