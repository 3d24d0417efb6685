package transport_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
)

// swallow accepts connections and reads from them, but never answers, like a process that was
// stopped.
func swallow(l *pipes) (stop func()) {
	var all sync.WaitGroup
	all.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer conn.Close()
				for buffer := make([]byte, 1<<10); ; {
					if _, err := conn.Read(buffer); err != nil {
						return
					}
				}
			})
		}
	})
	return func() { l.Close(); all.Wait() }
}

func TestUnresponsiveMemberTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		defer swallow(l)()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		defer c.Close()
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				began := time.Now()
				_, err := c.Do(t.Context(), transport.Request{Group: "g"})
				if err == nil || !strings.Contains(err.Error(), "not responding") {
					t.Errorf("got %v", err)
				}
				if took := time.Since(began); took > endpoint.ProbeAfter+endpoint.ProbeTimeout {
					t.Errorf("it took %v", took)
				}
			})
		}
		all.Wait()
	})
}

// A member that resumes needs the journals of the others at once, because they may crash.
func TestUnresponsiveMemberGetsRequestsOnceItResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped, resumed := newPipes(), newPipes()
		defer swallow(stopped)()
		s := transport.NewServer(transport.ServerConfig{Handler: answer(tom)})
		s.Start(resumed)
		defer s.Close()
		var listener atomic.Pointer[pipes]
		listener.Store(stopped)
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			return listener.Load().dial(ctx, network, addr)
		}
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Dial: dial})
		defer c.Close()
		request := transport.Request{Group: "g"}
		if _, err := c.Do(t.Context(), request); !errors.Is(err, endpoint.ErrSilent) {
			t.Fatalf("request to the stopped member: got %v, want %v", err, endpoint.ErrSilent)
		}
		time.Sleep(100 * time.Millisecond) // longer than the back-off after one failed attempt

		listener.Store(resumed)
		if _, err := c.Do(t.Context(), request); !errors.Is(err, endpoint.ErrSilent) {
			t.Fatalf("first request after the stop: got %v, want %v", err, endpoint.ErrSilent)
		}
		synctest.Wait()
		if resp, err := c.Do(t.Context(), request); err != nil || string(resp.Value) != "630" {
			t.Errorf("second request after the stop: got %q, %v", resp.Value, err)
		}
	})
}

func TestSlowMemberIsAwaited(t *testing.T) {
	const origin = time.Minute
	h := &handler{serve: func(ctx context.Context, _ transport.Request) transport.Response {
		select {
		case <-time.After(origin):
			return tom
		case <-ctx.Done():
			return transport.Response{Code: transport.Timeout}
		}
	}}
	inBubble(t, transport.ServerConfig{Handler: h, Key: []byte("key")}, func(t *testing.T, c *transport.Client, _ *pipes) {
		began := time.Now()
		resp, err := c.Do(t.Context(), transport.Request{Group: "g", Peer: true})
		if err != nil || string(resp.Value) != "630" || time.Since(began) != origin {
			t.Errorf("got %v %q, %v after %v", resp.Code, resp.Value, err, time.Since(began))
		}
	})
}

func TestMemberStoppedBetweenRequestsTimesOut(t *testing.T) {
	// The kernel accepts connections, but nothing answers.
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := transport.NewClient(transport.ClientConfig{Addr: l.Addr().String()})
	defer c.Close()
	if _, err := c.Do(within(t), transport.Request{Group: "g"}); err == nil || !strings.Contains(err.Error(), "not responding") {
		t.Errorf("got %v", err)
	}
}

// hangingAt returns a func that dials l. The nth connection is read, but never answered.
func hangingAt(l *pipes, nth int64) func(context.Context, string, string) (net.Conn, error) {
	var conns atomic.Int64
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if conns.Add(1) != nth {
			return l.dial(ctx, network, addr)
		}
		here, there := net.Pipe()
		go func() { defer there.Close(); io.Copy(io.Discard, there) }()
		return here, nil
	}
}

// besideHanging runs a test of a client whose nth connection hangs. The member answers on all
// others.
func besideHanging(t *testing.T, plain, secure bool, h *handler, nth int64, test func(*testing.T, *transport.Client)) {
	var server, client *tls.Config
	if secure {
		server, client = certificates(t)
		client.ServerName = "example.com"
	}
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: h, TLS: server})
		s.Start(l)
		defer s.Close()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", TLS: client, Plain: plain, Dial: hangingAt(l, nth)})
		defer c.Close()
		test(t, c)
	})
}

func TestAHandshakeThatHangsHoldsUpNoLaterRequest(t *testing.T) {
	for name, secure := range map[string]bool{"TLS": true, "plain TCP": false} {
		t.Run(name, func(t *testing.T) {
			besideHanging(t, false, secure, answer(tom), 1, func(t *testing.T, c *transport.Client) {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				if _, err := c.Do(ctx, transport.Request{Group: "g"}); err == nil {
					t.Fatal("the first handshake does not hang")
				}
				began := time.Now()
				resp, err := c.Do(t.Context(), transport.Request{Group: "g"})
				if took := time.Since(began); err != nil || string(resp.Value) != "630" || took > endpoint.ProbeAfter {
					t.Errorf("got %q, %v after %v", resp.Value, err, took)
				}
			})
		})
	}
}

func TestOneHungHandshakeDoesNotFailMember(t *testing.T) {
	besideHanging(t, false, true, answer(tom), 1, func(t *testing.T, c *transport.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		c.Do(ctx, transport.Request{Group: "g"})
		// Wait until the handshake was given up.
		time.Sleep(endpoint.ProbeAfter + endpoint.ProbeTimeout)
		if resp, err := c.Do(t.Context(), transport.Request{Group: "g"}); err != nil || string(resp.Value) != "630" {
			t.Errorf("got %q, %v", resp.Value, err)
		}
	})
}

func TestHungLivenessProbeEndsNoPlainRequest(t *testing.T) {
	h := &handler{serve: func(context.Context, transport.Request) transport.Response {
		time.Sleep(5 * time.Second)
		return tom
	}}
	for name, secure := range map[string]bool{"TLS": true, "plain TCP": false} {
		t.Run(name, func(t *testing.T) {
			besideHanging(t, true, secure, h, 2, func(t *testing.T, c *transport.Client) {
				if resp, err := c.Do(t.Context(), transport.Request{Group: "g"}); err != nil || string(resp.Value) != "630" {
					t.Errorf("got %q, %v", resp.Value, err)
				}
			})
		})
	}
}

func TestClientWithoutHandshakeIsDisconnected(t *testing.T) {
	config, _ := certificates(t)
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: answer(tom), TLS: config})
		s.Start(l)
		defer s.Close()
		conn, err := l.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		began := time.Now()
		io.Copy(io.Discard, conn)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}
