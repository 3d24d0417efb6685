package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// deaf runs a server that upgrades connections, and then answers nothing. If pong is set, it
// answers pings.
func deaf(l *pipes, pong bool) (stop func()) {
	var all sync.WaitGroup
	all.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer conn.Close()
				in := bufio.NewReader(conn)
				if _, err := http.ReadRequest(in); err != nil {
					return
				}
				conn.Write(welcome(shake, ""))
				for {
					kind, message, err := readFrame(in)
					if err != nil {
						return
					}
					if kind == kindPing && pong {
						conn.Write(append([]byte{0, 0, 0, byte(len(message) + 1), kindPong}, message...))
					}
				}
			})
		}
	})
	return func() { l.Close(); all.Wait() }
}

func TestSessionWithUnresponsiveMemberEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		defer deaf(l, false)()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		defer c.Close()
		for range 2 {
			var all sync.WaitGroup
			began := time.Now()
			for range 100 {
				all.Go(func() {
					if _, err := c.Do(t.Context(), transport.Request{Group: "g"}); err == nil || !strings.Contains(err.Error(), "not responding") {
						t.Errorf("got %v", err)
					}
				})
			}
			all.Wait()
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("it took %v", took)
			}
			if _, err := c.Do(t.Context(), transport.Request{Group: "g"}); err == nil {
				t.Error("it is asked again at once")
			}
			time.Sleep(3 * time.Second)
		}
	})
}

func TestAMemberThatAnswersPingsIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		defer deaf(l, true)()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := c.Do(ctx, transport.Request{Group: "g"}); err != context.DeadlineExceeded {
			t.Errorf("got %v", err)
		}
	})
}

func TestSlowRequestsBeyondInFlightLimitAreAnswered(t *testing.T) {
	h := &handler{serve: func(context.Context, transport.Request) transport.Response {
		time.Sleep(10 * time.Second)
		return tom
	}}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, _ *pipes) {
		var all sync.WaitGroup
		for range 3 * 4096 {
			all.Go(func() {
				if resp, err := c.Do(t.Context(), transport.Request{Group: "g"}); err != nil || resp.Code != transport.OK {
					t.Errorf("got %v, %v", resp.Code, err)
				}
			})
		}
		all.Wait()
	})
}

func TestQueuedCallerHonorsDeadline(t *testing.T) {
	h := &handler{serve: func(ctx context.Context, _ transport.Request) transport.Response {
		<-ctx.Done()
		return transport.Response{Code: transport.Timeout}
	}}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, _ *pipes) {
		var all sync.WaitGroup
		for i := range 2 * 4096 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i%7)*time.Second)
				defer cancel()
				began := time.Now()
				_, err := c.Do(ctx, transport.Request{Group: "g"})
				if took := time.Since(began); took > time.Duration(1+i%7)*time.Second {
					t.Errorf("it took %v: %v", took, err)
				}
			})
		}
		all.Wait()
	})
}

// late is a context that has a deadline, but no timer for it.
type late struct {
	context.Context
	deadline time.Time
}

// Deadline implements context.Context.
func (l late) Deadline() (time.Time, bool) { return l.deadline, true }

func TestDeadlineIsKeptWithoutTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		defer deaf(l, true)()
		for _, plain := range []bool{false, true} {
			c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Plain: plain})
			c.DialWith(l.dial)
			began := time.Now()
			_, err := c.Do(late{t.Context(), began.Add(3 * time.Second)}, transport.Request{Group: "g"})
			if took := time.Since(began); err == nil || took > 3500*time.Millisecond {
				t.Errorf("plain %v: got %v after %v", plain, err, took)
			}
			c.Close()
		}
	})
}

func TestADeadlineIsKeptWhileASessionIsOpened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes() // nothing accepts
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		began := time.Now()
		_, err := c.Do(t.Context(), transport.Request{Group: "g", Until: began.Add(3 * time.Second)})
		if took := time.Since(began); err != context.DeadlineExceeded || took > 3250*time.Millisecond {
			t.Errorf("got %v after %v", err, took)
		}
		l.Close()
		c.Close()
	})
}

func TestDeadlineIsKeptWhileAllSlotsAreTaken(t *testing.T) {
	h := &handler{serve: func(ctx context.Context, _ transport.Request) transport.Response {
		<-ctx.Done()
		return transport.Response{Code: transport.Timeout}
	}}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, _ *pipes) {
		// Open a session.
		c.Do(t.Context(), transport.Request{Group: "g", Until: time.Now().Add(time.Millisecond)})
		var all sync.WaitGroup
		began := time.Now()
		for range 4096 {
			all.Go(func() { c.Do(t.Context(), transport.Request{Group: "g", Until: began.Add(time.Minute)}) })
		}
		synctest.Wait()
		_, err := c.Do(t.Context(), transport.Request{Group: "g", Until: began.Add(3 * time.Second)})
		if took := time.Since(began); err != context.DeadlineExceeded || took > 3250*time.Millisecond {
			t.Errorf("got %v after %v", err, took)
		}
		all.Wait()
	})
}

func TestMemberWithoutHandshakeIsUnresponsive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", TLS: &tls.Config{}})
		c.DialWith(l.dial)
		go func() {
			if conn, err := l.Accept(); err == nil {
				io.Copy(io.Discard, conn)
			}
		}()
		for range 2 { // the second request fails at once
			began := time.Now()
			_, err := c.Do(t.Context(), transport.Request{Group: "g"})
			if took := time.Since(began); err == nil || !strings.Contains(err.Error(), "not responding") || took > 2*time.Second {
				t.Errorf("got %v after %v", err, took)
			}
		}
		l.Close()
		c.Close()
	})
}

// alone returns a client with a single caller. The caller has had many replies one by one, so it
// reads the connection itself.
//
// Some keys are special to its handler. "slow" is answered when release is closed, or when the
// request is cancelled. "deaf" is answered only when release is closed. "large" has a large value.
func alone(t *testing.T) (c *transport.Client, asked <-chan struct{}, release chan struct{}) {
	t.Helper()
	slow, release := make(chan struct{}, 16), make(chan struct{})
	c = pair(t, &handler{serve: func(ctx context.Context, r transport.Request) transport.Response {
		switch r.Key {
		case "large":
			return transport.Response{Value: bytes.Repeat([]byte("v"), 1<<20)}
		case "deaf":
			<-release
		case "slow":
			slow <- struct{}{}
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return transport.Response{Value: []byte(r.Key)}
	}})
	for range 100 {
		get(t, c, "fast")
	}
	return c, slow, release
}

func get(t *testing.T, c *transport.Client, key string) {
	t.Helper()
	if resp := must(t, c, transport.Request{Group: "g", Key: key}); string(resp.Value) != key {
		t.Errorf("got %v %q for %q", resp.Code, resp.Value, key)
	}
}

func TestReadingCallerHonorsContext(t *testing.T) {
	c, asked, _ := alone(t)
	for range 20 {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-asked; cancel() }()
		if _, err := c.Do(ctx, transport.Request{Group: "g", Key: "slow"}); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v", err)
		}
		get(t, c, "fast")
	}
}

func TestReadingCallerHonorsDeadline(t *testing.T) {
	c, _, release := alone(t)
	defer close(release)
	_, err := c.Do(late{t.Context(), time.Now().Add(20 * time.Millisecond)}, transport.Request{Group: "g", Key: "deaf"})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	get(t, c, "fast")
}

func TestReadingCallerGetsLargeValue(t *testing.T) {
	c, _, _ := alone(t)
	for range 20 {
		if resp := must(t, c, transport.Request{Group: "g", Key: "large"}); len(resp.Value) != 1<<20 {
			t.Fatalf("got %v and %d bytes", resp.Code, len(resp.Value))
		}
		get(t, c, "fast")
	}
}

func TestReadingCallerServesOthers(t *testing.T) {
	c, asked, release := alone(t)
	var slow sync.WaitGroup
	slow.Go(func() { get(t, c, "slow") })
	<-asked
	for range 100 {
		get(t, c, "fast")
	}
	var fast sync.WaitGroup
	for range 8 {
		fast.Go(func() {
			for range 100 {
				get(t, c, "fast")
			}
		})
	}
	close(release)
	fast.Wait()
	slow.Wait()
}

func TestReadingCallerFailsOnClose(t *testing.T) {
	c, asked, _ := alone(t)
	go func() { <-asked; c.Close() }()
	if _, err := c.Do(t.Context(), transport.Request{Group: "g", Key: "slow"}); !errors.Is(err, transport.ErrClosed) {
		t.Errorf("got %v", err)
	}
}

// tally counts the connections of a client.
type tally struct{ opened, closed atomic.Int64 }

func tallyConns(c *transport.Client, l *pipes) *tally {
	conns := new(tally)
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := l.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		conns.opened.Add(1)
		return &talliedConn{Conn: conn, tally: conns}, nil
	})
	return conns
}

func (t *tally) open() int64 { return t.opened.Load() - t.closed.Load() }

type talliedConn struct {
	net.Conn
	tally    *tally
	isClosed atomic.Bool
}

func (c *talliedConn) Close() error {
	if !c.isClosed.Swap(true) {
		c.tally.closed.Add(1)
	}
	return c.Conn.Close()
}

func TestAnIdleConnectionIsClosed(t *testing.T) {
	for name, test := range map[string]struct {
		rare []bool // of each request
		idle time.Duration
	}{
		"rare requests":   {[]bool{true, true}, time.Second},
		"one regular one": {[]bool{true, false, true}, 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, transport.ServerConfig{Handler: &handler{}}, func(t *testing.T, c *transport.Client, l *pipes) {
				conns := tallyConns(c, l)
				for range 2 {
					for _, rare := range test.rare {
						must(t, c, transport.Request{Group: "g", Key: "k", Rare: rare})
					}
					time.Sleep(test.idle - time.Second/2)
					before := conns.open()
					time.Sleep(2 * time.Second)
					if after := conns.open(); before != 1 || after != 0 {
						t.Errorf("%d connections are open just before %v, and %d just after", before, test.idle, after)
					}
				}
			})
		})
	}
}

func TestAConnectionIsNotIdleWhileARequestWaits(t *testing.T) {
	h := &handler{serve: func(context.Context, transport.Request) transport.Response {
		time.Sleep(time.Minute)
		return transport.Response{}
	}}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, _ *pipes) {
		must(t, c, transport.Request{Group: "g", Key: "k", Rare: true, Once: true})
	})
}

// The pauses are multiples of the client's own timer, so requests come at the very moment at which
// the connection is closed.
func TestRequestRacingIdleCloseArrivesOnce(t *testing.T) {
	const requests = 600
	h := &handler{}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, l *pipes) {
		conns := tallyConns(c, l)
		for i := range requests {
			must(t, c, transport.Request{Op: transport.Remove, Group: "g", Key: "k", Rare: true, Once: true})
			time.Sleep(time.Second + time.Duration(i%3)*250*time.Millisecond)
		}
		if _, n := h.last(); n != requests || conns.opened.Load() < requests/3 {
			t.Errorf("%d of %d requests have arrived, over %d connections", n, requests, conns.opened.Load())
		}
	})
}
