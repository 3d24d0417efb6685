package transport_test

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// signed returns the header of a member's signed PUT, as it is sent.
func signed(t *testing.T, key, body string, change func(http.Header)) string {
	t.Helper()
	r := httptest.NewRequest("PUT", "/_gocache/g/a%2Fb", strings.NewReader(body))
	r.Header.Set("Gocache-Hop", "1")
	r.Header.Set("Gocache-Ttl", "1000")
	sign(r, key, body)
	if r.Header.Get("Content-Digest") == "" {
		t.Fatal("the digest is not told")
	}
	change(r.Header)
	head := fmt.Sprintf("PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n", r.URL.EscapedPath(), len(body))
	for name := range r.Header {
		head += name + ": " + r.Header.Get(name) + "\r\n"
	}
	return head + "\r\n"
}

// TestUnauthenticatedBodyIsNotRead sends only the headers of requests.
func TestUnauthenticatedBodyIsNotRead(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte("k")})
	same := func(http.Header) {}
	// net/http reads a shorter body to its end before it replies.
	large := string(make([]byte, 300<<10))
	for name, head := range map[string]string{
		"another key":    signed(t, "K", large, same),
		"another digest": signed(t, "k", large, func(h http.Header) { h.Set("Content-Digest", "sha-256=:"+b64+":") }),
		"no digest":      signed(t, "k", large, func(h http.Header) { h.Del("Content-Digest") }),
		"short digest":   signed(t, "k", large, func(h http.Header) { h.Set("Content-Digest", "sha-256=:AA==:") }),
		"another life":   signed(t, "k", large, func(h http.Header) { h.Set("Gocache-Ttl", "9") }),
	} {
		if got := raw(t, addr, head)[0]; got.status != 401 {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
	}
	head := signed(t, "k", "value", same)
	if got := raw(t, addr, head+"walue")[0]; got.status != 401 {
		t.Errorf("another body: got %d", got.status)
	}
	if got := raw(t, addr, head+"value")[0]; got.status != 401 {
		t.Errorf("its number again: got %d", got.status)
	}
	if _, n := h.last(); n != 0 {
		t.Error("one reached the Handler")
	}
	for name, change := range map[string]func(http.Header){
		"as it is":       same,
		"others as well": func(h http.Header) { h.Set("Content-Digest", "md5=:AA==:, "+h.Get("Content-Digest")) },
	} {
		if got := raw(t, addr, signed(t, "k", "value", change)+"value")[0]; got.status != 204 {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
	}
}

const b64 = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

// TestBodyTimeoutRequiresMinimumRate sends bodies at several rates. Some take longer than a request
// without a body may.
func TestBodyTimeoutRequiresMinimumRate(t *testing.T) {
	for _, test := range []struct {
		length, each int // in bytes; each is sent per second
		status       int
		within       time.Duration
	}{
		{10, 10, 204, time.Second},
		{1000, 1, 400, 7 * time.Second},
		{8 << 20, 100 << 10, 204, 90 * time.Second},
		{8 << 20, 50 << 10, 400, 30 * time.Second},
	} {
		h := &handler{limit: 8 << 20}
		inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, _ *transport.Client, l *pipes) {
			conn, err := l.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			var sender sync.WaitGroup
			defer sender.Wait()
			defer conn.Close()
			began := time.Now()
			sender.Go(func() {
				fmt.Fprintf(conn, "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", test.length)
				for sent := 0; sent < test.length; sent += test.each {
					if _, err := conn.Write(make([]byte, min(test.each, test.length-sent))); err != nil {
						return
					}
					time.Sleep(time.Second)
				}
			})
			reply, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			reply.Body.Close()
			if took := time.Since(began); reply.StatusCode != test.status || took > test.within {
				t.Errorf("%d bytes, %d a second: %s after %v, want %d within %v", test.length, test.each, reply.Status, took, test.status, test.within)
			}
		})
	}
}
