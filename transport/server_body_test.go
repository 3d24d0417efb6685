package transport_test

import (
	"bufio"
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

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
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
		"as it is":        same,
		"others as well":  func(h http.Header) { h.Set("Content-Digest", "md5=:AA==:, "+h.Get("Content-Digest")) },
		"not understood":  func(h http.Header) { h.Set("Content-Digest", "sha-256=:AA==:") },
		"earlier release": func(h http.Header) { h.Del("Content-Digest") },
	} {
		if got := raw(t, addr, signed(t, "k", "value", change)+"value")[0]; got.status != 204 {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
	}
}

const b64 = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

// quiet removes the digest, because members of earlier releases send none.
func quiet(h http.Header) { h.Del("Content-Digest") }

// TestBodiesWithoutADigestWaitForRoom has a stranger take all room for unverified bodies, and then
// send nothing, or only a few bytes at a time.
func TestBodiesWithoutADigestWaitForRoom(t *testing.T) {
	for name, rate := range map[string]int{"nothing": 0, "slowly": 100 << 10} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, transport.ServerConfig{Handler: &handler{}, Key: []byte("k")}, func(t *testing.T, _ *transport.Client, l *pipes) {
				stranger, _ := l.dial(t.Context(), "", "")
				var sending sync.WaitGroup
				defer sending.Wait()
				defer stranger.Close()
				io.WriteString(stranger, signed(t, "K", string(make([]byte, plainhttp.MaxUnverified)), quiet))
				sending.Go(func() {
					for err := error(nil); err == nil; time.Sleep(time.Second) { // fake time
						_, err = stranger.Write(make([]byte, rate))
					}
				})
				time.Sleep(3 * time.Second)
				began := time.Now()
				conn, _ := l.dial(t.Context(), "", "")
				defer conn.Close()
				go io.WriteString(conn, signed(t, "k", "value", quiet)+"value")
				got := readReply(t, bufio.NewReader(conn), "PUT ")
				if took := time.Since(began); got.status != 204 || took == 0 || took > 10*time.Second {
					t.Errorf("got %d %s after %v", got.status, got.body, took)
				}
				got = readReply(t, bufio.NewReader(stranger), "PUT ")
				if got.status != 503 && got.status != 400 {
					t.Errorf("the stranger got %d %s", got.status, got.body)
				}
			})
		})
	}
}

// TestBodiesWithoutADigestComeOneAfterTheOther sends several bodies at once, of which no two fit
// together.
func TestBodiesWithoutADigestComeOneAfterTheOther(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: &handler{}, Key: []byte("k")})
	large := string(make([]byte, plainhttp.MaxUnverified+1))
	var sending sync.WaitGroup
	for range testenv.Size(2, 4) {
		text := signed(t, "k", large, quiet) + large
		sending.Go(func() {
			if got := raw(t, addr, text)[0]; got.status != 204 {
				t.Errorf("got %d %s", got.status, got.body)
			}
		})
	}
	sending.Wait()
}

// TestADigestNeedsNoRoom sends a body with a digest while strangers take all room for unverified
// bodies.
func TestADigestNeedsNoRoom(t *testing.T) {
	inBubble(t, transport.ServerConfig{Handler: &handler{}, Key: []byte("k")}, func(t *testing.T, _ *transport.Client, l *pipes) {
		send := func(text string) net.Conn {
			conn, _ := l.dial(t.Context(), "", "")
			go io.WriteString(conn, text)
			return conn
		}
		for range 2 {
			defer send(signed(t, "K", string(make([]byte, plainhttp.MaxUnverified)), quiet)).Close()
		}
		synctest.Wait()
		began, conn := time.Now(), send(signed(t, "k", "value", func(http.Header) {})+"value")
		defer conn.Close()
		if got := readReply(t, bufio.NewReader(conn), "PUT "); got.status != 204 || time.Since(began) > 0 {
			t.Errorf("got %d %s after %v", got.status, got.body, time.Since(began))
		}
	})
}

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
