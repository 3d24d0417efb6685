package plainhttp_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/halfclose"
	"github.com/p2pcache/p2pcache/transport"
)

// paths has a field with which a request takes the fast path, and one for net/http.
var paths = []string{"Connection: keep-alive\r\n", "Pragma: none\r\n"}

// slow is a handler that takes a second for each request, unless its context ends.
type slow struct{}

func (slow) Serve(ctx context.Context, _ transport.Request) transport.Response {
	select {
	case <-ctx.Done():
		return transport.Response{Code: transport.Unavailable}
	case <-time.After(time.Second):
		return transport.Response{}
	}
}

func (slow) MaxValueBytes(string) (int, bool) { return 100, true }

// halfClosed is the server's end of a connection whose client has sent all its input.
type halfClosed struct {
	net.Conn
	in io.Reader
}

func (c halfClosed) Read(b []byte) (int, error) { return c.in.Read(b) }

// sendAll returns a connection on which text was sent, and nothing more will be. It must be called
// in a synctest bubble.
func sendAll(t *testing.T, h transport.Handler, text string) net.Conn {
	l, server := make(pipes, 1), transport.NewServer(transport.ServerConfig{Handler: h})
	here, there := net.Pipe()
	l <- halfClosed{there, strings.NewReader(text)}
	server.Start(l)
	t.Cleanup(func() { here.Close(); server.Close() })
	return here
}

// wantSuccesses requires so many successful replies, and then the end of the connection.
func wantSuccesses(t *testing.T, sent string, count int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		in := bufio.NewReader(sendAll(t, slow{}, sent))
		for i := range count {
			reply, err := http.ReadResponse(in, nil)
			if err != nil || reply.StatusCode/100 != 2 {
				t.Fatalf("%q: reply %d is %+v, %v", sent, i, reply, err)
			}
			io.Copy(io.Discard, reply.Body)
		}
		if rest, _ := io.ReadAll(in); len(rest) > 0 {
			t.Errorf("%q: a further reply: %q", sent, rest)
		}
	})
}

func TestAClientThatHasClosedItsSideGetsItsReplies(t *testing.T) {
	for _, field := range paths {
		rest := " /_gocache/g/k HTTP/1.1\r\nHost: x\r\n" + field
		for _, request := range []string{
			"GET" + rest + "\r\n",
			"GET" + rest + "Gocache-Timeout: 5000\r\n\r\n",
			"DELETE" + rest + "\r\n",
			"PUT" + rest + "Content-Length: 1\r\n\r\na",
		} {
			wantSuccesses(t, request, 1)
			wantSuccesses(t, request+request, 2)
		}
	}
}

func TestAReplyThatHasBegunOutlastsThePatience(t *testing.T) {
	for _, field := range paths {
		synctest.Test(t, func(t *testing.T) {
			conn := sendAll(t, stream(func(w http.ResponseWriter, r *http.Request) (ok transport.Response) {
				for i := 0; i < 9 && r.Context().Err() == nil; i++ {
					time.Sleep(halfclose.Patience / 2)
					io.WriteString(w, "a")
				}
				return ok
			}), "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"+field+"\r\n")
			reply, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			if body, err := io.ReadAll(reply.Body); len(body) != 9 || err != nil {
				t.Errorf("%q: got %q, %v", field, body, err)
			}
		})
	}
}

func TestTheRequestOfAClientThatHasGoneEnds(t *testing.T) {
	const ofClient = "Gocache-Timeout: 3600000\r\nAccept: application/x-protobuf\r\n"
	for _, field := range paths {
		for more, want := range map[string]time.Duration{"": halfclose.Patience, ofClient: 0} {
			synctest.Test(t, func(t *testing.T) {
				began, h := time.Now(), waiter{ended: make(chan struct{})}
				sendAll(t, h, "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"+field+more+"\r\n")
				<-h.ended
				if took := time.Since(began).Truncate(time.Second); took != want {
					t.Errorf("%q: it ended after %v, want %v", field+more, took, want)
				}
			})
		}
	}
}

func TestClientsThatHaveGoneKeepOnlyAnEighthOfTheConnections(t *testing.T) {
	const maxConns = 16
	for _, field := range paths {
		synctest.Test(t, func(t *testing.T) {
			var waiting atomic.Int64
			hang := stream(func(_ http.ResponseWriter, r *http.Request) transport.Response {
				waiting.Add(1)
				defer waiting.Add(-1)
				<-r.Context().Done()
				return transport.Response{Code: transport.Unavailable}
			})
			l := make(pipes)
			server := transport.NewServer(transport.ServerConfig{Handler: hang, MaxConns: maxConns})
			server.Start(l)
			defer server.Close()
			request := "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n" + field + "\r\n"
			for range maxConns {
				here, there := net.Pipe()
				go io.Copy(io.Discard, here) // until the server closes the connection
				l <- halfClosed{there, strings.NewReader(request)}
			}
			time.Sleep(halfclose.Patience / 2)
			if got := waiting.Load(); got != maxConns/8 {
				t.Errorf("%q: %d requests wait, want %d", field, got, maxConns/8)
			}
		})
	}
}

// waiter is a handler that waits for the end of its only request.
type waiter struct {
	slow
	ended chan struct{}
}

func (h waiter) Serve(ctx context.Context, _ transport.Request) transport.Response {
	<-ctx.Done()
	close(h.ended)
	return transport.Response{Code: transport.Unavailable}
}
