package advertise_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/advertise"
)

// container returns the settings of a node that binds all addresses.
func container(advertised string) advertise.Config {
	return advertise.Config{Bound: "0.0.0.0:80", Gossip: "0.0.0.0:7946", Advertise: advertised}
}

// advertised returns the HTTP address, the gossip IP and the mapped port of a node, or its error.
func advertised(cfg advertise.Config, text string) string {
	var err error
	if cfg.AdvertiseGossip, err = advertise.GuessGossip(cfg, text); err != nil {
		return err.Error()
	}
	addr, err := advertise.Guess(cfg)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("<%s %s %d>", addr, advertise.GossipIP(cfg, addr), cfg.AdvertiseGossip.Port)
}

func TestGossipAddressFollowsFromTheSettings(t *testing.T) {
	const form = "must be host:port, host or :port"
	loopback := advertise.Config{Bound: "127.0.0.1:80", Gossip: "127.0.0.1:7946"}
	foreign := advertise.Config{Bound: "10.0.0.2:80", Gossip: "127.0.0.1:7946", AllowForeignHTTP: true}
	for _, c := range []struct {
		cfg        advertise.Config
		text, want string
	}{
		{container(""), "10.0.0.1:17946", "<10.0.0.1:80 10.0.0.1 17946>"},
		{container(""), "10.0.0.1", "<10.0.0.1:80 10.0.0.1 0>"},
		{container("10.0.0.1:8080"), ":17946", "<10.0.0.1:8080 10.0.0.1 17946>"},
		{container("10.0.0.1"), "[::ffff:10.0.0.1]:1", "<10.0.0.1:80 10.0.0.1 1>"},
		{container("10.0.0.1"), "Host-1.example.:1", "<10.0.0.1:80 10.0.0.1 1>"},
		{container(""), "[fd00::1]:17946", "<[fd00::1]:80 fd00::1 17946>"},
		{container(""), "[fd00::1]", "<[fd00::1]:80 fd00::1 0>"},
		{container(""), "fd00::1", "<[fd00::1]:80 fd00::1 0>"},
		{loopback, "localhost:17946", "<127.0.0.1:80 127.0.0.1 17946>"},
		{foreign, "10.0.0.1:17946", "<10.0.0.2:80 10.0.0.1 17946>"},

		{loopback, "10.0.0.1:17946", "set Listen to"},
		{advertise.Config{Bound: "0.0.0.0:80", Gossip: "127.0.0.1:7946"}, "10.0.0.1", "set Gossip to"},
		{advertise.Config{Bound: "0.0.0.0:80"}, ":17946", "AdvertiseGossip requires gossip"},
		{container("10.0.0.2:80"), "10.0.0.1:1", "same IP address for both, or set AllowForeignHTTP"},
		{container(""), "17946", `invalid AdvertiseGossip "17946": ` + form},
		{container(""), "10.0.0.256:1", form},
		{container(""), "udp://host", form},
		{container(""), "a:1,b:2", form},
		{container(""), "${NOMAD_ADDR_gossip}", form},
		{container(""), "[]", form},
		{container(""), "host:", "port must be between 1 and 65535"},
		{container(""), ":0", "port must be between 1 and 65535"},
		{container(""), "host:65536", "port must be between 1 and 65535"},
		{container(""), "0.0.0.0:1", "must be a unicast IP address"},
		{container(""), "[fe80::1%eth0]:1", "must be a unicast IP address"},
	} {
		if got := advertised(c.cfg, c.text); !strings.Contains(got, c.want) {
			t.Errorf("%q with %+v: got %s, want %s", c.text, c.cfg, got, c.want)
		}
	}
}

func FuzzGossipAddressIsUsableOrRefused(f *testing.F) {
	f.Add("[fd00::1]:17946")
	f.Add("host")
	f.Fuzz(func(t *testing.T, text string) {
		addr, err := advertise.GuessGossip(container(""), text)
		isIgnored := text != "" && addr == advertise.GossipAddr{}
		if err == nil && (isIgnored || addr.IP.IsUnspecified()) {
			t.Errorf("%q is accepted as %v", text, addr)
		}
	})
}

func TestGossipHostNameMustMeanOneIP(t *testing.T) {
	for _, c := range []struct{ name, ips, advertise, want string }{
		{"host", "fd00::1 ::ffff:10.0.0.1 10.0.0.1", "", "10.0.0.1"},
		{"host", "fd00::1", "", "fd00::1"},
		{"host", "10.0.0.1 10.0.0.2", "10.0.0.2:80", "10.0.0.2"},
		{"localhost", "::1 127.0.0.1", "", "127.0.0.1"},
		{"host", "10.0.0.1 10.0.0.2", "", "host must resolve to exactly one address, got [10.0.0.1 10.0.0.2]"},
		{"host", "127.0.1.1", "", "host resolves to the loopback address 127.0.1.1"},
	} {
		var ips []netip.Addr
		for text := range strings.FieldsSeq(c.ips) {
			ips = append(ips, netip.MustParseAddr(text))
		}
		ip, err := advertise.ChooseIP(container(c.advertise), c.name, ips)
		got := ip.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestGossipPortThatIsMappedToLoopbackIsLogged(t *testing.T) {
	for gossip, want := range map[string]bool{"127.0.0.1:7946": true, "0.0.0.0:7946": false} {
		var log strings.Builder
		cfg := advertise.Config{Bound: "0.0.0.0:80", Gossip: gossip, Advertise: "192.0.2.1:8080"}
		cfg.AdvertiseGossip.Port = 17946
		advertise.Warn(cfg, zerolog.New(&log))
		if strings.Contains(log.String(), "set Gossip to 0.0.0.0:7946") != want {
			t.Errorf("with gossip on %s, the log is %q", gossip, log.String())
		}
	}
}
