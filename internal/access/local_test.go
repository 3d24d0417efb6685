package access_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/access"
)

func TestOnlyProgramsOnThisMachineAreLocal(t *testing.T) {
	for _, test := range []struct {
		from, to string
		want     bool
	}{
		{"127.0.0.1:1", "127.0.0.1", true},
		{"127.0.0.1:1", "127.0.0.2", true},
		{"[::ffff:127.0.0.1]:1", "127.0.0.1", true},
		{"[::1]:1", "::1", true},
		{"127.0.0.2:1", "127.0.0.2", true},
		{"127.0.0.6:1", "127.0.0.1", false},
		{"127.0.0.6:1", "192.0.2.1", false},
		{"[::6]:1", "2001:db8::1", false},
		{"192.0.2.1:1", "192.0.2.1", false},
		{"@", "", false},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(test.to)})
		r := httptest.NewRequestWithContext(ctx, "GET", "/", nil)
		r.RemoteAddr = test.from
		if got := access.IsLocal(access.Ends(r)); got != test.want {
			t.Errorf("from %s to %s: got %v", test.from, test.to, got)
		}
	}
}

func TestHostsFollowTheAddressesOfNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
		var current atomic.Pointer[netip.Addr] // nil while the name server is down
		var lookups atomic.Int64
		h := &access.Hosts{
			Go: func(f func(context.Context)) bool { go f(t.Context()); return true },
			Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
				lookups.Add(1)
				if ip := current.Load(); ip != nil {
					return []netip.Addr{*ip}, nil
				}
				return nil, errors.New("no reply")
			},
		}
		expect := func(when string, from netip.Addr, want bool) {
			t.Helper()
			if got := h.Contains([]string{"", "192.0.2.9", "peer", "peer"}, from, netip.Addr{}); got != want {
				t.Errorf("%s: got %v for %v", when, got, from)
			}
		}
		current.Store(&first)
		expect("at first", first, true)
		for range 100 {
			expect("a stranger", second, false)
			expect("no IP", netip.Addr{}, false)
		}
		if n := lookups.Load(); n != 1 {
			t.Errorf("%d lookups in no time", n)
		}
		current.Store(&second)
		time.Sleep(time.Second)
		expect("after a move", second, true)
		current.Store(&first)
		time.Sleep(time.Minute)
		expect("long after a move", second, false)
		current.Store(nil)
		time.Sleep(time.Hour)
		expect("without a name server", first, true)
	})
}
