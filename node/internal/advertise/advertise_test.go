package advertise_test

import (
	"net"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/advertise"
)

// interfaces returns the addresses in a list of prefixes.
func interfaces(list string) (all []net.Addr) {
	for text := range strings.FieldsSeq(list) {
		ip, ipnet, _ := net.ParseCIDR(text)
		all = append(all, &net.IPNet{IP: ip, Mask: ipnet.Mask})
	}
	return all
}

func TestTheOnlyAddressOfAMachineIsItsOwn(t *testing.T) {
	for addrs, want := range map[string]string{
		"127.0.0.1/8 10.0.0.1/24 fd00::1/64 fe80::1/64": "10.0.0.1",
		"127.0.0.1/8 10.0.0.1/24 203.0.113.1/24":        "10.0.0.1",
		"127.0.0.1/8 203.0.113.1/24 fe80::1/64":         "203.0.113.1",
		"127.0.0.1/8 100.64.0.1/10 169.254.0.1/16":      "100.64.0.1",
		"127.0.0.1/8 ::1/128 2001:db8::1/64 fe80::1/64": "2001:db8::1",
		"10.0.0.1/24 172.16.0.1/16":                     "10.0.0.1, 172.16.0.1); set Advertise",
		"203.0.113.1/24 2001:db8::1/64":                 "203.0.113.1, 2001:db8::1); set Advertise",
		"127.0.0.1/8 fe80::1/64":                        "no routable IP address; set Advertise",
	} {
		got, err := advertise.OwnAddress(interfaces(addrs))
		if err != nil {
			got = err.Error()
		}
		if got != want && (err == nil || !strings.Contains(got, want)) {
			t.Errorf("of %s: got %s, want %s", addrs, got, want)
		}
	}
}

func TestTheAdvertisedAddressFollowsFromTheSettings(t *testing.T) {
	for want, cfg := range map[string]advertise.Config{
		"":                      {},
		"10.0.0.1:80":           {Bound: "10.0.0.1:80"},
		"10.0.0.2:80":           {Bound: "[::]:80", Gossip: "10.0.0.2:7946"},
		"10.0.0.3:80":           {Bound: "[::]:80", Advertise: "10.0.0.3"},
		"proxy:443":             {Bound: "127.0.0.1:80", Advertise: "proxy:443"},
		"has no HTTP address":   {Gossip: "10.0.0.1:7946"},
		"a specific IP address": {Bound: "[::]:80", Advertise: "proxy"},
		"port must be between":  {Advertise: "proxy:0"},
		"set Listen to 10.0.0.": {Bound: "127.0.0.1:80", Gossip: "10.0.0.1:7946"},
		"set Gossip to 10.0.0.": {Bound: "10.0.0.1:80", Gossip: "127.0.0.1:7946"},
	} {
		got, err := advertise.HTTPAddr(cfg)
		if err == nil && got != want || err != nil && (want == "" || !strings.Contains(err.Error(), want)) {
			t.Errorf("%+v: %q, %v; want %q", cfg, got, err, want)
		}
	}
}

func TestAGuessNeedsNothingOfTheMachine(t *testing.T) {
	for listen, want := range map[string]string{
		":0": "192.0.2.1:1", "localhost:80": "127.0.0.1:80", "10.0.0.1:80": "10.0.0.1:80", "host.invalid:80": "192.0.2.1:80",
	} {
		bound, _ := advertise.WouldBind(listen)
		if got, err := advertise.Guess(advertise.Config{Listen: listen, Bound: bound}); got != want || err != nil {
			t.Errorf("%s: %q, %v; want %s", listen, got, err, want)
		}
	}
}

func TestOnlyLoopbackIsNotExposed(t *testing.T) {
	for addr, want := range map[string]bool{":1": true, "0.0.0.0:1": true, "10.0.0.1:1": true, "127.0.0.2:1": false, "[::1]:1": false, "": false} {
		if advertise.IsExposed(addr) != want {
			t.Errorf("%q: want %v", addr, want)
		}
	}
}
