package transport_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// everyOp returns a request for each Op.
func everyOp() []transport.Request {
	return []transport.Request{
		{Op: transport.Get, Group: "g", Key: "k", Peer: true},
		{Op: transport.Set, Group: "g", Key: "k", Peer: true, Value: []byte("a secret value")},
		{Op: transport.Remove, Group: "g", Key: "k", Peer: true},
		{Op: transport.Purge, Group: "g", Peer: true},
		{Op: transport.GetMany, Group: "g", Keys: []string{"k", "l"}, Peer: true},
		{Op: transport.Update, Group: "g", Key: "k", Change: &transport.Change{Op: 1, Data: []byte("a secret value")}, Peer: true},
	}
}

// TestClientRejectsUnauthenticatedServer uses a server that reports success for everything. It
// could have been started at the address of a member that died.
func TestClientRejectsUnauthenticatedServer(t *testing.T) {
	var told atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if strings.Contains(r.URL.Path+string(body), "k") {
			told.Add(1)
		}
		if r.Method == http.MethodGet {
			w.Header().Set("Content-Type", "application/octet-stream")
			io.WriteString(w, "text of its own")
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	for _, plain := range []bool{false, true} {
		c := connect(t, transport.ClientConfig{Addr: server.Listener.Addr().String(), Key: []byte("k"), Plain: plain})
		for _, r := range everyOp() {
			resp, err := c.Do(within(t), r)
			if want := map[bool]error{false: transport.ErrNotEncrypted, true: transport.ErrUnproven}[plain]; !errors.Is(err, want) {
				t.Errorf("plain %v, op %d: got %v %q, %v", plain, r.Op, resp.Code, resp.Value, err)
			}
		}
	}
	if n := told.Load(); n > 0 {
		t.Errorf("it was told %d keys", n)
	}
}

// TestTamperedReplyIsRejected changes one part of a reply on its way.
func TestTamperedReplyIsRejected(t *testing.T) {
	h := answer(transport.Response{Value: []byte("value"), TTL: time.Second, Version: 7})
	target, err := url.Parse("http://" + serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")}))
	if err != nil {
		t.Fatal(err)
	}
	for what, change := range map[string]func(*http.Response){
		"nothing":     func(*http.Response) {},
		"the version": func(r *http.Response) { r.Header.Set("Gocache-Version", "8") },
		"the life":    func(r *http.Response) { r.Header.Del("Gocache-Ttl") },
		"the loan":    func(r *http.Response) { r.Header.Set("Gocache-Loan", "1") },
		"the wait":    func(r *http.Response) { r.Header.Set("Gocache-Waited", "1") },
		"the status":  func(r *http.Response) { r.StatusCode = http.StatusNonAuthoritativeInfo },
		"the value":   func(r *http.Response) { r.Body = io.NopCloser(strings.NewReader("VALUE")) },
		"the proof":   func(r *http.Response) { r.Header.Del("Gocache-Proof") },
	} {
		proxy := httputil.NewSingleHostReverseProxy(target)
		proxy.ModifyResponse = func(r *http.Response) error {
			if strings.Contains(r.Request.URL.Path, "/g/k") {
				change(r)
			}
			return nil
		}
		server := httptest.NewServer(proxy)
		c := connect(t, transport.ClientConfig{Addr: server.Listener.Addr().String(), Key: []byte("k"), Plain: true})
		resp, err := c.Do(within(t), everyOp()[0])
		if believed := err == nil && string(resp.Value) == "value"; believed != (what == "nothing") {
			t.Errorf("%s was changed: got %q version %d, %v", what, resp.Value, resp.Version, err)
		}
		c.Close()
		server.Close()
	}
}

// TestRequestIsBoundToNamedMember has another member of the cluster answer at the member's address.
func TestRequestIsBoundToNamedMember(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: &handler{}, Key: []byte("k"), Member: "node é/b"})
	for _, plain := range []bool{false, true} {
		for _, name := range []string{"", "node é/b", "a"} {
			c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("k"), Member: name, Plain: plain})
			for _, r := range everyOp()[:4] {
				resp, err := c.Do(within(t), r)
				if meant := name != "a"; meant != (err == nil) {
					t.Errorf("plain %v, name %q, op %d: got %v %s, %v", plain, name, r.Op, resp.Code, resp.Text, err)
				}
			}
		}
	}
}

// TestSignedRepliesOfEveryKind checks each kind of reply with a client that requires signatures.
func TestSignedRepliesOfEveryKind(t *testing.T) {
	for _, code := range transport.Codes() {
		h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
			if r.Op == transport.GetMany && code == transport.OK {
				return transport.Response{Items: make([]transport.Response, len(r.Keys))}
			}
			return transport.Response{Code: code, Text: "text"}
		}}
		addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})
		strict := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("k"), Plain: true})
		for _, r := range everyOp() {
			if resp := must(t, strict, r); resp.Code != code {
				t.Errorf("op %d: got %v, want %v", r.Op, resp.Code, code)
			}
		}
	}
}

// renamed is a connection that removes Gocache-Member from what is written.
type renamed struct{ net.Conn }

// Write implements net.Conn.
func (c renamed) Write(b []byte) (int, error) {
	_, err := c.Conn.Write(bytes.Replace(b, []byte("Gocache-Member:"), []byte("Gocache-Nobody:"), 1))
	return len(b), err
}

// TestRequestCannotBeRedirectedToOtherMember has somebody at a member's address forward everything
// to another member.
func TestRequestCannotBeRedirectedToOtherMember(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k"), Member: "b"})
	for _, plain := range []bool{false, true} {
		c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("k"), Member: "a", Plain: plain})
		c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return renamed{conn}, err
		})
		for _, r := range everyOp() {
			if resp, err := c.Do(within(t), r); err == nil && resp.Code != transport.Unauthorized {
				t.Errorf("plain %v, op %d: got %v %s", plain, r.Op, resp.Code, resp.Text)
			}
		}
	}
	if _, n := h.last(); n > 0 {
		t.Errorf("%d requests reached the other member's Handler", n)
	}
}

var removal = transport.Request{Op: transport.Remove, Group: "g", Key: "k", Peer: true}

// TestASignedWriteIsForOneMember records a write to a member. It sends the write again to the same
// member, and to another one, which has not seen it yet.
func TestASignedWriteIsForOneMember(t *testing.T) {
	h := &handler{}
	cfg := transport.ServerConfig{Handler: h, Key: []byte("k")}
	addr := serve(t, cfg)
	c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte("k"), Plain: true})
	var said tape
	var sent bytes.Buffer
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &recorded{Conn: conn, sent: &sent, mu: &said.mu}, err
	})
	if resp := must(t, c, removal); resp.Code != transport.OK {
		t.Fatalf("got %v %s", resp.Code, resp.Text)
	}
	c.Close()
	write := sent.String()[strings.Index(sent.String(), "DELETE"):]
	for name, again := range map[string]string{"the same": addr, "another": serve(t, cfg)} {
		for what, bytes := range map[string]string{
			"as it was":          write,
			"without a receiver": strings.Replace(write, "Gocache-Receiver: ", "Gocache-Nobody: ", 1),
		} {
			conn, err := net.Dial("tcp", again)
			if err != nil {
				t.Fatal(err)
			}
			io.WriteString(conn, bytes)
			conn.(*net.TCPConn).CloseWrite()
			if reply, err := io.ReadAll(conn); err != nil || !strings.HasPrefix(string(reply), "HTTP/1.1 401 ") {
				t.Errorf("%s member, %s: %v %q", name, what, err, reply)
			}
			conn.Close()
		}
	}
	if _, n := h.last(); n != 1 {
		t.Errorf("%d requests reached the Handler, want 1", n)
	}
}

func TestWriteIsSignedAgainForRestartedMember(t *testing.T) {
	var now atomic.Pointer[transport.Server]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { now.Load().ServeHTTP(w, r) }))
	defer server.Close()
	h := &handler{}
	c := connect(t, transport.ClientConfig{Addr: server.Listener.Addr().String(), Key: []byte("k"), Plain: true})
	for i := range 3 {
		now.Store(transport.NewServer(transport.ServerConfig{Handler: h, Key: []byte("k")}))
		for range 2 {
			if resp := must(t, c, removal); resp.Code != transport.OK {
				t.Errorf("after %d restarts: %v %s", i, resp.Code, resp.Text)
			}
		}
	}
	if _, n := h.last(); n != 6 {
		t.Errorf("%d requests reached the Handler, want 6", n)
	}
}

// TestInFlightWritesAreSignedAgain has several writes reach a member at once after it has
// restarted.
func TestInFlightWritesAreSignedAgain(t *testing.T) {
	const writes = 8
	before := transport.NewServer(transport.ServerConfig{Handler: &handler{}, Key: []byte("k")})
	after := transport.NewServer(transport.ServerConfig{Handler: &handler{}, Key: []byte("k")})
	var came atomic.Int64
	all := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodDelete { // it asks for the receiver's name
			before.ServeHTTP(w, r)
			return
		}
		switch came.Add(1) {
		case 1:
			before.ServeHTTP(w, r)
			return
		case 1 + writes:
			close(all)
		}
		<-all
		after.ServeHTTP(w, r)
	}))
	defer server.Close()
	c := connect(t, transport.ClientConfig{Addr: server.Listener.Addr().String(), Key: []byte("k"), Plain: true})
	must(t, c, removal)
	var work sync.WaitGroup
	for range writes {
		work.Go(func() {
			if resp, err := c.Do(t.Context(), removal); err != nil || resp.Code != transport.OK {
				t.Errorf("got %v %s, %v", resp.Code, resp.Text, err)
			}
		})
	}
	work.Wait()
}
