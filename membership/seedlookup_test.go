package membership_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// dialLog is a network that records to which addresses a member connects.
type dialLog struct {
	membership.Network
	dialed *sync.Map
}

func (n dialLog) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	n.dialed.Store(addr.String(), true)
	return n.Network.Dial(ctx, addr)
}

// memberAt returns the Config of a member in a simulated network with real time.
func memberAt(network *simnet.Network, addr string) membership.Config {
	ip := netip.MustParseAddrPort(addr).Addr()
	cfg := steady(addr)
	cfg.HTTPAddr = netip.AddrPortFrom(ip, 80).String()
	cfg.Bind = addr
	cfg.Network = network.Host(ip)
	return cfg
}

// publishHosts makes h1.domain to h3.domain the names of 10.0.0.1 to 10.0.0.3.
func publishHosts(t *testing.T, domain string) {
	for i := 1; i <= 3; i++ {
		publish(t, fmt.Sprintf("h%d.%s", i, domain), dnsName{ips: []netip.Addr{ipOf(i)}})
	}
}

func TestSeedFormsUseTheirRecords(t *testing.T) {
	t.Parallel()
	publishHosts(t, "forms.test")
	srv := []net.SRV{{Target: "h1.forms.test.", Port: 1001}, {Target: "h1.forms.test.", Port: 1002}, {Target: "h2.forms.test.", Port: 2001}}
	for _, name := range []string{"both.forms.test", "_gossip._tcp.forms.test", "cache.service.forms.test"} {
		publish(t, name, dnsName{ips: []netip.Addr{ipOf(3)}, srv: srv})
	}
	publish(t, "srv.forms.test", dnsName{srv: srv})
	publish(t, "_ips._tcp.forms.test", dnsName{ips: []netip.Addr{ipOf(3)}})
	publish(t, "odd.forms.test", dnsName{srv: []net.SRV{
		{Target: ".", Port: 1}, {Target: "h1.forms.test."}, {Target: "gone.forms.test.", Port: 1}, {Target: "a b.", Port: 1}, srv[2],
	}})
	const targets, host = "10.0.0.1:1001 10.0.0.1:1002 10.0.0.2:2001", "10.0.0.3:7946"
	for seed, want := range map[string]string{
		"_gossip._tcp.forms.test":      targets + " " + host,
		"_ips._tcp.forms.test":         host,
		"cache.service.forms.test.":    targets + " " + host,
		"cache.service.forms.test:9":   "10.0.0.3:9",
		"dns+cache.service.forms.test": host,
		"both.forms.test":              host,
		"srv.forms.test":               targets,
		"srv.forms.test:9":             "",
		"dnssrv+both.forms.test":       targets,
		"dnssrvnoa+both.forms.test.":   targets,
		"dnssrv+both.forms.test:9":     "10.0.0.1:9 10.0.0.2:9",
		"dnssrv+_ips._tcp.forms.test":  "",
		"dnssrv+odd.forms.test":        "10.0.0.2:2001",
	} {
		cfg := memberAt(simnet.New(simnet.Config{}), "10.0.0.9:7946")
		dialed := new(sync.Map)
		cfg.Network = dialLog{cfg.Network, dialed}
		if err := start(t, cfg).Join(t.Context(), seed); err == nil {
			t.Errorf("Join of %s succeeds, and nobody is there", seed)
		}
		var got []string
		for addr := range dialed.Range {
			got = append(got, addr.(string))
		}
		slices.Sort(got)
		if strings.Join(got, " ") != want {
			t.Errorf("%s leads to %v, want %s", seed, got, want)
		}
	}
}

// Each member is alone in the records at first, as when Consul lists only healthy ones.
func TestSeedRecordsAreLookedUpAtEachAttempt(t *testing.T) {
	t.Parallel()
	publishHosts(t, "again.test")
	const name = "_gossip._tcp.again.test"
	network := simnet.New(simnet.Config{})
	records := []net.SRV{{Target: "h1.again.test.", Port: 1001}, {Target: "h1.again.test.", Port: 1002}}
	publish(t, name, dnsName{srv: records[:1]})
	first, second := start(t, memberAt(network, "10.0.0.1:1001")), start(t, memberAt(network, "10.0.0.1:1002"))
	if err := first.Join(t.Context(), name); err != nil {
		t.Errorf("Join of a name that has only this member: %v", err)
	}
	publish(t, name, dnsName{srv: records})
	agree(t, first, second)
}

func TestTruncatedSeedRecordsAreFetchedWhole(t *testing.T) {
	t.Parallel()
	publishHosts(t, "long.test")
	var records []net.SRV
	for port := range uint16(50) {
		records = append(records, net.SRV{Target: "h1.long.test.", Port: port + 1})
	}
	publish(t, "srv.long.test", dnsName{srv: records})
	network := simnet.New(simnet.Config{})
	start(t, memberAt(network, "10.0.0.1:50"))
	if err := start(t, memberAt(network, "10.0.0.2:7946")).Join(t.Context(), "dnssrv+srv.long.test"); err != nil {
		t.Error(err)
	}
}

// Consul has one port for a service, which need not be that of gossip.
func TestSeedLookupSkipsEmptyRecordTypes(t *testing.T) {
	t.Parallel()
	publishHosts(t, "kinds.test")
	publish(t, "cache.service.kinds.test", dnsName{
		ips: []netip.Addr{ipOf(1)}, srv: []net.SRV{{Target: "h1.kinds.test.", Port: 1001}},
	})
	for _, addr := range []string{"10.0.0.1:7946", "10.0.0.1:1001"} {
		first := start(t, memberAt(simnet.New(simnet.Config{}), addr))
		if err := first.Join(t.Context(), "cache.service.kinds.test"); err != nil {
			t.Errorf("the only member, at %s: %v", addr, err)
		}
	}
}

func TestUnansweredSeedLookupsBlockNoOthers(t *testing.T) {
	t.Parallel()
	publishHosts(t, "slow.test")
	publish(t, "silent.slow.test", dnsName{drops: []uint16{typeA, typeAAAA}})
	publish(t, "cache.service.slow.test", dnsName{ips: []netip.Addr{ipOf(1)}, drops: []uint16{typeSRV}})
	publish(t, "srv.slow.test", dnsName{srv: []net.SRV{{Target: "silent.slow.test.", Port: 1}, {Target: "h1.slow.test.", Port: 7946}}})
	for _, seed := range []string{"cache.service.slow.test", "dnssrv+srv.slow.test"} {
		network := simnet.New(simnet.Config{})
		start(t, memberAt(network, "10.0.0.1:7946"))
		cfg, logs := logged(memberAt(network, "10.0.0.2:7946"))
		c := start(t, cfg)
		if err := c.Join(t.Context(), seed); err != nil {
			t.Errorf("%s: %v", seed, err)
		}
		if strings.HasPrefix(seed, "dnssrv+") {
			eventually(t, "the lookup is canceled", func() bool { return logs.has("cannot resolve some", "silent.slow.test", "canceled") })
		}
		closeCluster(t, c)
	}
}

func TestSeedWithUnresolvedTargetsIsNotSelfOnly(t *testing.T) {
	t.Parallel()
	publishHosts(t, "partly.test")
	publish(t, "srv.partly.test", dnsName{srv: []net.SRV{{Target: "h1.partly.test.", Port: 1}, {Target: "gone.partly.test.", Port: 1}}})
	c := start(t, memberAt(simnet.New(simnet.Config{}), "10.0.0.1:1"))
	if err := c.Join(t.Context(), "srv.partly.test"); err == nil || !strings.Contains(err.Error(), "gone.partly.test") {
		t.Errorf("Join returns %v, want the target that is unknown", err)
	}
}

func TestSeedAddressesAreTriedAsEachFamilyAnswers(t *testing.T) {
	t.Parallel()
	for dropped, addr := range map[uint16]string{typeAAAA: "10.0.0.1:7946", typeA: "[fd00::1]:7946"} {
		name, ip := fmt.Sprintf("drops%d.families.test", dropped), netip.MustParseAddrPort(addr).Addr()
		release := make(chan struct{})
		publish(t, name, dnsName{ips: []netip.Addr{ip}, held: map[uint16]chan struct{}{dropped: release}})
		network := simnet.New(simnet.Config{})
		start(t, memberAt(network, addr))
		joiner := start(t, memberAt(network, netip.AddrPortFrom(ip.Next(), 7946).String()))
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // before the resolver gives up
		if err := joiner.Join(ctx, name+":7946"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		cancel()
		close(release)
	}
}

func TestSeedFamilyThatAnswersLateIsStillTried(t *testing.T) {
	t.Parallel()
	const name, refusing = "late.families.test", "[fd00::1]:7946"
	release := make(chan struct{})
	publish(t, name, dnsName{ips: []netip.Addr{ipOf(1), netip.MustParseAddr("fd00::1")}, held: map[uint16]chan struct{}{typeA: release}})
	network, dialed := simnet.New(simnet.Config{}), new(sync.Map)
	start(t, memberAt(network, "10.0.0.1:7946"))
	cfg := memberAt(network, "10.0.0.2:7946")
	cfg.Network = dialLog{cfg.Network, dialed}
	joiner, joined := start(t, cfg), make(chan error)
	go func() { joined <- joiner.Join(t.Context(), name+":7946") }()
	eventually(t, "the IPv6 address is tried", func() bool {
		_, ok := dialed.Load(refusing)
		return ok
	})
	close(release)
	if err := <-joined; err != nil {
		t.Error(err)
	}
}
