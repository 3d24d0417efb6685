package membership_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// seedWatcher is a member that keeps the last argument of OnSeeds.
type seedWatcher struct {
	*membership.Cluster
	t    *testing.T
	last atomic.Pointer[membership.Seeds]
}

func watchSeeds(t *testing.T, cfg membership.Config) *seedWatcher {
	w := &seedWatcher{t: t}
	w.last.Store(&membership.Seeds{})
	cfg.OnSeeds = func(s membership.Seeds) { w.last.Store(&s) }
	w.Cluster = start(t, cfg)
	return w
}

// String returns the seeds without "10.0.0." and the default port.
func (w *seedWatcher) String() string {
	seeds := w.last.Load()
	var texts []string
	for _, s := range seeds.All {
		text := s.Addr
		switch {
		case s.Addr == "":
			text = "unknown"
		case s.IsSelf:
			text += "=self"
		case s.IsAlive:
			text += "=" + s.HTTPAddr
		case s.HTTPAddr != "":
			text += "=gone:" + s.HTTPAddr
		}
		texts = append(texts, text)
	}
	for _, addr := range seeds.Dropped {
		texts = append(texts, "dropped:"+addr)
	}
	return strings.NewReplacer("10.0.0.", "", ":7946", "").Replace(strings.Join(texts, " "))
}

func (w *seedWatcher) await(want string) {
	w.t.Helper()
	var last string
	eventually(w.t, "the seeds are "+want, func() bool {
		if got := w.String(); got != last {
			w.t.Log(got)
			last = got
		}
		return last == want
	})
}

// dialHook is a network that lets a test see and change the address of each connection.
type dialHook struct {
	membership.Network
	translate func(netip.AddrPort) netip.AddrPort
}

func (n dialHook) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	return n.Network.Dial(ctx, n.translate(addr))
}

func TestSeedsCountEachMemberOnce(t *testing.T) {
	t.Parallel()
	publishHosts(t, "once.test")
	srv := []net.SRV{{Target: "h1.once.test.", Port: 7946}, {Target: "h2.once.test.", Port: 2}}
	publish(t, "dual.once.test", dnsName{ips: []netip.Addr{ipOf(2), ipOf(1), netip.MustParseAddr("fd00::2")}})
	publish(t, "six.once.test", dnsName{ips: []netip.Addr{netip.MustParseAddr("fd00::2")}})
	publish(t, "_g._tcp.once.test", dnsName{ips: []netip.Addr{ipOf(1), ipOf(2)}, srv: srv})
	publish(t, "_http._tcp.once.test", dnsName{ips: []netip.Addr{ipOf(1), ipOf(2)}, srv: srv[1:]})
	publish(t, "part.once.test", dnsName{srv: append(srv, net.SRV{Target: "gone.once.test.", Port: 1})})
	var many []net.SRV
	var allOfMany []string
	for i := 10; i < 50; i++ {
		many = append(many, net.SRV{Target: fmt.Sprintf("m%d.once.test.", i), Port: 7946})
		publish(t, fmt.Sprintf("m%d.once.test", i), dnsName{ips: []netip.Addr{ipOf(i)}})
		allOfMany = append(allOfMany, fmt.Sprint(i))
	}
	publish(t, "many.once.test", dnsName{srv: many})
	for seeds, want := range map[string]string{
		"10.0.0.1 10.0.0.2:7946 h2.once.test": "1=self 2",
		"dual.once.test":                      "1=self 2",
		"six.once.test":                       "[fd00::2]",
		"_g._tcp.once.test":                   "1=self 2:2",
		"_http._tcp.once.test":                "1=self 2",
		"part.once.test":                      "1=self 2:2 unknown",
		"many.once.test":                      strings.Join(allOfMany, " "),
		"gone.once.test a:b 10.0.0.1":         "1=self unknown unknown",
	} {
		t.Run(seeds, func(t *testing.T) {
			t.Parallel()
			w := watchSeeds(t, memberAt(simnet.New(simnet.Config{}), "10.0.0.1:7946"))
			_ = w.Join(deadline(t), seeds) // nobody else runs
			w.await(want)
		})
	}
}

func TestSeedsAreReportedBeforeTheyAreContacted(t *testing.T) {
	t.Parallel()
	var isReported atomic.Bool
	cfg := memberAt(simnet.New(simnet.Config{}), "10.0.0.1:7946")
	cfg.OnSeeds = func(s membership.Seeds) {
		isReported.Store(slices.Equal(s.All, []membership.Seed{{Addr: "10.0.0.2:7946"}}))
	}
	cfg.Network = dialHook{cfg.Network, func(addr netip.AddrPort) netip.AddrPort {
		if addr.Addr() == ipOf(2) && !isReported.Load() {
			t.Error("the seed was contacted first")
		}
		return addr
	}}
	c := start(t, cfg)
	_ = c.JoinOnce(deadline(t), "10.0.0.3:7946") // nobody else runs
	_ = c.Join(deadline(t), "10.0.0.2")
}

func TestSeedsFollowMembersAndDNS(t *testing.T) {
	t.Parallel()
	network := simnet.New(simnet.Config{})
	publish(t, "follow.test", dnsName{ips: []netip.Addr{ipOf(1), ipOf(2), ipOf(3)}})
	other := start(t, memberAt(network, "10.0.0.2:7946"))
	w := watchSeeds(t, memberAt(network, "10.0.0.1:7946"))
	if err := w.Join(deadline(t), "follow.test:7946"); err != nil {
		t.Fatal(err)
	}
	w.await("1=self 2=2:80 3")
	if err := other.Leave(deadline(t)); err != nil {
		t.Fatal(err)
	}
	w.await("1=self 2=gone:2:80 3")
	publish(t, "follow.test", dnsName{})
	w.await("unknown")
	publish(t, "follow.test", dnsName{ips: []netip.Addr{ipOf(1), ipOf(2)}})
	w.await("1=self 2=gone:2:80 dropped:3")
	publish(t, "follow.test", dnsName{ips: []netip.Addr{ipOf(1), ipOf(3)}})
	w.await("1=self 3 dropped:2")
}

func TestMalformedSRVRecordDropsNoSeed(t *testing.T) {
	t.Parallel()
	publishHosts(t, "malformed.test")
	self, other := net.SRV{Target: "h1.malformed.test.", Port: 7946}, net.SRV{Target: "h2.malformed.test.", Port: 7946}
	publish(t, "malformed.test", dnsName{srv: []net.SRV{self, other}})
	w := watchSeeds(t, memberAt(simnet.New(simnet.Config{}), "10.0.0.1:7946"))
	_ = w.Join(deadline(t), "dnssrv+malformed.test") // nobody else runs
	w.await("1=self 2")
	other.Target = "h!.malformed.test."
	publish(t, "malformed.test", dnsName{srv: []net.SRV{self, other}})
	w.await("1=self")
}

func TestSeedsAtAddressesThatNobodyAdvertises(t *testing.T) {
	t.Parallel()
	network := simnet.New(simnet.Config{})
	start(t, memberAt(network, "10.0.0.2:7946"))
	cfg := memberAt(network, "10.0.0.1:7946")
	cfg.Network = dialHook{cfg.Network, func(addr netip.AddrPort) netip.AddrPort {
		return netip.AddrPortFrom(ipOf(int(addr.Addr().As4()[3]%10)), addr.Port())
	}}
	w := watchSeeds(t, cfg)
	if err := w.Join(deadline(t), "10.0.0.11 10.0.0.21 10.0.0.12 10.0.0.22"); err != nil {
		t.Fatal(err)
	}
	w.await("11=self 12=2:80")
	if got := w.Stats(); got.Strangers != 0 {
		t.Errorf("got %d rejected streams", got.Strangers)
	}
}
