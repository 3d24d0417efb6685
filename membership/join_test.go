package membership_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

func TestJoinTriesAllSeedsAndAddresses(t *testing.T) {
	t.Parallel()
	atLocalhost := membership.Config{Name: "b", HTTPAddr: "127.0.0.1:9999", Bind: "127.0.0.1:0"}
	a, b, c := start(t, config("a")), start(t, atLocalhost), start(t, config("c"))
	_, port, err := net.SplitHostPort(b.Self().GossipAddr)
	if err != nil {
		t.Fatal(err)
	}
	// If the name has an IPv6 address too, nobody listens there.
	if err := a.Join(deadline(t), silentAddr(t), "localhost:"+port, c.Self().GossipAddr); err != nil {
		t.Fatal(err)
	}
	agree(t, a, b, c)
}

func TestJoinRetriesUntilSeedAppears(t *testing.T) {
	t.Parallel()
	addr := freeAddr()
	a := start(t, config("a"))
	if err := a.Join(deadline(t), addr); err == nil || !strings.Contains(err.Error(), addr) {
		t.Fatalf("Join of nobody: %v, want an error that names %s", err, addr)
	}
	cfg := config("b")
	cfg.Bind = addr
	b := start(t, cfg)
	agree(t, a, b)
}

func TestJoinUsesTheSeedsBesideAnInvalidOne(t *testing.T) {
	t.Parallel()
	a, b := start(t, config("a")), start(t, config("b"))
	err := a.Join(deadline(t), b.Self().GossipAddr, "127.0.0.1:none")
	if err == nil || !strings.Contains(err.Error(), `"127.0.0.1:none"`) {
		t.Errorf("Join: %v, want an error that names the bad seed", err)
	}
	agree(t, a, b)
}

func TestJoinTakesListsWithSpacesAndEmptyItems(t *testing.T) {
	t.Parallel()
	a, b, c := start(t, config("a")), start(t, config("b")), start(t, config("c"))
	if err := a.Join(deadline(t), "", " "+b.Self().GossipAddr+", ;\t"+c.Self().GossipAddr+",\r\n"); err != nil {
		t.Error(err)
	}
	agree(t, a, b, c)
}

func TestJoinOfNobodyOrOneselfDoesNothing(t *testing.T) {
	t.Parallel()
	a := start(t, config("a"))
	if err := a.Join(deadline(t)); err != nil {
		t.Errorf("Join without seeds: %v", err)
	}
	if err := a.Join(deadline(t), a.Self().GossipAddr); err != nil {
		t.Errorf("Join of itself: %v", err)
	}
}

func TestANameOfThisHostIsThisMemberInBothFamilies(t *testing.T) {
	t.Parallel()
	a := start(t, membership.Config{Name: "a", HTTPAddr: "127.0.0.1:9999", Bind: "127.0.0.1:0"})
	self := netip.MustParseAddrPort(a.Self().GossipAddr)
	at := func(ip string) netip.AddrPort { return netip.AddrPortFrom(netip.MustParseAddr(ip), self.Port()) }
	for _, test := range []struct{ addrs, others []netip.AddrPort }{
		{[]netip.AddrPort{at("::1"), self}, nil},
		{[]netip.AddrPort{at("::1")}, []netip.AddrPort{at("::1")}}, // may be another member
		{[]netip.AddrPort{self, at("127.0.0.2"), at("2001:db8::1")}, []netip.AddrPort{at("127.0.0.2"), at("2001:db8::1")}},
	} {
		if got := a.WithoutOwnAddrs(test.addrs...); !slices.Equal(got, test.others) {
			t.Errorf("of %v, others are %v, want %v", test.addrs, got, test.others)
		}
	}
	if err := a.Join(deadline(t), fmt.Sprint("localhost:", self.Port())); err != nil {
		t.Errorf("Join of itself by name: %v", err)
	}
}

func TestJoinReturnsWhenItsContextEnds(t *testing.T) {
	t.Parallel()
	a := start(t, config("a"))
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	if err := a.Join(ctx, silentAddr(t)); err == nil || ctx.Err() == nil {
		t.Errorf("Join: %v, want an error when the context ends", err)
	}
}

func TestAbandonedJoinAttemptsBlockNoOthers(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.listen(0)
		s.listen(1)
		s.net.Cut(func(_, to netip.Addr) bool { return to != ipOf(0) && to != ipOf(1) })
		var silent []string
		for i := range 1000 {
			silent = append(silent, addrOf(2+i))
		}
		soon, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		if err := s.members[0].Join(soon, silent...); err == nil {
			t.Error("Join of nobody: no error")
		}
		later, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
		defer cancel()
		if err := s.members[0].Join(later, addrOf(1)); err != nil {
			t.Errorf("Join of a member after that: %v", err)
		}
	})
}

func TestJoinDistinguishesHTTPSeedFromUnresponsive(t *testing.T) {
	t.Parallel()
	for name, serve := range map[string]func(http.Handler) *httptest.Server{
		"HTTP": httptest.NewServer, "HTTPS": httptest.NewTLSServer,
	} {
		for _, key := range []string{"", "0123456789abcdef"} {
			t.Run(name+" "+key, func(t *testing.T) {
				t.Parallel()
				server := serve(http.NotFoundHandler())
				defer server.Close()
				cfg, logs := logged(config("a"))
				cfg.Key = []byte(key)
				a := start(t, cfg)
				began := time.Now()
				err := a.Join(deadline(t), server.Listener.Addr().String())
				if !errors.Is(err, membership.ErrSpeaksHTTP) {
					t.Errorf("got %v after %v", err, time.Since(began))
				}
				if a.Stats().Strangers > 0 || logs.has("rejected gossip") {
					t.Error("the server counts as a stranger that gossips")
				}
			})
		}
	}
}

func TestJoinReportsHTTPSeedBesideUnresponsiveOne(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	silent := silentAddr(t)
	a := start(t, config("a"))
	eventually(t, "the server is told of when time is up", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := a.Join(ctx, silent, server.Listener.Addr().String())
		return errors.Is(err, membership.ErrSpeaksHTTP) && errors.Is(err, context.DeadlineExceeded)
	})
}
