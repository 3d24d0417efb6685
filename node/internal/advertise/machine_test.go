package advertise_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

func TestAnAddressIsReplacedOnlyIfThereIsANewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		list := func() ([]net.Addr, error) {
			switch since := time.Since(began); {
			case since < time.Minute:
				return interfaces("10.0.0.1/24 172.16.0.1/24"), nil
			case since < 2*time.Minute: // the network is down
				return interfaces("172.16.0.1/24 fd00::1/64"), nil
			}
			return interfaces("172.16.0.1/24 10.9.0.1/24"), nil
		}
		cfg, never := advertise.Config{Interfaces: list}, func() bool { return false }
		if advertise.Watch(cfg, "203.0.113.1:80", never) != nil {
			t.Error("an address is watched that the machine does not have")
		}
		cause, _ := advertise.Watch(cfg, "10.0.0.1:80", never).Wait(t.Context())
		if !strings.Contains(cause, "10.9.0.1") || time.Since(began) != 2*time.Minute {
			t.Errorf("after %v: %s", time.Since(began), cause)
		}
	})
}

func TestOnlyAChosenAddressThatNobodyHasReachedFollowsTheRoutes(t *testing.T) {
	const bridge, overlay = "172.18.0.3/16", " 10.1.0.1/24"
	for name, test := range map[string]struct {
		addrs       string
		edit        func(*advertise.Config)
		wasReached  bool
		wantsChange bool
	}{
		"a new interface":     {addrs: bridge + "*" + overlay, wantsChange: true},
		"a new default route": {addrs: bridge + overlay + "*", edit: func(c *advertise.Config) { c.Seeds = nil }, wantsChange: true},
		"the same route":      {addrs: bridge + "* 10.2.0.1/24"},
		"no route":            {addrs: bridge + " 10.2.0.1/24"},
		"reached":             {addrs: bridge + "*" + overlay, wasReached: true},
		"advertised":          {addrs: bridge + "*" + overlay, edit: func(c *advertise.Config) { c.Advertise = "172.18.0.3" }},
		"bound":               {addrs: bridge + "*" + overlay, edit: func(c *advertise.Config) { c.Bound = "172.18.0.3:80" }},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := onMachine(test.addrs)
			cfg.Seeds = []string{"10.1.0.2:7946"}
			if test.edit != nil {
				test.edit(&cfg)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			cause, isWrong := advertise.Watch(cfg, "172.18.0.3:80", func() bool { return !test.wasReached }).Wait(ctx)
			if isWrong != test.wantsChange || isWrong != strings.Contains(cause, "10.1.0.1") {
				t.Errorf("%s: got %q, %v", name, cause, isWrong)
			}
		})
	}
}

func TestANodeFindsItselfOnAListByItsIPAndPort(t *testing.T) {
	for want, list := range map[string][]string{
		"127.0.0.2:80": {"127.0.0.2:81", "127.0.0.2:80", "127.0.0.3:80"},
		"127.0.0.1:80": {"127.0.0.2:81", "127.0.0.3:80"},
	} {
		if got := advertise.FindSelf(t.Context(), list, "127.0.0.1:80", "127.0.0.2:80"); got != want {
			t.Errorf("%v: %s, want %s", list, got, want)
		}
	}
}
