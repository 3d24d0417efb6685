package integration_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// trafficKind makes one kind of request, in a cluster of at least two members.
type trafficKind struct {
	name        string
	shows       string // the marker that is visible without encryption
	needsGossip bool
	run         func(c *proxiedCluster, a, b *proxiedMember)
}

var trafficKinds = []trafficKind{
	{name: "Get", shows: valueMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.check(second(a.loaded.Get(c.t.Context(), b.newKey(b.loaded, 0))))
	}},
	{name: "GetMany", shows: keyMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.check(second(a.loaded.GetMany(c.t.Context(), []string{b.newKey(b.loaded, 0), b.newKey(b.loaded, 0)})))
	}},
	{name: "Set", shows: valueMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.store(a.single, b.newKey(b.single, 0), smallValue)
	}},
	{name: "Update", shows: keyMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		mustUpdate(c.t, a.single, b.newKey(b.single, 0), count(1))
	}},
	{name: "Remove", shows: keyMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.check(a.loaded.Remove(c.t.Context(), b.newKey(b.loaded, 0)))
	}},
	{name: "RemovePrefix", shows: keyMarker, run: func(c *proxiedCluster, a, _ *proxiedMember) {
		c.check(a.loaded.RemovePrefix(c.t.Context(), keyMarker))
	}},
	{name: "Purge", shows: groupMarker, run: func(c *proxiedCluster, a, _ *proxiedMember) {
		c.check(a.loaded.Purge(c.t.Context()))
	}},
	{name: "long keys", shows: url.PathEscape(keyMarker + "/ü "), run: useLongKeys},
	{name: "large values", shows: valueMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.check(c.setAndGet(a.single, b.newKey(b.single, 0), largeValue, time.Minute))
	}},
	{name: "replicas", shows: valueMarker, run: func(c *proxiedCluster, a, b *proxiedMember) {
		for _, shape := range requestShapes {
			key := a.newKey(a.replicated, shape.keyPadding)
			c.store(a.replicated, key, shape.valueBytes)
			awaitHeld(c.t, b.replicated, key)
		}
	}},
	{name: "revocation", shows: keyMarker, needsGossip: true, run: revokeCopies},
	{name: "client", shows: valueMarker, run: useClient},
	{name: "pages", shows: url.QueryEscape(keyMarker + "/ü "), run: func(c *proxiedCluster, a, b *proxiedMember) {
		c.readPage(hook.Of(a.Node), b)
		c.readPage(hook.Of(c.client(b, c.setting)), b)
	}},
	{name: "handoff", shows: valueMarker, run: joinAndLeaveWithEntries},
	{name: "snapshots", shows: groupMarker, needsGossip: true, run: restartFromSnapshots},
}

func (c *proxiedCluster) store(g *node.Group, key string, size int) {
	c.t.Helper()
	c.check(g.Set(c.t.Context(), key, markedValue(key, size)))
}

func awaitHeld(t *testing.T, g *node.Group, key string) {
	t.Helper()
	waitFor(t, "the member holds the key", func() bool {
		_, held := hook.Of(g).Held(key)
		return held
	})
}

func useLongKeys(c *proxiedCluster, a, b *proxiedMember) {
	ctx := c.t.Context()
	key := b.newKey(b.single, longKey)
	c.check(c.setAndGet(a.single, key, largeValue, time.Minute))
	c.check(second(a.single.GetMany(ctx, []string{key, b.newKey(b.single, longKey)})))
	c.check(a.single.Remove(ctx, key))
	c.check(second(a.single.Update(ctx, key, count(1))))
	c.check(a.single.RemovePrefix(ctx, key))
}

func revokeCopies(c *proxiedCluster, a, b *proxiedMember) {
	key := b.newKey(b.loaded, 0)
	waitFor(c.t, "the key is borrowed", func() bool {
		c.check(second(a.loaded.Get(c.t.Context(), key)))
		held, _ := hook.Of(a.loaded).Held(key)
		return node.Source(held.From) == node.SourceHot
	})
	mustSet(c.t, b.loaded, key, valueMarker)
	mustGet(c.t, a.loaded, key, valueMarker)
}

func useClient(c *proxiedCluster, _, b *proxiedMember) {
	ctx := c.t.Context()
	client := c.client(b, c.setting)
	group := b.single.Name()
	for _, shape := range requestShapes {
		key := b.newKey(b.single, shape.keyPadding)
		c.check(c.setAndGet(clientGroup{client, group}, key, shape.valueBytes, time.Minute))
		c.check(second(client.GetMany(ctx, group, []string{key})))
		c.check(second(client.GetItem(ctx, group, key)))
		c.check(client.Remove(ctx, group, key))
		c.check(second(client.Update(ctx, group, key, count(1))))
		c.check(client.RemovePrefix(ctx, group, key))
	}
	c.check(client.Purge(ctx, b.loaded.Name()))
	c.check(hook.Of(client).Unencrypted())
}

func (c *proxiedCluster) readPage(through http.RoundTripper, m *proxiedMember) {
	key := m.newKey(m.single, 0)
	address := "http://" + m.Self().HTTPAddr + "/debug/key?key=" + url.QueryEscape(key)
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, address, nil)
	c.check(err)
	reply, err := through.RoundTrip(request)
	c.check(err)
	defer reply.Body.Close()
	page, err := io.ReadAll(reply.Body)
	c.check(err)
	if !bytes.Equal(page, markedValue(key, smallValue).Data) {
		c.t.Errorf("the page is %s: %.100q", reply.Status, page)
	}
}

// storeLocally stores entries of all shapes, and returns their keys. On a static list that causes
// traffic, but without the values.
func (c *proxiedCluster) storeLocally(m *proxiedMember, rounds int) (keys []string) {
	for range rounds {
		for _, shape := range requestShapes {
			key := m.newKey(m.single, shape.keyPadding)
			c.store(m.single, key, shape.valueBytes)
			keys = append(keys, key)
		}
	}
	return keys
}

func joinAndLeaveWithEntries(c *proxiedCluster, a, _ *proxiedMember) {
	keys := c.storeLocally(a, 4)
	joiner := c.add("joiner", c.setting, func(cfg *node.Config) { cfg.Weight = 10 })
	for _, key := range keys {
		if joiner.Owners(a.single.Name(), key, 1)[0].Name == joiner.Self().Name {
			awaitHeld(c.t, joiner.single, key)
		}
	}
	keys = append(keys, c.storeLocally(joiner, 1)...)
	c.leave(joiner)
	for _, key := range keys {
		c.check(second(a.single.Get(c.t.Context(), key)))
	}
}

func restartFromSnapshots(c *proxiedCluster, a, b *proxiedMember) {
	keys := c.storeLocally(a, 1)
	c.leave(a, b)
	c.add(a.name, c.setting)
	restarted := c.add(b.name, c.setting)
	for _, key := range keys {
		waitFor(c.t, "the entry is restored", func() bool { return second(restarted.single.Get(c.t.Context(), key)) == nil })
	}
}

// runTraffic makes each kind of request in turn. around must call run.
func (c *proxiedCluster) runTraffic(around func(kind trafficKind, run func())) {
	for _, kind := range trafficKinds {
		if !c.static || !kind.needsGossip {
			around(kind, func() { kind.run(c, c.members[0], c.members[1]) })
		}
	}
}

func TestEncryptionHidesEveryKindOfRequestFromAProxy(t *testing.T) {
	for _, setup := range testenv.First(2, []proxiedSetup{
		{setting: node.EncryptionAuto, loopback: true},
		{setting: node.EncryptionAuto, loopback: true, static: true},
		{setting: node.EncryptionRequired, loopback: true},
		{setting: node.EncryptionRequired, loopback: true, static: true},
	}) {
		setup.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			c.runTraffic(func(kind trafficKind, run func()) {
				t.Log(kind.name)
				run()
			})
			c.wantNothingVisible()
			// This also finds what has no marker, such as the hash of a key.
			for _, conn := range c.recorded() {
				header, rest, _ := strings.Cut(conn.sent.String(), "\r\n\r\n")
				isProbe := strings.HasPrefix(header, "HEAD /_gocache/ ")
				isAbandoned := header == "" || (conn.upgrade.Load() && rest == "")
				if !conn.encrypted.Load() && !isProbe && !isAbandoned {
					t.Errorf("a connection is not encrypted: %.300q", conn.sent.String())
				}
			}
		})
	}
}

// This is the control: the proxies do see each kind of request.
func TestEncryptionOffShowsEveryKindOfRequestToAProxy(t *testing.T) {
	for _, static := range []bool{false, true} {
		proxiedSetup{setting: node.EncryptionOff, static: static}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			c.runTraffic(func(kind trafficKind, run func()) {
				before := c.count(kind.shows)
				run()
				if c.count(kind.shows) == before {
					t.Errorf("%s: the proxies have not seen %q", kind.name, kind.shows)
				}
			})
		})
	}
}

// loadWithAllShapes writes and reads keys of the owners by each kind of connection, until stop. No
// request may fail.
func (c *proxiedCluster) loadWithAllShapes(g getSetter, interval time.Duration, owners ...*proxiedMember) (stop func()) {
	return every(interval, func() {
		owner := anyOf(owners)
		inParallel(requestShapes, func(shape requestShape) {
			err := c.setAndGet(g, owner.newKey(owner.single, shape.keyPadding), shape.valueBytes, 5*time.Second)
			if err != nil {
				c.t.Errorf("%+v: %.300v", shape, err)
			}
		})
	})
}

// delayPackets makes requests and handshakes last, so that changes meet them.
func (c *proxiedCluster) delayPackets(delay time.Duration) {
	c.sim.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: delay} })
}

func TestEncryptionFailsNoRequestWhileTheSecretIsRotated(t *testing.T) {
	before, after := proxiedSecret, []byte("the next secret")
	for _, setup := range testenv.First(1, []proxiedSetup{{setting: node.EncryptionAuto, static: true}, {setting: node.EncryptionRequired}}) {
		setup.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			c.delayPackets(2 * time.Millisecond)
			a, b := c.members[0], c.members[1]
			client := c.client(a, c.setting)
			stops := []func(){
				c.loadWithAllShapes(a.single, 19*time.Millisecond, b),
				c.loadWithAllShapes(clientGroup{client, a.single.Name()}, 23*time.Millisecond, a),
			}
			for _, secrets := range [][][]byte{{before, after}, {after, before}, {after}} {
				for _, set := range []func([]byte, ...[]byte) error{a.SetSecrets, client.SetSecrets, b.SetSecrets} {
					time.Sleep(30 * time.Millisecond)
					c.check(set(secrets[0], secrets[1:]...))
				}
			}
			time.Sleep(50 * time.Millisecond)
			inParallel(stops, func(stop func()) { stop() })
			c.wantNothingVisible()
			stale := clientGroup{c.client(a, c.setting), a.single.Name()}
			if errs := c.exchange(stale, a, time.Second); len(errs) < len(requestShapes) {
				t.Errorf("a client with the old secret fails only with %v", errs)
			}
		})
	}
}

// No request may fail.
func TestEncryptionChangesInRollingRestart(t *testing.T) {
	// Each setting is followed by each other one.
	settings := []node.Encryption{
		node.EncryptionAuto, node.EncryptionRequired, node.EncryptionOff, node.EncryptionAuto,
		node.EncryptionOff, node.EncryptionRequired, node.EncryptionAuto,
	}
	proxiedSetup{setting: settings[0]}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
		c.delayPackets(time.Millisecond)
		for _, setting := range settings[1:] {
			t.Log("changing to", setting)
			for range 2 {
				leaving, staying := c.members[0], c.members[1]
				stop := c.loadWithAllShapes(staying.single, 200*time.Millisecond, staying)
				c.leave(leaving)
				restarted := c.add(leaving.name, setting)
				stop()
				c.check(errors.Join(c.exchange(staying.single, restarted, time.Second)...))
				c.check(errors.Join(c.exchange(restarted.single, staying, time.Second)...))
				c.check(staying.single.Purge(t.Context())) // this keeps the handoffs small
			}
			before := c.count(valueMarker)
			c.check(errors.Join(c.exchange(c.members[0].single, c.members[1], time.Second)...))
			if visible := c.count(valueMarker) > before; visible != (setting == node.EncryptionOff) {
				t.Errorf("with %v, values are visible: %v", setting, visible)
			}
		}
	})
}

// A client, and a member on a static list, do not know that a peer has restarted.
func TestEncryptionFollowsARestartOnAStaticList(t *testing.T) {
	testenv.Long(t)
	all := []node.Encryption{node.EncryptionAuto, node.EncryptionRequired, node.EncryptionOff}
	for _, own := range all {
		proxiedSetup{setting: own, static: true}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			client := clientGroup{c.client(c.members[1], own), c.members[1].single.Name()}
			for _, i := range []int{0, 1, 2, 0, 2, 1, 0} {
				staying := c.members[0]
				restarted := c.restartBehindItsProxy(c.members[1], all[i])
				time.Sleep(time.Second)
				// No new session has told the senders of the setting yet.
				for _, g := range []getSetter{staying.single, client} {
					if err := c.setAndGet(g, restarted.newKey(restarted.single, longKey), smallValue, time.Second); err != nil {
						t.Errorf("%T, after a restart with %v: %.300v", g, all[i], err)
					}
				}
				c.check(c.setAndGet(staying.single, restarted.newKey(restarted.single, 0), smallValue, time.Second))
				before := c.count(valueMarker)
				c.check(errors.Join(c.exchange(staying.single, restarted, time.Second)...))
				eitherRequires := own == node.EncryptionRequired || all[i] == node.EncryptionRequired
				bothPrefer := own == node.EncryptionAuto && all[i] == node.EncryptionAuto
				if visible := c.count(valueMarker) > before; visible == (eitherRequires || bothPrefer) {
					t.Errorf("after a restart with %v, values are visible: %v", all[i], visible)
				}
			}
		})
	}
}

// restartBehindItsProxy replaces the last member of a static list with one at the same address.
func (c *proxiedCluster) restartBehindItsProxy(m *proxiedMember, setting node.Encryption) *proxiedMember {
	c.check(errors.Join(m.Close(), m.proxy.Close()))
	c.members = c.members[:len(c.members)-1]
	settle()
	return c.add(m.name, setting, func(cfg *node.Config) { cfg.Advertise = m.Self().HTTPAddr })
}

func TestEncryptionRequiredHoldsOnTheSecondHopOfARelay(t *testing.T) {
	for _, test := range []struct {
		name           string
		sender, target node.Encryption
		blocked        bool // upgrades between the relay and the target
		works, visible bool
	}{
		{name: "the target encrypts", sender: node.EncryptionRequired, target: node.EncryptionAuto, works: true},
		{name: "the target has off", sender: node.EncryptionRequired, target: node.EncryptionOff},
		{name: "upgrades are blocked", sender: node.EncryptionRequired, target: node.EncryptionAuto, blocked: true},
		{name: "upgrades are blocked, with auto", sender: node.EncryptionAuto, target: node.EncryptionAuto, blocked: true},
		{name: "control", sender: node.EncryptionAuto, target: node.EncryptionOff, works: true, visible: true},
	} {
		proxiedSetup{setting: node.EncryptionAuto}.run(t, 1, func(t *testing.T, c *proxiedCluster) {
			target := c.add("target", test.target)
			link := &cuttableLink{to: target.Self().HTTPAddr, dial: c.dial}
			sender := c.add("sender", test.sender, func(cfg *node.Config) { machineOf(cfg).Dial = link.Dial })
			link.cut.Store(true)
			c.setAlteration(func(p piece) []byte {
				if test.blocked && bytes.Contains(p.data, []byte("Gocache-Member: target")) {
					return blockades[0].alter(p)
				}
				return p.data
			})
			time.Sleep(time.Second)
			errs := c.exchange(sender.single, target, 2*time.Second)
			if test.works && errs != nil {
				t.Errorf("%s: want relayed requests, got %v", test.name, errs)
			}
			visible := c.count(keyMarker)+c.count(valueMarker) > 0
			if visible != test.visible {
				t.Errorf("%s: keys or values are visible: %v", test.name, visible)
			}
		})
	}
}

// cuttableLink refuses new connections to one address once it is cut.
type cuttableLink struct {
	to   string
	dial func(ctx context.Context, network, addr string) (net.Conn, error)
	cut  atomic.Bool
}

func (l *cuttableLink) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if addr == l.to && l.cut.Load() {
		return nil, syscall.EHOSTUNREACH // a refusal on loopback would be evidence of a crash
	}
	return l.dial(ctx, network, addr)
}

// The clock of a synctest bubble shows the year 2000, and the member runs outside of it.
func TestEncryptionDoesNotDependOnClocks(t *testing.T) {
	proxiedSetup{setting: node.EncryptionRequired, static: true, loopback: true}.run(t, 1, func(t *testing.T, c *proxiedCluster) {
		m := c.members[0]
		cfg := node.ClientConfig{Server: m.Self().HTTPAddr, Secret: proxiedSecret}
		clientMachineOf(&cfg).Dial = func(_ context.Context, network, addr string) (net.Conn, error) {
			conn, err := net.Dial(network, addr)
			return struct{ net.Conn }{conn}, err // a TCPConn is polled until time has passed
		}
		group := m.single.Name()
		synctest.Test(t, func(t *testing.T) {
			client := newClient(t, cfg)
			for _, shape := range requestShapes {
				key := keyMarker + strings.Repeat("k", shape.keyPadding)
				err := client.Set(t.Context(), group, key, markedValue(key, shape.valueBytes))
				if err = errors.Join(err, second(client.Get(t.Context(), group, key))); err != nil {
					t.Errorf("%+v: %.300v", shape, err)
				}
			}
		})
		c.wantNothingVisible()
	})
}

// A check of reachability takes four round trips: TCP, the upgrade, TLS and the request.
func TestEncryptionLetsDistantMembersFormACluster(t *testing.T) {
	proxiedSetup{}.run(t, 0, func(t *testing.T, c *proxiedCluster) {
		c.delayPackets(75 * time.Millisecond) // with the proxy, a round trip takes 300 ms
		for _, name := range []string{"m0", "m1", "m2"} {
			c.add(name, node.EncryptionAuto, func(cfg *node.Config) { cfg.GossipProfile = node.GossipWAN() })
		}
		time.Sleep(time.Minute)
		for _, m := range c.members {
			if log := m.log.String(); m.Self().Unreached || strings.Contains(log, "cannot reach") {
				t.Errorf("%s is not reached:\n%s", m.name, log)
			}
		}
	})
}
