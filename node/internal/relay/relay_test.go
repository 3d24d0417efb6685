package relay_test

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/relay"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// member relays, and answers the requests for other groups by their keys.
type member struct {
	relay.Router
	links  map[string]*relay.Link
	server *transport.Server

	overloaded atomic.Bool // it refuses to relay
	probes     atomic.Int64

	mu  sync.Mutex
	got []transport.Request // guarded by mu; without probes
}

func (m *member) MaxValueBytes(string) (int, bool) { return 1 << 20, true }

func (m *member) Serve(ctx context.Context, r transport.Request) transport.Response {
	if strings.HasSuffix(r.Group, "\x00relay") {
		m.probes.Add(1)
		return m.Router.Serve(ctx, &r)
	}
	m.mu.Lock()
	m.got = append(m.got, r)
	m.mu.Unlock()
	switch {
	case m.overloaded.Load():
		return transport.Response{Code: transport.Overloaded}
	case relay.IsReserved(r.Group):
		return m.Router.Serve(ctx, &r)
	case r.Key == "hangs":
		<-ctx.Done()
	case r.Key == "fails":
		return transport.Response{Code: transport.Origin, Text: "unsent: by chance"}
	}
	return transport.Response{Value: []byte(m.Self)}
}

func (m *member) requests() []transport.Request {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.got)
}

// inCluster runs a test with a member for each letter. Connections from b to c are refused.
func inCluster(t *testing.T, names string, test func(t *testing.T, members map[rune]*member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		loopback := netip.MustParseAddr("127.0.0.1")
		host := simnet.New(simnet.Config{Delay: time.Millisecond}).Host(loopback)
		members := make(map[rune]*member)
		for _, name := range names {
			m := &member{links: make(map[string]*relay.Link)}
			m.Router = relay.Router{
				Self: string(name), Tasks: new(task.Scope),
				Links: func() []*relay.Link { return slices.Collect(maps.Values(m.links)) },
				Find:  func(name string) *relay.Link { return m.links[name] },
			}
			for _, other := range strings.ReplaceAll(names, m.Self, "") {
				dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
					if name == 'b' && other == 'c' {
						return nil, syscall.ECONNREFUSED
					}
					return host.Dial(ctx, netip.AddrPortFrom(loopback, uint16(other)))
				}
				client := transport.NewClient(transport.ClientConfig{Addr: "127.0.0.1:1", Dial: dial})
				l := m.NewLink(relay.Target{Name: string(other), Process: 7}, client, func() {})
				m.links[string(other)] = l
				t.Cleanup(l.Close)
			}
			_, listener, err := host.Listen(netip.AddrPortFrom(loopback, uint16(name)))
			if err != nil {
				t.Fatal(err)
			}
			m.server = transport.NewServer(transport.ServerConfig{Handler: m})
			m.server.Start(listener)
			t.Cleanup(func() { m.server.Close() })
			members[name] = m
		}
		test(t, members)
	})
}

// write sends a write from b to c.
func write(t *testing.T, members map[rune]*member, key string) (resp transport.Response, err error) {
	r := transport.Request{Op: transport.Set, Group: "g", Key: key, Peer: true, Once: true, Version: 5}
	err = members['b'].links["c"].Exchange(t.Context(), &r, &resp)
	return resp, err
}

func TestRefusedRequestIsRelayedInPinnedFormat(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, members map[rune]*member) {
		resp, err := write(t, members, "k")
		if err != nil || string(resp.Value) != "c" {
			t.Fatalf("got %+v, %v", resp, err)
		}
		if got := members['a'].requests(); len(got) != 1 || got[0].Group != "\x00relay\x00c\x007\x00o\x00g" {
			t.Errorf("the relay got %+v", got)
		}
		if got := members['c'].requests(); len(got) != 1 || got[0].Group != "g" || got[0].Version != 5 {
			t.Errorf("the target got %+v", got)
		}
	})
}

func TestOnlyTheTargetsErrorsAreReplies(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, members map[rune]*member) {
		resp, err := write(t, members, "fails")
		if err != nil || resp.Code != transport.Origin || resp.Text != "unsent: by chance" {
			t.Errorf("an error of the target: got %+v, %v", resp, err)
		}
		members['a'].overloaded.Store(true)
		resp, err = write(t, members, "k")
		if err == nil {
			t.Errorf("an error of the relay: got %+v", resp)
		}
	})
}

func TestRelayFailureIsNotTargetFailure(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, members map[rune]*member) {
		_, _ = write(t, members, "k")
		for _, end := range []func(){func() { members['a'].server.Close() }, members['b'].links["a"].Close} {
			end()
			time.Sleep(time.Second)
			_, err := write(t, members, "k")
			if !errors.Is(err, transport.ErrNotSent) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, transport.ErrClosed) {
				t.Errorf("got %v", err)
			}
		}
	})
}

func TestPossiblyAppliedWriteIsNotResent(t *testing.T) {
	inCluster(t, "abcd", func(t *testing.T, members map[rune]*member) {
		time.AfterFunc(time.Second, func() {
			for _, name := range "ad" {
				if len(members[name].requests()) > 0 {
					members[name].links["c"].Direct().Close()
				}
			}
		})
		_, err := write(t, members, "hangs")
		if err == nil || errors.Is(err, transport.ErrNotSent) {
			t.Errorf("got %v", err)
		}
		if got := members['c'].requests(); len(got) != 1 {
			t.Errorf("the target got %d requests", len(got))
		}
		_, err = write(t, members, "k")
		if err != nil {
			t.Errorf("the other relay is not used: %v", err)
		}
	})
}

func TestCloseEndsRelayedRequests(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, members map[rune]*member) {
		time.AfterFunc(time.Second, members['b'].links["c"].Close)
		_, err := write(t, members, "hangs")
		if !errors.Is(err, transport.ErrClosed) {
			t.Errorf("got %v", err)
		}
	})
}

func TestARelayForwardsOnlyToMembersAndOnlyDirectly(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, members map[rune]*member) {
		_, _ = write(t, members, "k")
		for what, group := range map[string]string{
			"no member":                 "\x00relay\x00z\x007\x00\x00g",
			"another process":           "\x00relay\x00a\x008\x00\x00g",
			"two envelopes":             "\x00relay\x00a\x007\x00\x00\x00relay\x00c\x007\x00\x00g",
			"a member that needs relay": "\x00relay\x00c\x007\x00\x00g",
			"no process":                "\x00relay\x00a\x00\x00\x00g",
			"too few fields":            "\x00relay\x00a",
		} {
			resp := members['b'].Router.Serve(t.Context(), &transport.Request{Group: group, Peer: true})
			if resp.Code != transport.Unavailable {
				t.Errorf("%s: got %+v", what, resp)
			}
		}
		if got := len(members['a'].requests()) + len(members['c'].requests()); got != 2 {
			t.Errorf("%d requests have arrived, want only the two of the write", got)
		}
	})
}

func TestACrashCostsFewProbesInALargeCluster(t *testing.T) {
	const names = "abcdefghijklmnopqrstuvwxyz"
	inCluster(t, names, func(t *testing.T, members map[rune]*member) {
		members['c'].server.Close()
		began := time.Now()
		for range 1000 {
			_, err := write(t, members, "k")
			if !errors.Is(err, syscall.ECONNREFUSED) {
				t.Fatalf("got %v", err)
			}
		}
		if took := time.Since(began); took > 20*time.Millisecond {
			t.Errorf("the failed requests took %v", took)
		}
		probes := func() (sum int64) {
			for _, m := range members {
				sum += m.probes.Load()
			}
			return sum
		}
		if got := probes(); got > 2 {
			t.Errorf("%d probes", got)
		}
		time.Sleep(time.Minute)
		before := probes()
		time.Sleep(time.Minute)
		if got := probes() - before; got > 0 {
			t.Errorf("%d probes without requests", got)
		}
	})
}

func FuzzGroupIn(f *testing.F) {
	f.Add("\x00relay\x00c\x007\x00o\x00g")
	f.Add("\x00relay\x00c")
	f.Fuzz(func(t *testing.T, group string) {
		inner, ok := relay.GroupIn(group)
		if ok && (!relay.IsReserved(group) || !strings.HasSuffix(group, "\x00"+inner)) {
			t.Errorf("%q is in %q", inner, group)
		}
	})
}
