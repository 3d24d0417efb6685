package membership_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

func TestSeedSyntax(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"127.0.0.1:80":            "127.0.0.1:80",
		"127.0.0.1":               "127.0.0.1:7946",
		"[::1]:80":                "[::1]:80",
		"::1":                     "[::1]:7946",
		"::ffff:127.0.0.1":        "127.0.0.1:7946",
		"Cache.Example.com:80":    "cache.example.com:80",
		"cache":                   "cache",
		"dns+cache":               "cache:7946",
		"dns+cache:80":            "cache:80",
		"dns+_a._tcp.b":           "dns+_a._tcp.b:7946",
		"dns+10.0.0.1":            "10.0.0.1:7946",
		"DNSSRV+Cache.":           "dnssrv+cache.",
		"dnssrvnoa+cache:80":      "dnssrv+cache:80",
		"dnssrv+10.0.0.1":         "",
		"dnssrv+":                 "",
		"dnssrv+dns+cache":        "",
		"srv+cache":               "",
		"_gossip._tcp.example.":   "_gossip._tcp.example.",
		"":                        "",
		":80":                     "",
		"cache:":                  "",
		"cache:0":                 "",
		"cache:65536":             "",
		"cache:-1":                "",
		"cache:80:80":             "",
		"ca che":                  "",
		"name/127.0.0.1:80":       "",
		"http://cache:80":         "",
		"0.0.0.0:80":              "",
		"224.0.0.1:80":            "",
		"fe80::1%eth0":            "",
		"a\x00b:80":               "",
		strings.Repeat("a", 254):  "",
		"[127.0.0.1":              "",
		"[cache.example.com]:443": "cache.example.com:443",
	} {
		got, err := membership.ParseSeed(text)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("seed %q is %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzSeed(f *testing.F) {
	f.Add("cache.example.com:7946")
	f.Add("[::1]:1")
	f.Fuzz(func(t *testing.T, text string) {
		listErr := membership.CheckSeed(text)
		s, err := membership.ParseSeed(text)
		if err != nil {
			return
		}
		if listErr != nil {
			t.Errorf("seed %q is invalid as a list: %v", text, listErr)
		}
		if again, err := membership.ParseSeed(s); again != s || err != nil {
			t.Errorf("seed %q is %q, which is %q, %v", text, s, again, err)
		}
	})
}

func TestTooManySeedsAreRefusedWhole(t *testing.T) {
	c := start(t, config("a"))
	seeds := make([]string, membership.MaxSeeds+1)
	for i := range seeds {
		seeds[i] = wideAddr(i).String()
	}
	if err := c.Join(t.Context(), seeds...); err == nil || !strings.Contains(err.Error(), "too many seeds: got 1025, the limit is 1024") {
		t.Errorf("error %v, want that none is tried", err)
	}
}

func TestAMemberIsFoundThoughItsNameHasTooManyAddresses(t *testing.T) {
	const addresses = 300
	var ips []netip.Addr
	for i := range addresses {
		ips = append(ips, wideAddr(i))
	}
	publish(t, "many.test", dnsName{ips: ips})
	network, logs := simnet.New(simnet.Config{}), new(logBuffer)
	member := func(name string, ip netip.Addr) *membership.Cluster {
		return start(t, membership.Config{
			Name: name, HTTPAddr: ip.String() + ":80", Bind: ip.String() + ":7946", Network: network.Host(ip), Logger: zerolog.New(logs),
		})
	}
	member("last", wideAddr(addresses-1))
	asks := member("asks", netip.MustParseAddr("10.0.0.1"))
	_ = asks.Join(t.Context(), "many.test") // it may pick other addresses first
	eventually(t, "the member is found", func() bool { return len(asks.Snapshot().Members) == 2 })
	eventually(t, "it is logged", func() bool { return logs.has("many.test", "tried") })
	if said := strings.Join(logs.lines(), "\n"); strings.Count(said, `"seed":"many.test","addresses":300,"tried":256`) != 1 {
		t.Errorf("want one line that tells how many addresses are tried:\n%s", said)
	}
}

// wideAddr returns the i-th address of a name with many addresses.
func wideAddr(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 1, byte(i / 250), byte(i%250 + 1)})
}
