package transport_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/transport"
)

// keyed is a Handler whose longest key may change.
type keyed struct {
	held
	longest atomic.Int64
}

// MaxKeyBytes implements transport.KeyLimiter.
func (k *keyed) MaxKeyBytes() int { return int(k.longest.Load()) }

// padded returns a read whose header has the given length.
func padded(length int) string {
	const start, end = "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nX-Pad: ", "\r\n\r\n"
	return start + strings.Repeat("x", length-len(start)-len(end)) + end
}

func TestALongHeaderIsRefused(t *testing.T) {
	secure, client := certificates(t)
	client.ServerName = "127.0.0.1"
	for name, cfg := range map[string]transport.ServerConfig{
		"plain": {Handler: &keyed{}}, "groupcache": {Handler: &keyed{}, GroupcacheCompat: true}, "TLS": {Handler: &keyed{}, TLS: secure},
		"who tells no limit": {Handler: &held{}},
	} {
		addr := serve(t, cfg)
		for length, status := range map[int]int{60 << 10: 200, 80 << 10: 431, 2 << 20: 431} {
			if name == "who tells no limit" && length < 1<<20 {
				status = 200
			}
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if cfg.TLS != nil {
				conn = tls.Client(conn, client)
			}
			in := bufio.NewReader(conn)
			for range 2 { // net/http reads the second one after an idle time
				if _, err := io.WriteString(conn, padded(length)); err != nil {
					t.Fatalf("%s, %d bytes: %v", name, length, err)
				}
				got := readReply(t, in, "GET ")
				if got.status != status || got.last != (status == 431) {
					t.Errorf("%s, %d bytes: got %d, last %v, want %d", name, length, got.status, got.last, status)
				}
				if status == 431 {
					break
				}
			}
		}
	}
}

// TestTheLimitOfHeadersFollowsTheGroups adds a group with longer keys while a connection is open.
func TestTheLimitOfHeadersFollowsTheGroups(t *testing.T) {
	h := &keyed{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	long := "GET /_gocache/g/" + strings.Repeat("%ff", 100<<10) + " HTTP/1.1\r\nHost: x\r\n\r\n"
	if got := raw(t, addr, long)[0]; got.status != 431 {
		t.Errorf("before: got %d", got.status)
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	in := bufio.NewReader(conn)
	io.WriteString(conn, padded(100))
	readReply(t, in, "GET ")
	h.longest.Store(100 << 10)
	io.WriteString(conn, long)
	if got := readReply(t, in, "GET "); got.status != 200 {
		t.Errorf("after: got %d", got.status)
	}
}

// TestHeaderLimitExcludesBody sends a value that is longer than a header may be.
func TestHeaderLimitExcludesBody(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: &keyed{}})
	if got := upload(t, addr, "/_gocache/g/k", strings.Repeat("x", 1<<20)); got.status != 204 {
		t.Errorf("got %d", got.status)
	}
}

// TestIdleConnectionsAreEvicted opens more connections without a request than are allowed. The
// oldest ones must be closed, and new clients must be served.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	secure, client := certificates(t)
	client.ServerName = "127.0.0.1"
	for name, test := range map[string]struct {
		server, client *tls.Config
		text           string
		conns          int
		least, most    int64 // closed connections
	}{
		"idle":               {nil, nil, "", 1200, 176, 176},
		"in a TLS handshake": {secure, client, "\x16\x03\x01\x02\x00\x01", 1200, 176, 176},
		"long headers":       {nil, nil, padded(60 << 10)[:59<<10], 400, 160, 200},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, transport.ServerConfig{Handler: answer(tom), TLS: test.server}, func(t *testing.T, _ *transport.Client, l *pipes) {
				var closed atomic.Int64
				for range test.conns {
					conn, _ := l.dial(t.Context(), "", "")
					defer conn.Close()
					go func() {
						io.WriteString(conn, test.text)
						io.Copy(io.Discard, conn)
						closed.Add(1)
					}()
					synctest.Wait()
				}
				if n := closed.Load(); n < test.least || n > test.most {
					t.Errorf("%d of %d connections are closed, want %d to %d", n, test.conns, test.least, test.most)
				}
				c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", TLS: test.client})
				c.DialWith(l.dial)
				defer c.Close()
				if got, err := c.Do(t.Context(), transport.Request{Group: "g"}); err != nil || string(got.Value) != "630" {
					t.Errorf("a client got %v, %v", got.Code, err)
				}
			})
		})
	}
}

func TestHandlersSeeTheConnectionsTLS(t *testing.T) {
	secure, client := certificates(t)
	page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS != nil && r.TLS.HandshakeComplete && r.TLS.NegotiatedProtocol == "http/1.1")
	})
	addr := serve(t, transport.ServerConfig{Handler: &handler{}, Fallback: page, TLS: secure})
	client.ServerName, client.NextProtos = "127.0.0.1", []string{"http/1.1"}
	conn, err := tls.Dial("tcp", addr, client)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if got := readReply(t, bufio.NewReader(conn), "GET "); got.body != "true" {
		t.Errorf("got %d %s", got.status, got.body)
	}
}

func TestPlainHTTPOnTLSPortGetsHint(t *testing.T) {
	secure, _ := certificates(t)
	addr := serve(t, transport.ServerConfig{Handler: &handler{}, TLS: secure})
	if got := curl(t, addr, "GET", "/"); got.status != 400 || !strings.Contains(got.body, "HTTPS") {
		t.Errorf("got %d %s", got.status, got.body)
	}
}
