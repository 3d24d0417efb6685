package transport_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

func TestAServerWithAKeyRefusesTheUnsigned(t *testing.T) {
	h := &handler{limit: 10}
	var log strings.Builder
	s := transport.NewServer(transport.ServerConfig{Handler: h, Key: []byte("k"), Logger: zerolog.New(&log)})
	addr := start(t, s)
	c := connect(t, transport.ClientConfig{Addr: addr, Plain: true})
	for _, size := range []int{1, 8 << 20} {
		set := transport.Request{Op: transport.Set, Group: "none", Peer: true, Value: make([]byte, size)}
		if resp := must(t, c, set); resp.Code != transport.Unauthorized {
			t.Errorf("a Set of %d bytes got %v %q", size, resp.Code, resp.Text)
		}
	}
	for _, op := range []transport.Op{transport.Get, transport.Set, transport.Remove, transport.Purge} {
		resp := must(t, c, transport.Request{Op: op, Group: "g", Key: "k", Peer: true})
		if resp.Code != transport.Unauthorized {
			t.Errorf("op %d got %v %q", op, resp.Code, resp.Text)
		}
	}
	for _, target := range []string{"GET /_gocache/g/k", "PUT /_gocache/g/k", "DELETE /_gocache/g/k", "DELETE /_gocache/g/"} {
		method, path, _ := strings.Cut(target, " ")
		r, reply := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
		r.Header.Set("Gocache-Hop", "1")
		sign(r, "K", "")
		if s.ServeHTTP(reply, r); reply.Code != http.StatusUnauthorized {
			t.Errorf("%s with another key got %d %s", target, reply.Code, reply.Body)
		}
	}
	if _, n := h.last(); n != 0 {
		t.Error("one reached the Handler")
	}
	expect(t, curl(t, addr, "GET", "/_gocache/g/k"), 200, "", nil)
	s.Close()
	if !strings.Contains(log.String(), "request refused") || strings.Contains(log.String(), "/_gocache/") {
		t.Errorf("the log says %s", log.String())
	}
}

func TestRefusedRequestsDoNotFillTheLog(t *testing.T) {
	var log strings.Builder
	cfg := transport.ServerConfig{Handler: &handler{}, Key: []byte("k"), Logger: zerolog.New(&log)}
	inBubble(t, cfg, func(t *testing.T, c *transport.Client, l *pipes) {
		for range 5 {
			for range 100 {
				unsigned := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
				unsigned.DialWith(l.dial)
				unsigned.Do(t.Context(), transport.Request{Group: "g", Peer: true})
				unsigned.Close()
			}
			time.Sleep(time.Second)
		}
	})
	if n := strings.Count(log.String(), "request refused"); n < 5 || n > 100 {
		t.Errorf("500 requests were logged %d times", n)
	}
}

func TestACapturedWriteIsRefusedByTheServer(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})
	r := httptest.NewRequest("DELETE", "/_gocache/g/k", nil)
	r.Header.Set("Gocache-Hop", "1")
	sign(r, "k", "")
	for _, status := range []int{204, 401, 401} {
		got := curl(t, addr, "DELETE", "/_gocache/g/k", "Gocache-Hop: 1", "Gocache-Auth: "+r.Header.Get("Gocache-Auth"))
		if got.status != status {
			t.Errorf("got %d, want %d", got.status, status)
		}
	}
	if _, n := h.last(); n != 1 {
		t.Errorf("it was carried out %d times", n)
	}
}

func TestClientWithOtherKeyLearnsNothing(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})
	c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("K")})
	if resp, err := c.Do(within(t), transport.Request{Group: "g", Peer: true}); err == nil {
		t.Errorf("got %v", resp.Code)
	}
	conn, in := framed(t, addr)
	conn.Write(wire.AppendProof(nil, shake.Proof([]byte("K"), auth.SideClient)))
	conn.Write(appendRequest(nil, 1, transport.Request{Group: "g"}, 0))
	if kind, message, err := readFrame(in); err == nil {
		t.Errorf("a wrong proof: got %d %q", kind, message)
	}
	if _, n := h.last(); n != 0 {
		t.Error("one reached the Handler")
	}
}

// TestAProofIsGoodForOneConnection records what a client sends to a member, and sends it again.
func TestAProofIsGoodForOneConnection(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})
	var said tape
	c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("k")})
	var sent bytes.Buffer
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &recorded{Conn: conn, sent: &sent, mu: &said.mu}, err
	})
	must(t, c, transport.Request{Op: transport.Remove, Group: "g", Key: "k", Peer: true})
	c.Close()
	for _, again := range []string{addr, serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})} {
		conn, err := net.Dial("tcp", again)
		if err != nil {
			t.Fatal(err)
		}
		conn.Write(sent.Bytes())
		conn.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, conn)
		conn.Close()
	}
	if _, n := h.last(); n != 1 {
		t.Errorf("%d requests reached the Handler, want 1", n)
	}
}

// recorded is a connection that records what is written.
type recorded struct {
	net.Conn
	mu   *sync.Mutex
	sent *bytes.Buffer
}

// Write implements net.Conn.
func (r *recorded) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent.Write(b)
	return r.Conn.Write(b)
}

func TestOutsideClientsShowATokenAndAreNoMembers(t *testing.T) {
	s := transport.NewServer(transport.ServerConfig{Handler: answer(tom), Key: []byte("k"), Token: "token"})
	l := listen(t)
	s.StartClients(fromAfar{l}, nil)
	t.Cleanup(func() { s.Close() })
	for _, plain := range []bool{false, true} {
		for _, test := range []struct {
			token, key string
			peer       bool
			want       transport.Code
		}{
			{"token", "", false, transport.OK},
			{"token", "", true, transport.Unauthorized},
			{"", "", false, transport.Unauthorized},
			{"tokem", "", false, transport.Unauthorized},
			{"", "k", false, transport.OK},
			{"", "k", true, transport.Unauthorized},
		} {
			c := connect(t, transport.ClientConfig{Addr: l.Addr().String(), Token: test.token, Key: []byte(test.key), Plain: plain})
			if resp := must(t, c, transport.Request{Group: "g", Peer: test.peer}); resp.Code != test.want {
				t.Errorf("plain %v: %+v got %v %s", plain, test, resp.Code, resp.Text)
			}
		}
	}
}

// TestUnauthenticatedSessionIsEvicted keeps one of the two possible sessions busy with pings.
// Meanwhile a member must be served in plain HTTP.
func TestUnauthenticatedSessionIsEvicted(t *testing.T) {
	cfg := transport.ServerConfig{Handler: answer(tom), Key: []byte("k"), MaxConns: 2}
	inBubble(t, cfg, func(t *testing.T, c *transport.Client, l *pipes) {
		began := time.Now()
		other, _ := upgraded(t, l)
		defer other.Close()
		conn, in := upgraded(t, l)
		defer conn.Close()
		ping := appendSignal(nil, kindPing, 1)
		conn.Write(append(ping, appendRequest(nil, 1, transport.Request{Group: "g"}, 0)...))
		readFrame(in) // the pong
		if kind, message, err := readFrame(in); kind != kindReply || !bytes.Contains(message, []byte("authentication required")) {
			t.Errorf("the stranger got %d %q, %v", kind, message, err)
		}
		if resp := must(t, c, transport.Request{Group: "g", Peer: true}); string(resp.Value) != "630" {
			t.Errorf("the member got %v %s", resp.Code, resp.Text)
		}
		for time.Since(began) < time.Hour {
			if _, err := conn.Write(ping); err != nil {
				break
			}
			readFrame(in)
			time.Sleep(time.Second) // fake time
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it kept its place for %v", took)
		}
	})
}

// rekeying is a connection whose client gets another key during the upgrade. The client clears the
// connection's deadline at its end.
type rekeying struct {
	net.Conn
	change func()
}

// SetDeadline implements net.Conn.
func (r *rekeying) SetDeadline(at time.Time) error {
	if at.IsZero() {
		r.change()
	}
	return r.Conn.SetDeadline(at)
}

func TestSessionOpenedDuringKeyRotationIsAbandoned(t *testing.T) {
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: answer(tom), Key: []byte("old")}), Key: []byte("old")})
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &rekeying{conn, func() { c.SetKeys([]byte("new")) }}, err
	})
	if resp, err := c.Do(within(t), transport.Request{Group: "g", Peer: true}); err == nil || !strings.Contains(err.Error(), "failed to authenticate") {
		t.Errorf("got %v, %v", resp.Code, err)
	}
}

// fromAfar is a listener whose connections seem to come from another machine.
type fromAfar struct{ net.Listener }

// Accept implements net.Listener.
func (f fromAfar) Accept() (net.Conn, error) {
	conn, err := f.Listener.Accept()
	return &farConn{conn}, err
}

type farConn struct{ net.Conn }

// RemoteAddr implements net.Conn.
func (*farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 9} }

// TestLargeValuesOfUnauthenticatedClient sends and gets large values with a client on this machine,
// which needs no key.
func TestLargeValuesOfUnauthenticatedClient(t *testing.T) {
	large := func(key string) []byte { return bytes.Repeat([]byte(key), 50<<10) }
	h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
		switch {
		case r.Op == transport.Get:
			return transport.Response{Value: large(r.Key)}
		case !bytes.Equal(r.Value, large(r.Key)):
			return transport.Response{Code: transport.Internal, Text: "the value came as another"}
		}
		return transport.Response{}
	}}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("secret")})
	c := connect(t, transport.ClientConfig{Addr: addr})
	for i := range 50 {
		key := fmt.Sprint("key-", i)
		resp := must(t, c, transport.Request{Op: transport.Set, Group: "g", Key: key, Value: large(key)})
		if resp.Code != transport.OK {
			t.Errorf("Set: %v %q", resp.Code, resp.Text)
		}
	}
	fresh := connect(t, transport.ClientConfig{Addr: addr})
	for i := range 10 {
		key := fmt.Sprint("key-", i)
		if resp := must(t, fresh, transport.Request{Group: "g", Key: key}); !bytes.Equal(resp.Value, large(key)) {
			t.Errorf("Get: %v, %d bytes", resp.Code, len(resp.Value))
		}
	}
}

// TestLargeFramesOfUnauthenticatedPeer sends large frames at once, on a connection whose first
// frame could have been a proof.
func TestLargeFramesOfUnauthenticatedPeer(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("secret")})
	conn, in, session := framedIn(t, addr, "")
	conn.Write(appendSignal(nil, kindPing, 1))
	large, _, _ := framedIn(t, addr, session)
	var frames []byte
	value := bytes.Repeat([]byte("0123456789"), 20<<10)
	for id := range uint64(5) {
		frames = appendRequest(frames, id+1, transport.Request{Op: transport.Set, Group: "g", Value: value}, 0)
	}
	large.Write(frames)
	for range 1 + 5 {
		if _, _, err := readFrame(in); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range h.asked {
		if !bytes.Equal(r.Value, value) {
			t.Errorf("a value of %d bytes came as another", len(value))
		}
	}
}

// A member that was paused finds many such connections, whose clients have timed out.
func TestAnAbandonedHandshakeIsNotLoggedAsARefusal(t *testing.T) {
	var log lines
	cfg := transport.ServerConfig{Handler: &handler{}, Key: []byte("k"), Logger: zerolog.New(&log)}
	inBubble(t, cfg, func(t *testing.T, _ *transport.Client, l *pipes) {
		conn, _ := l.dial(t.Context(), "", "")
		io.WriteString(conn, "GET /_gocache/ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"+
			"Upgrade: gocache\r\nGocache-Frames: 1\r\nGocache-Nonce: n\r\n\r\n")
		conn.Read(make([]byte, 4096))
		conn.Close()
		synctest.Wait()
	})
	if got := log.String(); strings.Contains(got, "warn") || !strings.Contains(got, "closed the connection") {
		t.Errorf("the log says %s", got)
	}
}
