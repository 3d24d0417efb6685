package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestRequireAuthTakesASecretOrAToken(t *testing.T) {
	if _, err := node.New(node.Config{RequireAuth: true}); err == nil || !strings.Contains(err.Error(), "requires Secret or ClientToken") {
		t.Errorf("without either: %v", err)
	}
	for _, cfg := range []node.Config{{Secret: []byte("secret")}, {ClientToken: "t0ken"}} {
		cfg.RequireAuth = true
		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
	}
}

// Anybody could otherwise bypass the token as a member.
func TestANodeWithATokenAndNoSecretHasNoOtherMembers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		guarded := s.start(1, func(_ int, cfg *node.Config) { cfg.ClientToken = "t0ken" })[0]
		stranger := s.start(1)[0]
		for name, err := range map[string]error{
			"Seeds":      node.Config{ClientToken: "t0ken", Gossip: "127.0.0.1:0", Seeds: []string{"127.0.0.1:1"}}.Check(),
			"MinMembers": node.Config{ClientToken: "t0ken", Gossip: "127.0.0.1:0", MinMembers: 2}.Check(),
			"Join":       guarded.Join(t.Context(), stranger.Self().GossipAddr),
			"SetPeers":   guarded.SetPeers("http://" + stranger.Self().HTTPAddr),
		} {
			if err == nil || !strings.Contains(err.Error(), "set Secret on all members") {
				t.Errorf("%s: got %v", name, err)
			}
		}
		if err := stranger.Join(t.Context(), guarded.Self().GossipAddr); err == nil || len(guarded.Members()) != 1 {
			t.Errorf("a stranger's Join returned %v, and the node has %d members", err, len(guarded.Members()))
		}
	})
}

func TestMemberHostsAreRecognized(t *testing.T) {
	n := newNode(t, node.Config{Listen: "127.0.0.1:0"})
	r := httptest.NewRequest("GET", "/", nil)
	r.RemoteAddr = "127.0.0.6:4711"
	if n.CheckClient(r) == nil || hook.Of(n).MayBeMember(r) {
		t.Error("a stranger is let in")
	}
	other := newNode(t, node.Config{Listen: "127.0.0.1:0"})
	r.RemoteAddr = "127.0.0.1:4711"
	if hook.Of(n).MayBeMember(r) {
		t.Error("the node's own host counts")
	}
	if err := n.SetPeers("http://" + other.Self().HTTPAddr); err != nil || !hook.Of(n).MayBeMember(r) {
		t.Errorf("the host of a member does not count: %v", err)
	}
}

func TestIsLocalDecidesWhoNeedsNoSignature(t *testing.T) {
	const here, there = "127.0.0.1:4711", "192.0.2.1:4711"
	for _, strict := range []bool{false, true} {
		n := newNode(t, node.Config{Secret: []byte("secret"), ClientToken: "t0ken", RequireAuth: strict})
		for _, test := range []struct {
			from, name, value string
			local, refused    bool
		}{
			{here, "X-Other", "", false, false},
			{here, "Authorization", "Bearer t0ken", true, false},
			{here, "Authorization", "Bearer wrong", false, true},
			{here, "Via", "1.1 proxy", false, false},
			{here, "Accept-Language", "", false, true}, // httptest asks for example.com
			{there, "X-Other", "", false, false},
			{there, "Authorization", "Bearer t0ken", false, false},
		} {
			r := httptest.NewRequest("GET", "/", nil)
			r.RemoteAddr = test.from
			r.Header.Set(test.name, test.value)
			if local, err := hook.Of(n).IsLocal(r); local != test.local || (err != nil) != test.refused {
				t.Errorf("RequireAuth %v, from %s, %s %q: %v, %v", strict, test.from, test.name, test.value, local, err)
			}
		}
	}
}

func TestArcsMatchRing(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	const points = 1 << 12
	arcs, count := hook.Of(nodes[0]).Arcs(points), map[string]int{}
	for i, name := range hook.Of(nodes[2]).Arcs(points) {
		count[name]++
		if arcs[i] != name {
			t.Fatalf("point %d belongs to %s on one node, to %s on another", i, arcs[i], name)
		}
	}
	for _, n := range nodes {
		if got := count[n.Self().Name]; got < points/4 || got > points/2 {
			t.Errorf("%s owns %d of %d points, want about a third", n.Self().Name, got, points)
		}
	}
	if got := hook.Of(nodes[0]).Arcs(0); len(got) != 0 {
		t.Errorf("%d owners of no point", len(got))
	}
}

func TestAKeyIsAtOnePositionOnAllNodes(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	at := hook.Of(nodes[0]).Position("scores", "Tom")
	if at != hook.Of(nodes[1]).Position("scores", "Tom") || at == hook.Of(nodes[0]).Position("scores", "Jack") || at < 0 || at > 1 {
		t.Errorf("at %v, want one place from 0 to 1 that is Tom's", at)
	}
}

func TestHeldDescribesEntryWithoutCountingGet(t *testing.T) {
	nodes := nodetest.Start(t, 1)
	g := nodetest.Group(t, nodes, "notes", node.GroupConfig{})[0]
	if _, ok := hook.Of(g).Held("k"); ok {
		t.Error("holds what nobody put")
	}
	if err := g.Set(context.Background(), "k", node.Value{Data: []byte("text"), TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	held, ok := hook.Of(g).Held("k")
	if !ok || node.Source(held.From) != node.SourceLocal || held.Bytes != 4 || held.TTL <= 0 || held.TTL > time.Hour || held.Absent {
		t.Errorf("holds %+v, %v; want 4 bytes for an hour", held, ok)
	}
	if gets := g.Stats().Gets[node.SourceLocal]; gets != 0 {
		t.Errorf("%d Gets counted, want none", gets)
	}
}

func TestASecretIsChangedUnderLoad(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		before, after := []byte("before"), []byte("after")
		nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Secret = before })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr, Secret: before, AcceptSecrets: [][]byte{after}})
		if err := client.Set(t.Context(), "scores", "fixed", node.Value{}); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		var rounds atomic.Int64
		for i, g := range groups {
			load.Go(func() {
				for keys := testKeys(60)[20*i : 20*i+20]; ctx.Err() == nil; rounds.Add(1) {
					for _, key := range keys {
						if err := g.Set(t.Context(), key, node.Value{Data: []byte(key)}); err != nil {
							t.Errorf("Set: %v", err)
						}
						wantGet(t, g, key, key)
					}
				}
			})
		}
		// pass lets each node serve some requests with the changed secrets.
		pass := func() {
			for end := rounds.Load() + 9; rounds.Load() < end && !t.Failed(); {
				if _, err := client.Get(t.Context(), "scores", "fixed"); err != nil {
					t.Errorf("a client: %v", err)
				}
			}
		}
		for _, secrets := range [][][]byte{{before}, {before, after}, {after, before}, {after}} {
			for _, n := range nodes {
				if err := n.SetSecrets(secrets[0], secrets[1:]...); err != nil {
					t.Fatal(err)
				}
				pass()
			}
			if len(secrets) == 2 {
				if err := client.SetSecrets(secrets[0], secrets[1:]...); err != nil {
					t.Fatal(err)
				}
			}
		}
		stop()
		load.Wait()
		for _, g := range groups {
			for _, r := range g.Stats().PeerRequests {
				if r.Code != "ok" && r.Code != "not-found" {
					t.Errorf("%d requests to %s: %s", r.Count, r.Peer, r.Code)
				}
			}
		}
		nodetest.WaitAgreed(t, append(nodes, s.joining(nodes[1], after))...)
		stale := s.client(node.ClientConfig{Server: nodes[2].Self().HTTPAddr, Secret: before})
		if _, err := stale.Get(t.Context(), "scores", "a"); err == nil {
			t.Error("the old secret is still accepted")
		}
	})
}

// joining starts a node, and lets it join seed.
func (s simulation) joining(seed *node.Node, secret []byte) *node.Node {
	s.t.Helper()
	cfg := node.Config{Gossip: "127.0.0.1:0", Secret: secret}
	s.over(0, &cfg)
	n := newNode(s.t, cfg)
	mustJoin(s.t, n, seed.Self().GossipAddr)
	return n
}

func TestSecretsAreValidated(t *testing.T) {
	guarded := func(cfg *node.Config) { cfg.Secret = []byte("secret") }
	many := strings.Fields("1 2 3 4 5")
	for want, test := range map[string]struct {
		edit    func(*node.Config)
		secrets []string
	}{
		"adding the first secret": {func(*node.Config) {}, []string{"first"}},
		"removing the last one":   {guarded, []string{""}},
		"empty":                   {guarded, []string{"a", ""}},
		"too many secrets: got 5": {guarded, many},
		"":                        {guarded, []string{"fine", "fine", "secret"}},
	} {
		cfg := node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"}
		test.edit(&cfg)
		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		var secrets [][]byte
		for _, s := range test.secrets {
			secrets = append(secrets, []byte(s))
		}
		err = n.SetSecrets(secrets[0], secrets[1:]...)
		if fine := test.secrets[0] == "fine"; fine != (err == nil) || !fine && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", test.secrets, err, want)
		}
		n.Close()
		if err := n.SetSecrets([]byte("a")); err == nil {
			t.Error("a closed node takes secrets")
		}
	}
	if _, err := node.New(node.Config{AcceptSecrets: [][]byte{[]byte("a")}}); err == nil {
		t.Error("secrets to accept are taken without one to use")
	}
}

// A member has died, and a server that does not know the secret was started at its address. Until
// the others find that the member is dead, they send requests there.
func TestImpostorAtDeadMembersAddressIsRejected(t *testing.T) {
	for _, byHand := range []bool{false, true} {
		nodes := withSecret(t, byHand)
		o := echo()
		groups := nodetest.Group(t, nodes, "g", node.GroupConfig{Load: o.load})
		keys := ownedBy(nodes[2], "g", 50)
		var stranger yes
		if err := nodes[2].Close(); err != nil {
			t.Fatal(err)
		}
		stranger.standAt(t, nodes[2].Self().HTTPAddr)
		for _, key := range keys[:40] {
			mustGet(t, groups[0], key, key)
			mustGet(t, groups[1], key, key)
		}
		for _, key := range keys[40:] {
			waitFor(t, "the key has another owner", func() bool { return groups[0].Set(t.Context(), key, node.Value{Data: []byte("new")}) == nil })
			mustGet(t, groups[1], key, "new")
		}
		if n := stranger.told.Load(); n > 0 {
			t.Errorf("by hand: %v: the stranger was told %d keys or values", byHand, n)
		}
	}
}

// A member has died. A member of another cluster has got its address, and has the same name and
// secret, as after copying one manifest.
func TestForeignMemberAtDeadMembersAddressIsIsolated(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		start := func(gossip string) []*node.Node {
			return s.start(2, func(i int, cfg *node.Config) {
				if cfg.Name = fmt.Sprint("node", i); i == 1 {
					cfg.Gossip = gossip // with the same port, the clusters would merge
					packets, listener, err := s.net.Host(loopback).Listen(netip.AddrPortFrom(loopback, 80))
					if err != nil {
						t.Fatal(err)
					}
					cfg.Listener = portListener{listener, packets}
				}
			})
		}
		nodes := start("127.0.0.1:81")
		production := nodetest.Group(t, nodes, "g", node.GroupConfig{Load: echo().load})[0]
		keys := ownedBy(nodes[1], "g", 20)
		nodes[1].Close()
		reuser := start("127.0.0.1:82")
		staging := nodetest.Group(t, reuser, "g", node.GroupConfig{})
		mustSetAll(t, staging[0], keys, "staging")
		mustEcho(t, production, keys)
		for _, key := range keys {
			mustSet(t, production, key, "production")
			mustGet(t, staging[1], key, "staging")
		}
	})
}

// portListener frees its port of the simulated network when it is closed.
type portListener struct {
	net.Listener
	packets io.Closer
}

func (l portListener) Close() error { return errors.Join(l.Listener.Close(), l.packets.Close()) }

// withSecret starts three nodes with a secret. If byHand is true, they do not gossip.
func withSecret(t *testing.T, byHand bool) []*node.Node {
	t.Helper()
	secret := []byte("a secret of a cluster")
	if !byHand {
		return nodetest.Start(t, 3, func(_ int, cfg *node.Config) { cfg.Secret = secret })
	}
	var nodes []*node.Node
	var urls []string
	for range 3 {
		n := newNode(t, node.Config{Listen: "127.0.0.1:0", Secret: secret})
		nodes, urls = append(nodes, n), append(urls, n.Self().HTTPAddr)
	}
	for _, n := range nodes {
		if err := n.SetPeers(urls...); err != nil {
			t.Fatal(err)
		}
	}
	return nodes
}

// yes is a server that does not know the cluster's secret, and confirms every request.
type yes struct{ told atomic.Int32 } // counts requests that had keys or values

// ServeHTTP implements http.Handler.
func (y *yes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if strings.Contains(r.URL.Path, "key") || len(body) > 0 {
		y.told.Add(1)
	}
	if r.Method != http.MethodGet {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	io.WriteString(w, "text of a stranger")
}

// standAt serves y at an address that another server has used before.
func (y *yes) standAt(t *testing.T, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(y)
	s.Listener.Close()
	s.Listener = l
	s.Start()
	t.Cleanup(s.Close)
}

func TestASecretProtectsTheCluster(t *testing.T) {
	withSecret := func(secret string) func(int, *node.Config) {
		return func(_ int, cfg *node.Config) { cfg.Secret = []byte(secret) }
	}
	nodes := nodetest.Start(t, 2, withSecret("open sesame"))
	o := echo()
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
	for _, key := range testKeys(20) {
		mustGet(t, groups[0], key, key)
		mustGet(t, groups[1], key, key)
	}
	if n := o.calls.Load(); n != 20 {
		t.Errorf("%d loads of 20 keys: the members do not accept each other's requests", n)
	}
	stranger := nodetest.Start(t, 1, withSecret("something else"))[0]
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := stranger.Join(ctx, nodes[0].Self().GossipAddr); err == nil {
		t.Error("a node with another secret joined")
	}
	waitFor(t, "the stranger, who goes on trying, is counted", func() bool { return hook.Of(nodes[0].Stats()).GossipRefused.Strangers > 0 })
	// Clients on loopback need no secret.
	for secret, ok := range map[string]bool{"open sesame": true, "wrong": false, "": true} {
		client, err := node.NewClient(node.ClientConfig{Server: nodes[0].Self().HTTPAddr, Secret: []byte(secret)})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := client.Get(t.Context(), "scores", "Tom"); (err == nil) != ok {
			t.Errorf("a client with the secret %q: %v", secret, err)
		}
		client.Close()
	}
}

func TestSecretOfNULBytesIsRejected(t *testing.T) {
	nothing, good := make([]byte, 32), []byte("a secret of sixteen bytes or more")
	for name, cfg := range map[string]node.Config{
		"Secret": {Secret: nothing}, "one byte": {Secret: nothing[:1]}, "AcceptSecrets": {Secret: good, AcceptSecrets: [][]byte{nothing}},
	} {
		if n, err := node.New(cfg); err == nil || !strings.Contains(err.Error(), "only of NUL bytes") {
			t.Errorf("%s: node %v, error %v; want that there are only of NUL bytes", name, n, err)
		}
		if c, err := node.NewClient(node.ClientConfig{Server: "127.0.0.1:1", Secret: cfg.Secret, AcceptSecrets: cfg.AcceptSecrets}); err == nil {
			t.Errorf("%s: a client %v, want an error", name, c)
		}
	}
	n := newNode(t, node.Config{Secret: good})
	if n.SetSecrets(nothing) == nil || n.SetSecrets(good, nothing) == nil {
		t.Error("SetSecrets: no error")
	}
}

func TestExposedListenerNeedsSecret(t *testing.T) {
	for _, addr := range []string{":0", "0.0.0.0:0", "[::]:0"} {
		for field, cfg := range map[string]node.Config{
			"Listen":       {Listen: addr},
			"Gossip":       {Listen: "127.0.0.1:0", Gossip: addr},
			"ClientListen": {Listen: "127.0.0.1:0", ClientListen: addr},
		} {
			if n, err := node.New(cfg); err == nil {
				n.Close()
				t.Errorf("%s at %s: no error", field, addr)
			}
		}
	}
	protected := node.Config{Listen: "127.0.0.1:0", ClientListen: "0.0.0.0:0", Secret: []byte("a secret of sixteen bytes or more")}
	n, err := node.New(protected)
	if err != nil {
		t.Fatal(err)
	}
	n.Close()
}
