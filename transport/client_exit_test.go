package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/transport"
)

// remote is a member's address on a simulated network, with a firewall in front of it.
type remote struct {
	t         *testing.T
	net       *simnet.Network
	rejecting atomic.Bool
	isReset   atomic.Bool // connections end with a reset instead of a FIN
	dials     atomic.Int64
}

var remoteAddr = netip.MustParseAddrPort("10.0.0.1:80")

const exitKey = "0123456789abcdef0123456789abcdef"

func inSimulation(t *testing.T, name string, test func(*testing.T, *remote)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, &remote{t: t, net: simnet.New(simnet.Config{})}) })
	})
}

func (r *remote) listen() net.Listener {
	_, l, err := r.net.Host(remoteAddr.Addr()).Listen(remoteAddr)
	if err != nil {
		r.t.Fatal(err)
	}
	return l
}

func (r *remote) start(process uint64, cfg transport.ServerConfig) *transport.Server {
	cfg.Process = func() uint64 { return process }
	if cfg.Handler == nil {
		cfg.Handler = &handler{}
	}
	s := transport.NewServer(cfg)
	s.Start(r.listen())
	r.t.Cleanup(func() { s.Close() })
	return s
}

// client returns a client of process 1.
func (r *remote) client(cfg transport.ClientConfig) *transport.Client {
	cfg.Addr, cfg.Process = remoteAddr.String(), 1
	cfg.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		r.dials.Add(1)
		if r.rejecting.Load() {
			return nil, syscall.ECONNREFUSED
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		conn, err := r.net.Host(netip.MustParseAddr("10.0.0.2")).Dial(ctx, remoteAddr)
		if err != nil {
			return nil, err
		}
		return resettingConn{conn, &r.isReset}, nil
	}
	c := transport.NewClient(cfg)
	r.t.Cleanup(c.Close)
	return c
}

type resettingConn struct {
	net.Conn
	isReset *atomic.Bool
}

func (c resettingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, io.EOF) && c.isReset.Load() {
		err = syscall.ECONNRESET
	}
	return n, err
}

// watch calls AwaitExit. The returned func waits for d, and checks whether it has found evidence.
func watch(t *testing.T, c *transport.Client) func(d time.Duration, want bool) {
	var hasExited atomic.Bool
	go func() { hasExited.Store(c.AwaitExit(context.Background()) == nil) }()
	return func(d time.Duration, want bool) {
		t.Helper()
		time.Sleep(d)
		synctest.Wait()
		if got := hasExited.Load(); got != want {
			t.Fatalf("evidence of an exit after %v: got %v, want %v", d, got, want)
		}
	}
}

func TestLifelineLastsUntilTheServerCloses(t *testing.T) {
	serverTLS, clientTLS := certificates(t)
	clientTLS.ServerName = "127.0.0.1"
	key := []byte(exitKey)
	for name, cfg := range map[string]struct {
		server transport.ServerConfig
		client transport.ClientConfig
	}{
		"open":        {},
		"encrypted":   {transport.ServerConfig{Key: key}, transport.ClientConfig{Key: key, Member: "p2pcache"}},
		"signed":      {transport.ServerConfig{Key: key, Encryption: transport.EncryptionOff}, transport.ClientConfig{Key: key}},
		"TLS":         {transport.ServerConfig{TLS: serverTLS}, transport.ClientConfig{TLS: clientTLS}},
		"TLS and key": {transport.ServerConfig{TLS: serverTLS, Key: key}, transport.ClientConfig{TLS: clientTLS, Key: key}},
		"base path":   {transport.ServerConfig{BasePath: "/c/"}, transport.ClientConfig{BasePath: "/c/"}},
		"held":        {server: transport.ServerConfig{Hold: make(chan struct{})}},
	} {
		inSimulation(t, name, func(t *testing.T, r *remote) {
			s := r.start(1, cfg.server)
			expect := watch(t, r.client(cfg.client))
			expect(time.Hour, false)
			if dials := r.dials.Load(); dials != 1 {
				t.Errorf("got %d dials, want 1", dials)
			}
			s.Close()
			expect(10*time.Millisecond, true)
		})
	}
}

func TestEvidenceOfAnExit(t *testing.T) {
	inSimulation(t, "shutdown, after the last request", func(t *testing.T, r *remote) {
		s := r.start(1, transport.ServerConfig{Handler: &handler{serve: func(context.Context, transport.Request) transport.Response {
			time.Sleep(5 * time.Second)
			return transport.Response{}
		}}})
		c := r.client(transport.ClientConfig{})
		expect := watch(t, c)
		go c.Do(t.Context(), transport.Request{Group: "g", Key: "k"})
		expect(time.Second, false)
		go s.Shutdown(t.Context())
		expect(3*time.Second, false)
		expect(3*time.Second, true)
	})
	inSimulation(t, "a mounted handler, whose port closes later", func(t *testing.T, r *remote) {
		s := transport.NewServer(transport.ServerConfig{Handler: &handler{}})
		outer := &http.Server{Handler: s, ReadTimeout: time.Second, WriteTimeout: time.Second}
		go outer.Serve(r.listen())
		expect := watch(t, r.client(transport.ClientConfig{}))
		expect(time.Minute, false)
		s.Close()
		expect(20*time.Millisecond, false)
		outer.Close()
		expect(50*time.Millisecond, true)
	})
	inSimulation(t, "another member at the address", func(t *testing.T, r *remote) {
		expect := watch(t, r.client(transport.ClientConfig{Key: []byte(exitKey), Member: "a"}))
		expect(time.Minute, false)
		r.start(2, transport.ServerConfig{Key: []byte(exitKey), Member: "b"})
		expect(time.Second, true)
	})
	t.Run("a refusal on a loopback address", func(t *testing.T) {
		refuse := func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
		for _, addr := range []string{"127.0.0.1:1", "[::1]:1"} {
			c := transport.NewClient(transport.ClientConfig{Addr: addr, Process: 1, Dial: refuse})
			if err := c.AwaitExit(within(t)); err != nil {
				t.Errorf("%s: %v", addr, err)
			}
			c.Close()
		}
	})
}

// starvedListener fails to accept once, as if the kernel lacked memory.
type starvedListener struct {
	net.Listener
	isStarved *atomic.Bool
}

func (l starvedListener) Accept() (net.Conn, error) {
	if l.isStarved.Swap(false) {
		return nil, syscall.ENOBUFS
	}
	return l.Listener.Accept()
}

func TestNoEvidenceOfAnExit(t *testing.T) {
	inSimulation(t, "a refusal by one address of localhost", func(t *testing.T, _ *remote) {
		refuse := func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
		c := transport.NewClient(transport.ClientConfig{Addr: "localhost:1", Process: 1, Dial: refuse})
		t.Cleanup(c.Close)
		watch(t, c)(time.Minute, false)
	})
	inSimulation(t, "a kernel without memory", func(t *testing.T, r *remote) {
		l := starvedListener{r.listen(), new(atomic.Bool)}
		l.isStarved.Store(true)
		s := transport.NewServer(transport.ServerConfig{Handler: &handler{}})
		s.Start(l)
		defer s.Close()
		time.Sleep(time.Second)
		conn, err := r.net.Host(netip.MustParseAddr("10.0.0.2")).Dial(t.Context(), remoteAddr)
		if err != nil {
			t.Fatalf("the server has closed its port: %v", err)
		}
		conn.Close()
	})
	inSimulation(t, "a reset and refusals", func(t *testing.T, r *remote) {
		s := r.start(1, transport.ServerConfig{})
		expect := watch(t, r.client(transport.ClientConfig{}))
		expect(time.Second, false)
		r.isReset.Store(true)
		s.Close()
		expect(time.Minute, false)
	})
	inSimulation(t, "a FIN and timeouts", func(t *testing.T, r *remote) {
		s := r.start(1, transport.ServerConfig{})
		expect := watch(t, r.client(transport.ClientConfig{}))
		expect(time.Second, false)
		r.net.Cut(func(_, to netip.Addr) bool { return to == remoteAddr.Addr() })
		s.Close()
		expect(time.Minute, false)
	})
	inSimulation(t, "a rejected handshake and refusals", func(t *testing.T, r *remote) {
		r.start(1, transport.ServerConfig{Key: []byte(exitKey)})
		expect := watch(t, r.client(transport.ClientConfig{}))
		expect(time.Minute, false)
		r.rejecting.Store(true)
		expect(time.Minute, false)
	})
	inSimulation(t, "a process without the secret", func(t *testing.T, r *remote) {
		r.start(2, transport.ServerConfig{})
		watch(t, r.client(transport.ClientConfig{Key: []byte(exitKey)}))(time.Minute, false)
	})
}

func TestAwaitExitEndsWithItsContextOrClient(t *testing.T) {
	inSimulation(t, "both", func(t *testing.T, r *remote) {
		r.start(1, transport.ServerConfig{})
		c := r.client(transport.ClientConfig{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.AwaitExit(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the deadline: got %v", err)
		}
		time.AfterFunc(time.Second, c.Close)
		if err := c.AwaitExit(t.Context()); !errors.Is(err, transport.ErrClosed) {
			t.Errorf("after Close: got %v", err)
		}
	})
}
