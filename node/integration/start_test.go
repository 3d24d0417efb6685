package integration_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestNodeReportsChangedHostAddress(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		machine := func(ips ...string) *[]net.Addr {
			var all []net.Addr
			for _, ip := range ips {
				all = append(all, &net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(24, 32)})
			}
			return &all
		}
		var has atomic.Pointer[[]net.Addr]
		has.Store(machine("127.0.0.1", "172.17.0.1", "10.0.0.1"))
		var logs logBuffer
		cfg := node.Config{Advertise: "10.0.0.1:80", Gossip: "10.0.0.1:7946", Insecure: true, Logger: zerolog.New(&logs)}
		machineOf(&cfg).Gossip, machineOf(&cfg).Dial = s.net.Host(netip.MustParseAddr("10.0.0.1")), s.dial
		machineOf(&cfg).Addrs = func() ([]net.Addr, error) { return *has.Load(), nil }
		n := newNode(t, cfg)

		has.Store(machine("127.0.0.1", "172.17.0.1")) // the network is down
		time.Sleep(time.Minute)
		has.Store(machine("127.0.0.1", "172.17.0.1", "10.0.0.1"))
		time.Sleep(time.Minute)
		select {
		case <-n.AddressLost():
			t.Fatal("its address is lost when the network was down for a minute")
		default:
		}
		has.Store(machine("127.0.0.1", "172.17.0.1", "10.0.0.2"))
		select {
		case <-n.AddressLost():
		case <-time.After(3 * time.Second):
			t.Error("its address is not lost when the machine has another one")
		}
		settle()
		if !strings.Contains(logs.String(), "must be restarted") {
			t.Errorf("it does not say so: %s", logs.String())
		}
	})
}

func TestWildcardBindUsesAdvertisedFamily(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("this machine has no IPv6")
	} else {
		l.Close()
	}
	for bound, advertised := range map[string]string{"0.0.0.0:0": "::1", "[::]:0": "127.0.0.1"} {
		t.Run(bound, func(t *testing.T) {
			nodes := nodetest.Start(t, 2, func(_ int, cfg *node.Config) {
				*cfg = node.Config{Listen: bound, Gossip: bound, Advertise: advertised, Insecure: true}
			})
			o := echo()
			for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load}) {
				mustEcho(t, g, testKeys(20))
			}
			if n := o.calls.Load(); n != 20 {
				t.Errorf("%d loads of 20 keys", n)
			}
		})
	}
}

func TestUnreachableAdvertiseAddressIsRejected(t *testing.T) {
	for name, test := range map[string]struct {
		cfg  node.Config
		says string
	}{
		"a host's name for loopback": {
			node.Config{Listen: "localhost:0", Gossip: elsewhere + ":7946"}, ", which other machines cannot reach; use this machine's IP address or 0.0.0.0",
		},
		"a host's name for loopback, gossip on every address": {
			node.Config{Listen: "localhost:0", Gossip: "0.0.0.0:0"}, ", which other machines cannot reach; use this machine's IP address or 0.0.0.0",
		},
		"HTTP on loopback": {
			node.Config{Listen: "127.0.0.1:0", Gossip: elsewhere + ":7946"}, "Listen is the loopback address 127.0.0.1:",
		},
		"HTTP on loopback, another address advertised": {
			node.Config{Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0", Advertise: elsewhere}, "set Listen to " + elsewhere + ":",
		},
		"gossip on loopback, another address advertised": {
			node.Config{Listen: ":0", Gossip: "127.0.0.1:7946", Advertise: elsewhere},
			"Gossip is the loopback address 127.0.0.1:7946, which other machines cannot reach; set Gossip to " + elsewhere + ":7946 or 0.0.0.0:7946",
		},
	} {
		for _, foreign := range []bool{false, true} {
			test.cfg.Insecure, test.cfg.AllowForeignHTTP = true, foreign
			n, err := node.New(test.cfg)
			if err == nil {
				n.Close()
				t.Errorf("%s, foreign HTTP addresses allowed %v: was accepted", name, foreign)
			} else if !strings.Contains(err.Error(), test.says) || strings.Contains(err.Error(), "foreign") {
				t.Errorf("%s: the error does not say %q, or has a bad hint: %v", name, test.says, err)
			}
		}
	}
}

// Debian resolves a machine's own name to 127.0.1.1. Allowing foreign HTTP addresses would not
// help, so the error must not suggest that.
func TestOtherLoopbackNameIsReportedAsCause(t *testing.T) {
	_, err := node.New(node.Config{Listen: "localhost:0", Gossip: "127.0.0.2:0"})
	if err == nil || !strings.Contains(err.Error(), ", which other machines cannot reach; use this machine's IP") {
		t.Errorf("a name for another IP of loopback than that of gossip: %v", err)
	}
}

func TestNodeMayAdvertiseProxyOrNATAddress(t *testing.T) {
	for name, cfg := range map[string]node.Config{
		"a proxy":                 {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Advertise: elsewhere + ":80"},
		"translated addresses":    {Listen: "0.0.0.0:0", Gossip: "0.0.0.0:0", Advertise: elsewhere, Insecure: true},
		"HTTP open, not gossip":   {Listen: "0.0.0.0:0", Gossip: "127.0.0.1:0", Insecure: true},
		"gossip open, not HTTP":   {Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0", Insecure: true},
		"a name, all on one host": {Listen: "localhost:0", Gossip: "127.0.0.1:0"},
	} {
		n, err := node.New(cfg)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		n.Close()
	}
}

func TestNodeWarnsOfPossiblyUnreachableAddress(t *testing.T) {
	for says, cfg := range map[string]node.Config{
		"members on other machines cannot join": {Gossip: "0.0.0.0:0", Insecure: true},
		"set Listen to 127.0.0.2:":              {Advertise: "127.0.0.2"},
		"set Gossip to 127.0.0.2:":              {Gossip: "127.0.0.1:0", Advertise: "127.0.0.2"},
		"":                                      {Gossip: "127.0.0.1:0", Advertise: "127.0.0.1"},
	} {
		var logs logBuffer
		cfg.Listen, cfg.Logger = "127.0.0.1:0", zerolog.New(&logs).Level(zerolog.WarnLevel)
		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		if says == "" && logs.String() != "" || !strings.Contains(logs.String(), says) {
			t.Errorf("it says %q, want %q", logs.String(), says)
		}
	}
}

func TestListenerSurvivesFailedNew(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	taken := listener.Addr().String()
	for name, cfg := range map[string]node.Config{
		"two listeners":       {Listen: "127.0.0.1:0"},
		"a bad config":        {Weight: -1},
		"no host to be found": {Advertise: "localhost"},
		"an open port":        {Gossip: "0.0.0.0:0"},
		"bad certificates":    {TLSFiles: node.TLSFiles{Cert: "none.pem", Key: "none.pem", CA: "none.pem"}},
		"a taken client port": {ClientListen: taken},
		"a taken gossip port": {Gossip: taken},
		"a name too long":     {Gossip: "127.0.0.1:0", Name: strings.Repeat("n", 600)},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Listener = listener
			if n, err := node.New(cfg); err == nil {
				n.Close()
				t.Fatal("was accepted")
			}
			client, err := net.Dial("tcp", taken)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			served, err := listener.Accept()
			if err != nil {
				t.Fatal(err)
			}
			served.Close()
		})
	}
	descriptors := countDescriptors(t)
	for range 10 { // New must also close the listener that it opens itself
		if _, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: taken}); err == nil {
			t.Fatal("was accepted")
		}
	}
	waitFor(t, "what New opened is closed", func() bool { return countDescriptors(t) <= descriptors })
}

func TestNodeMountsInCustomServer(t *testing.T) {
	var nodes []*node.Node
	for range 2 {
		server := httptest.NewUnstartedServer(nil)
		n, err := node.New(node.Config{Advertise: server.Listener.Addr().String(), Gossip: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		server.Config.Handler = n.Handler()
		server.Start()
		defer server.Close()
		nodes = append(nodes, n)
	}
	join(t, nodes[0], nodes[1])
	nodetest.WaitAgreed(t, nodes...)
	reachEachOther(t, nodes)
}

func TestGroupsCreatedAfterStartSurviveDeploy(t *testing.T) {
	for _, setUp := range testenv.First(1, []time.Duration{time.Second, 0, 10 * time.Millisecond, 10 * time.Second, 2 * time.Minute}) {
		for _, size := range testenv.First(2, []struct{ members, replicas int }{{3, 2}, {1, 1}, {3, 1}, {2, 2}}) {
			t.Run(fmt.Sprint(setUp, size), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					c := newShop(s, size.members, 200, size.replicas, time.Millisecond)
					stop := c.serve(max(setUp/100, time.Millisecond))
					for _, old := range c.pods() {
						p := c.startWithoutGroups(old.Self().GossipAddr)
						time.Sleep(setUp)
						c.createGroups(p)
						waitFor(t, "readiness", func() bool { return p.Ready() == nil })
						c.admit(p)
						c.leave(old)
					}
					stop()
					c.check()
					if loads := int(c.origin.calls.Load()); loads != len(c.keys) {
						t.Errorf("%d loads of %d rows", loads, len(c.keys))
					}
				})
			})
		}
	}
}

func TestStartKeepsTryingASeedThatIsDown(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		f := &fleet{t: t, net: s.net}
		early := f.startWithoutGroups(" 10.0.0.2:7946, ")
		if early.Ready() == nil {
			t.Error("the member is ready without its seed")
		}
		f.start()
		waitFor(t, "the join", func() bool { return early.Ready() == nil && len(early.Members()) == 2 })
	})
}

func TestStartRefusesSeedsThatCanNeverWork(t *testing.T) {
	open := nodetest.Start(t, 1)[0]
	closed := nodetest.Start(t, 1, func(_ int, cfg *node.Config) {
		cfg.Secret, cfg.RequireAuth, cfg.Encryption = []byte("the secret of another cluster"), true, node.EncryptionRequired
	})[0]
	for seed, want := range map[string]string{
		"127.0.0.1:1,127.0.0.1:x": "invalid seed",
		"10.0.0.2":                "to join other machines, set Secret",
		open.Self().HTTPAddr:      "needs the seed's Gossip address",
		closed.Self().HTTPAddr:    "needs the seed's Gossip address",
	} {
		cfg := node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Seeds: []string{seed}, Logger: zerolog.Nop()}
		if !strings.HasPrefix(seed, "127.") { // no packet leaves this machine, even if the test fails
			machineOf(&cfg).Gossip = simnet.New(simnet.Config{}).Host(netip.MustParseAddr("127.0.0.1"))
		}
		if _, err := node.Start(t.Context(), cfg); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", seed, err, want)
		}
	}
}

func TestStartKeepsTryingASeedWhoseSidecarAnswers(t *testing.T) {
	sidecar := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no healthy upstream", http.StatusServiceUnavailable)
	}))
	defer sidecar.Close()
	cfg := node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Seeds: []string{sidecar.Listener.Addr().String()}, Logger: zerolog.Nop()}
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.Ready(); !strings.Contains(fmt.Sprint(err), "sidecar") {
		t.Errorf("got %v", err)
	}
}

func TestAGossipPortWithoutAnIPMeansAllInterfaces(t *testing.T) {
	cfg := node.Config{Listen: "127.0.0.1:0", Gossip: ":7946", Advertise: "127.0.0.1"}
	machineOf(&cfg).Gossip = simnet.New(simnet.Config{}).Host(loopback) // opens no real port
	if _, err := node.New(cfg); !strings.Contains(fmt.Sprint(err), "reachable from other machines") {
		t.Errorf("without a secret: %v", err)
	}
	cfg.Secret = []byte("a secret of sufficient length")
	if err := cfg.Check(); err != nil {
		t.Errorf("with a secret: %v", err)
	}
}

func TestNewIsNotReadyWithSeedsThatItHasNotTried(t *testing.T) {
	n := nodetest.Start(t, 1, func(_ int, cfg *node.Config) { cfg.Seeds = []string{"127.0.0.1:1"} })[0]
	if err := n.Ready(); !strings.Contains(fmt.Sprint(err), "node.Start") {
		t.Errorf("got %v", err)
	}
}

// The older member enters the ring first, and then is there alone for a moment.
func TestOlderMemberIsReadyOnceSeedIsOnRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		f := &fleet{t: t, net: s.net}
		older := f.startWithoutGroups("10.0.0.2:7946")
		time.Sleep(time.Millisecond)
		seed := f.start()
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 10 * time.Millisecond} })
		for began := time.Now(); older.Ready() != nil && time.Since(began) < time.Minute; {
			time.Sleep(time.Millisecond)
		}
		if members := older.Members(); len(members) != 2 || members[0].Draining || members[1].Draining {
			t.Errorf("it is ready with the members %+v; its seed is %s", members, seed.Self().Name)
		}
	})
}
