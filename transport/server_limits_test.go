package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// TestTheWelcomeGoesBeforeAllFrames connects to a server that is shutting down, and asks its
// clients to go away.
func TestTheWelcomeGoesBeforeAllFrames(t *testing.T) {
	s := transport.NewServer(transport.ServerConfig{Handler: answer(tom)})
	other := httptest.NewServer(s)
	t.Cleanup(other.Close)
	t.Cleanup(func() { s.Close() })
	if err := s.Shutdown(within(t)); err != nil {
		t.Fatal(err)
	}
	_, in := framed(t, strings.TrimPrefix(other.URL, "http://"))
	if kind, _, err := readFrame(in); kind != kindGoAway {
		t.Errorf("got %d, %v", kind, err)
	}
}

// upgraded is framed for a synctest bubble.
func upgraded(t *testing.T, l *pipes) (net.Conn, *bufio.Reader) {
	t.Helper()
	conn, err := l.dial(t.Context(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(conn, shake.Request(wire.Prefix, ""))
	in := bufio.NewReader(conn)
	if reply, err := http.ReadResponse(in, nil); err != nil || reply.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("%v, %v", reply, err)
	}
	return conn, in
}

// TestUnauthenticatedNonReaderGetsBackpressure sends many pings and reads no pong. In the end its
// session must make room for another.
func TestUnauthenticatedNonReaderGetsBackpressure(t *testing.T) {
	inBubble(t, transport.ServerConfig{Handler: &handler{}, MaxConns: 1}, func(t *testing.T, _ *transport.Client, l *pipes) {
		conn, _ := upgraded(t, l)
		defer conn.Close()
		conn.SetWriteDeadline(time.Now().Add(time.Second))
		pings := bytes.Repeat(appendSignal(nil, kindPing, 1), 1<<10)
		var err error
		for range 1 << 10 {
			if _, err = conn.Write(pings); err != nil {
				break
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("all were read: %v", err)
		}
		time.Sleep(time.Minute) // fake time
		next, in := upgraded(t, l)
		defer next.Close()
		next.Write(appendSignal(nil, kindPing, 1))
		if kind, _, err := readFrame(in); kind != kindPong {
			t.Errorf("the next one got %d, %v", kind, err)
		}
	})
}

// TestUnreadRepliesAreBounded sends many requests, and reads no replies.
func TestUnreadRepliesAreBounded(t *testing.T) {
	h := answer(transport.Response{Value: make([]byte, 30<<10)})
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, _ *transport.Client, l *pipes) {
		conn, _ := upgraded(t, l)
		defer conn.Close()
		conn.SetWriteDeadline(time.Now().Add(time.Second))
		const most = 4096
		for id := range uint64(5 * most) {
			conn.Write(appendRequest(nil, id+1, transport.Request{Group: "g"}, 0))
		}
		if _, n := h.last(); n > 3*most {
			t.Errorf("%d requests reached the Handler", n)
		}
	})
}

// TestShutdownWaitsForAReplyThatIsNotRead reads the reply late.
func TestShutdownWaitsForAReplyThatIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: answer(tom)})
		s.Start(l)
		defer s.Close()
		conn, in := upgraded(t, l)
		defer conn.Close()
		conn.Write(appendRequest(nil, 1, transport.Request{Group: "g"}, 0))
		synctest.Wait()
		down := make(chan error, 1)
		go func() { down <- s.Shutdown(t.Context()) }()
		time.Sleep(10 * time.Second) // fake time
		if kind, message, err := readFrame(in); kind != kindReply || !strings.HasSuffix(string(message), "630") {
			t.Errorf("got %d %q, %v", kind, message, err)
		}
		io.Copy(io.Discard, in)
		if err := <-down; err != nil {
			t.Errorf("Shutdown: %v", err)
		}
	})
}

// TestALargeReplyWithoutAConnectionIsDropped has a client ignore the frame that asks for a
// connection for large frames.
func TestALargeReplyWithoutAConnectionIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: answer(transport.Response{Value: make([]byte, 1<<20)})})
		s.Start(l)
		defer s.Close()
		conn, in := upgraded(t, l)
		defer conn.Close()
		conn.Write(appendRequest(nil, 1, transport.Request{Group: "g"}, 0))
		go io.Copy(io.Discard, in)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
	})
}

// TestAValueThatIsNotWantedIsNotRead sends a Remove with a large value.
func TestAValueThatIsNotWantedIsNotRead(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	_, in, session := framedIn(t, addr, "")
	large, _, _ := framedIn(t, addr, session)
	frame := appendRequest(nil, 1, transport.Request{Op: transport.Set, Group: "g", Value: make([]byte, 1<<20)}, 0)
	large.Write(bytes.Replace(frame, []byte{2 << 3, byte(transport.Set)}, []byte{2 << 3, byte(transport.Remove)}, 1))
	if kind, message, err := readFrame(in); kind != kindReply || !bytes.Contains(message, []byte("only Set")) {
		t.Errorf("got %d %q %v", kind, message, err)
	}
	if r, n := h.last(); n != 0 {
		t.Errorf("%+v reached the Handler", r)
	}
}

// closing is a connection that records that it was closed.
type closing struct {
	net.Conn
	closed *atomic.Bool
}

// Close implements net.Conn.
func (c *closing) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

// TestASessionWithAnOldKeyEndsWithItsLastCall cancels the last call of a session whose key has
// changed.
func TestASessionWithAnOldKeyEndsWithItsLastCall(t *testing.T) {
	asked := make(chan struct{})
	h := &handler{serve: func(ctx context.Context, _ transport.Request) transport.Response {
		close(asked)
		<-ctx.Done()
		return transport.Response{}
	}}
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h, Key: []byte("old")}), Key: []byte("old")})
	var closed atomic.Bool
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &closing{conn, &closed}, err
	})
	ctx, cancel := context.WithCancel(within(t))
	go func() {
		<-asked
		c.SetKeys([]byte("new"))
		cancel()
	}()
	if _, err := c.Do(ctx, transport.Request{Group: "g"}); err != context.Canceled {
		t.Errorf("got %v", err)
	}
	eventually(t, "the connection is closed", closed.Load)
}

// TestShutdownWaitsForLargeValues has a client read a large value slowly.
func TestShutdownWaitsForLargeValues(t *testing.T) {
	large := make([]byte, 32<<20)
	s := transport.NewServer(transport.ServerConfig{Handler: answer(transport.Response{Value: large})})
	c := connect(t, transport.ClientConfig{Addr: start(t, s)})
	release, conns := make(chan struct{}), make(chan *lazy, 8)
	var dialled atomic.Int32
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		if dialled.Add(1) > 1 && err == nil {
			unread := &lazy{Conn: conn, release: release}
			conns <- unread
			return unread, nil
		}
		return conn, err
	})
	got := make(chan error, 1)
	go func() {
		resp, err := c.Do(within(t), transport.Request{Group: "g"})
		if err == nil && len(resp.Value) != len(large) {
			err = errors.New("it is not the value")
		}
		got <- err
	}()
	for range 4 {
		unread := <-conns
		eventually(t, "a connection for large values waits", func() bool { return unread.reads.Load() > 1 })
	}
	ctx, cancel := context.WithTimeout(within(t), time.Second)
	defer cancel()
	if err := s.Shutdown(ctx); err != context.DeadlineExceeded {
		t.Errorf("Shutdown: %v", err)
	}
	close(release)
	if err := <-got; err != nil {
		t.Error(err)
	}
}

// TestARequestOutlivesSessionsThatAreLeftAtOnce has a server ask the client to leave each of the
// first sessions as soon as it begins.
func TestARequestOutlivesSessionsThatAreLeftAtOnce(t *testing.T) {
	const left = 3
	for range 50 {
		l, conns := newPipes(), make(chan int, 1)
		conns <- 0
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				n := <-conns + 1
				conns <- n
				go turnAway(conn, n <= left)
			}
		}()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		resp, err := c.Do(within(t), transport.Request{Group: "g", Key: "Tom"})
		if err != nil || resp.Code != transport.OK {
			t.Fatalf("%v, %v; %d connections", resp.Code, err, <-conns)
		}
		c.Close()
		l.Close()
	}
}

// turnAway upgrades a connection and answers its first request. If away is set, it asks for no
// further requests first.
func turnAway(conn net.Conn, away bool) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	if _, err := http.ReadRequest(in); err != nil {
		return
	}
	first := welcome(shake, "")
	if away {
		first = appendSignal(first, kindGoAway, 0)
	}
	conn.Write(first)
	if _, _, err := readFrame(in); err == nil {
		conn.Write(appendReply(nil, 4096, tom, true))
	}
	io.Copy(io.Discard, in)
}
