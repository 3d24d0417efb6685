package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/transport"
)

// TestTheEnvironmentsProxyIsNotUsed asks for a host name, because net/http uses no proxy for
// loopback addresses. TestMain sets the proxy.
func TestTheEnvironmentsProxyIsNotUsed(t *testing.T) {
	for _, secure := range []*tls.Config{nil, {}} {
		c := connect(t, transport.ClientConfig{Addr: "p2pcache.invalid:80", TLS: secure})
		_, err := c.Do(within(t), transport.Request{Group: "g"})
		if err == nil || !strings.Contains(err.Error(), "p2pcache.invalid") || strings.Contains(err.Error(), "127.0.0.1:1:") {
			t.Errorf("got %v, want that the name does not exist", err)
		}
	}
}

// TestALargeValueIsSentWhenItIsWelcome has a member refuse a value after it has read the header. No
// byte of the value may have been sent then, or the reply may be lost with the connection.
func TestALargeValueIsSentWhenItIsWelcome(t *testing.T) {
	l := listen(t)
	defer l.Close()
	followed := make(chan int64)
	go func() {
		defer close(followed)
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		in := bufio.NewReader(conn)
		http.ReadRequest(in)
		io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nGocache-Error: too-large\r\n"+lastReply+"Content-Length: 0\r\n\r\n")
		n, _ := io.Copy(io.Discard, in)
		followed <- n
	}()
	c := connect(t, transport.ClientConfig{Addr: l.Addr().String(), Plain: true})
	resp := must(t, c, transport.Request{Op: transport.Set, Group: "g", Value: make([]byte, 1<<20)})
	c.Close()
	if n := <-followed; n != 0 || resp.Code != transport.TooLarge {
		t.Errorf("got %v; %d bytes were sent", resp.Code, n)
	}
}

func TestClosedKeepAliveConnectionIsReplaced(t *testing.T) {
	var asked atomic.Int32
	addr := strange(t, func(r *http.Request) string {
		if asked.Add(1)%2 == 0 {
			return "" // the connection ends after its second request
		}
		if r.Method == http.MethodGet {
			return "HTTP/1.1 200 OK\r\n" + rawType + "Content-Length: 0\r\n\r\n"
		}
		return "HTTP/1.1 204 No Content\r\n\r\n"
	})
	c := connect(t, transport.ClientConfig{Addr: addr, Plain: true})
	for _, op := range []transport.Op{transport.Set, transport.Set, transport.Remove, transport.Purge, transport.Get} {
		if resp := must(t, c, transport.Request{Op: op, Group: "g", Key: "k", Value: []byte("v")}); resp.Code != transport.OK {
			t.Errorf("op %d: %v", op, resp.Code)
		}
	}
}

func TestAllKeptConnectionsMayHaveBeenClosed(t *testing.T) {
	const conns = 5
	var seen sync.Map // connections with a request
	var first sync.WaitGroup
	first.Add(conns)
	c := connect(t, transport.ClientConfig{Addr: strange(t, func(r *http.Request) string {
		if _, again := seen.LoadOrStore(r.RemoteAddr, true); again {
			return ""
		}
		if r.Method == http.MethodDelete {
			first.Done()
			first.Wait()
		}
		return "HTTP/1.1 204 No Content\r\n\r\n"
	})})
	var callers sync.WaitGroup
	for range conns {
		callers.Go(func() { c.Do(within(t), transport.Request{Op: transport.Remove, Group: "g"}) })
	}
	callers.Wait()
	if resp := must(t, c, transport.Request{Op: transport.Set, Group: "g"}); resp.Code != transport.OK {
		t.Errorf("got %v", resp.Code)
	}
}

func TestARequestIsNotRepeatedOnANewConnection(t *testing.T) {
	for _, op := range []transport.Op{transport.Get, transport.Set, transport.Remove, transport.Purge} {
		var asked atomic.Int32
		c := connect(t, transport.ClientConfig{Addr: strange(t, func(*http.Request) string { asked.Add(1); return "" })})
		if _, err := c.Do(within(t), transport.Request{Op: op, Group: "g"}); err == nil || asked.Load() != 1 {
			t.Errorf("op %d was sent %d times: %v", op, asked.Load(), err)
		}
		c.Close()
	}
}

func TestRefusedConnectionFailsAtOnce(t *testing.T) {
	l := listen(t)
	l.Close()
	c := connect(t, transport.ClientConfig{Addr: l.Addr().String()})
	_, err := c.Do(within(t), transport.Request{Group: "g"})
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "dial" {
		t.Errorf("got %v, want an error of dialing", err)
	}
}

func TestCloseEndsARequestThatHangs(t *testing.T) {
	for i := range 30 {
		op := transport.Op(i % 4)
		h, asked := hanging()
		c := pair(t, h)
		failed := make(chan error)
		go func() {
			_, err := c.Do(context.Background(), transport.Request{Op: op, Group: "g"})
			failed <- err
		}()
		<-asked
		c.Close()
		c.Close()
		if err := <-failed; !errors.Is(err, transport.ErrClosed) {
			t.Errorf("op %d: got %v, want ErrClosed", op, err)
		}
		if _, err := c.Do(context.Background(), transport.Request{Group: "g"}); !errors.Is(err, transport.ErrClosed) {
			t.Errorf("after Close: got %v, want ErrClosed", err)
		}
		if _, n := h.last(); n != 1 {
			t.Errorf("op %d was sent %d times", op, n)
		}
	}
}

// TestCloseCancelsDial cancels the request that needs the connection. net/http would go on making
// it.
func TestCloseCancelsDial(t *testing.T) {
	l := listen(t) // accepts, but never answers the handshake
	defer l.Close()
	ignore := goleak.IgnoreCurrent()
	c := connect(t, transport.ClientConfig{Addr: l.Addr().String(), TLS: &tls.Config{}})
	ctx, cancel := context.WithCancel(context.Background())
	failed := make(chan error)
	go func() {
		_, err := c.Do(ctx, transport.Request{Group: "g"})
		failed <- err
	}()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	cancel()
	if err := <-failed; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	c.Close()
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Logf("the connection ended with %v", err)
	}
	goleak.VerifyNone(t, ignore)
}

func TestDoReturnsTheCauseOfItsContextsEnd(t *testing.T) {
	h, asked := hanging()
	c := pair(t, h)
	why := fmt.Errorf("the caller left")
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() { <-asked; cancel(why) }()
	if _, err := c.Do(ctx, transport.Request{Group: "g"}); err != why {
		t.Errorf("got %v, want %v", err, why)
	}
	if _, err := c.Do(ctx, transport.Request{Group: "g"}); err != why {
		t.Errorf("of a context that has ended: got %v, want %v", err, why)
	}
	if _, n := h.last(); n != 1 {
		t.Errorf("%d requests were sent, want 1", n)
	}
}

func TestWaitForSessionHonorsOwnDeadline(t *testing.T) {
	silent := listen(t) // accepts, but never answers
	defer silent.Close()
	for range 100 {
		c := connect(t, transport.ClientConfig{Addr: silent.Addr().String()})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		if _, err := c.Do(ctx, transport.Request{Op: transport.Get, Group: "g", Key: "k"}); err == nil || ctx.Err() == nil {
			t.Fatalf("%v, though the caller's time is not over", err)
		}
		cancel()
		c.Close()
	}
}

func TestTheHandlersContextEndsWithItsCaller(t *testing.T) {
	h, asked := hanging()
	gone := make(chan struct{})
	inner := h.serve
	h.serve = func(ctx context.Context, r transport.Request) transport.Response {
		defer close(gone)
		return inner(ctx, r)
	}
	c := pair(t, h)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { <-asked; cancel() }()
	c.Do(ctx, transport.Request{Group: "g"})
	<-gone
}

func TestAClientsCloseEndsItsIdleConnections(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: &handler{}})
	before := descriptors(t)
	c := connect(t, transport.ClientConfig{Addr: addr})
	must(t, c, transport.Request{Group: "g"})
	c.Close()
	eventually(t, "the connection is closed on both sides", func() bool { return descriptors(t) <= before })
}

// watchedConn shows each write to a function before it makes it.
type watchedConn struct {
	net.Conn
	write func(b []byte, write func([]byte) (int, error)) (int, error)
}

func (c watchedConn) Write(b []byte) (int, error) { return c.write(b, c.Conn.Write) }

// The caller gives up while the connection writes the beginning of its value, and then reuses the
// value's memory.
func TestAValueIsNotReadAfterDoHasReturned(t *testing.T) {
	value := append(bytes.Repeat([]byte("g"), 4<<20), "the end"...)
	ctx, giveUp := context.WithCancel(within(t))
	reused, ended := make(chan struct{}), make(chan struct{})
	end := sync.OnceFunc(func() { close(ended) })
	watch := func(b []byte, write func([]byte) (int, error)) (int, error) {
		if !bytes.Contains(b, []byte("gggg")) && !bytes.Contains(b, []byte("XXXX")) {
			return write(b)
		}
		giveUp()
		<-reused
		if bytes.Contains(b, []byte("XXXX")) {
			t.Error("bytes are sent that the caller wrote after Do had returned")
		}
		n, err := write(b)
		if err != nil || t.Failed() || bytes.HasSuffix(b, []byte("the end")) {
			end()
		}
		return n, err
	}
	c := transport.NewClient(transport.ClientConfig{
		Addr: serve(t, transport.ServerConfig{Handler: &handler{}}),
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return watchedConn{conn, watch}, err
		},
	})
	defer c.Close()
	c.WaitFor(patience)
	if _, err := c.Do(ctx, transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: value}); err == nil {
		t.Fatal("the Set has not failed")
	}
	copy(value, bytes.Repeat([]byte("X"), len(value)))
	close(reused)
	<-ended
}

// cutter makes the connections of a client, and can end them all.
type cutter struct {
	mu    sync.Mutex // guards conns
	conns []net.Conn
}

func (c *cutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.conns = append(c.conns, conn)
	}
	return conn, err
}

func (c *cutter) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

func TestOnceKeepsAWriteFromBeingSentAgain(t *testing.T) {
	for name, test := range map[string]struct {
		plain, once bool
		size        int
		arrivals    int
	}{
		"frames":            {false, false, 1, 2},
		"frames/once":       {false, true, 1, 1},
		"frames/once/large": {false, true, 1 << 20, 1},
		"plain":             {true, false, 1, 2},
		"plain/once":        {true, true, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var conns cutter
			var first sync.Once
			h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
				if r.Op == transport.Set {
					first.Do(conns.cut) // the reply is lost
				}
				return transport.Response{}
			}}
			c := transport.NewClient(transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h}), Plain: test.plain, Dial: conns.dial})
			c.WaitFor(patience)
			defer c.Close()
			must(t, c, transport.Request{Group: "g", Key: "k"}) // only a connection that was used before is suspect

			_, err := c.Do(within(t), transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: make([]byte, test.size), Once: test.once})
			if (err != nil) != test.once || errors.Is(err, transport.ErrNotSent) {
				t.Errorf("Do: %v; want an error only with Once, and never ErrNotSent", err)
			}
			if _, n := h.last(); n-1 != test.arrivals {
				t.Errorf("the Set arrived %d times, want %d", n-1, test.arrivals)
			}
		})
	}
}

func TestARequestWithoutAConnectionWasNotSent(t *testing.T) {
	errNoRoute := errors.New("no route")
	for _, plain := range []bool{false, true} {
		c := transport.NewClient(transport.ClientConfig{Addr: "127.0.0.1:1", Plain: plain, Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, errNoRoute
		}})
		_, err := c.Do(within(t), transport.Request{Op: transport.Remove, Group: "g", Key: "k", Once: true})
		if !errors.Is(err, transport.ErrNotSent) || !errors.Is(err, errNoRoute) {
			t.Errorf("plain %v: %v; want ErrNotSent and its cause", plain, err)
		}
		c.Close()
	}
}
