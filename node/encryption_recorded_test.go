package node_test

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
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
		c.readPage(a.Node, b)
		c.readPage(c.client(b, c.setting), b)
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
		_, held := g.Held(key)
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
		held, _ := a.loaded.Held(key)
		return held.From == node.SourceHot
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
	c.check(client.Unencrypted())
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
