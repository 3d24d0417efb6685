package transport_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// fixed is a Handler with the same answer for every request. It records nothing.
type fixed transport.Response

func (fixed) MaxValueBytes(string) (int, bool) { return 64 << 20, true }

func (f fixed) Serve(context.Context, transport.Request) transport.Response {
	return transport.Response(f)
}

// atOnce is a fixed Handler that answers every Get without waiting.
type atOnce struct{ fixed }

func (a atOnce) ServeCached(transport.Request) (transport.Response, bool) {
	return transport.Response(a.fixed), true
}

// BenchmarkGet gets a value from a server in this process over loopback: in frames with and without
// ServeCached, and in plain HTTP.
func BenchmarkGet(b *testing.B) {
	for _, test := range []struct{ size, callers int }{
		{100, 1}, {100, 2}, {100, 8}, {100, 64}, {100, 256}, {10 << 10, 64}, {1 << 20, 1}, {1 << 20, 64}, {16 << 20, 1},
	} {
		h := fixed{Value: make([]byte, test.size), TTL: time.Minute}
		for _, way := range []struct {
			name    string
			handler transport.Handler
			plain   bool
		}{{"atOnce", atOnce{h}, false}, {"served", h, false}, {"plain", h, true}} {
			b.Run(fmt.Sprintf("%dB/%d/%s", test.size, test.callers, way.name), func(b *testing.B) {
				addr := serve(b, transport.ServerConfig{Handler: way.handler})
				c := connect(b, transport.ClientConfig{Addr: addr, Plain: way.plain})
				b.SetBytes(int64(test.size))
				b.ReportAllocs()
				ctx := b.Context()
				share(b, test.callers, func() error {
					_, err := c.Do(ctx, transport.Request{Group: "g", Key: "k", Peer: true})
					return err
				})
			})
		}
	}
}

// BenchmarkSet stores values with and without a key.
func BenchmarkSet(b *testing.B) {
	for _, key := range []string{"", "k"} {
		for _, size := range []int{100, 1 << 20} {
			b.Run(fmt.Sprintf("%dB/key=%q", size, key), func(b *testing.B) {
				addr := serve(b, transport.ServerConfig{Handler: fixed{}, Key: []byte(key)})
				c := connect(b, transport.ClientConfig{Addr: addr, Key: []byte(key)})
				r := transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: make([]byte, size), Peer: true}
				b.SetBytes(int64(size))
				b.ReportAllocs()
				share(b, 1, func() error { _, err := c.Do(context.Background(), r); return err })
			})
		}
	}
}

// share calls call b.N times, from several goroutines.
func share(b *testing.B, callers int, call func() error) {
	var left atomic.Int64
	left.Store(int64(b.N))
	var running sync.WaitGroup
	b.ResetTimer()
	for range callers {
		running.Go(func() {
			for left.Add(-1) >= 0 {
				if err := call(); err != nil {
					b.Error(err)
				}
			}
		})
	}
	running.Wait()
}

// BenchmarkFastGet gets a value in plain HTTP, with one request after another on each connection:
// on the fast path, and through net/http. The time includes that of the clients.
func BenchmarkFastGet(b *testing.B) {
	for _, callers := range []int{1, 16} {
		for _, way := range []struct{ name, request string }{
			{"fast", fastGet},
			// The fast path needs a space after the colon. For net/http, it is the same request.
			{"nethttp", strings.Replace(fastGet, "User-Agent: ", "User-Agent:", 1)},
		} {
			b.Run(fmt.Sprintf("%d/%s", callers, way.name), func(b *testing.B) {
				addr := serve(b, transport.ServerConfig{Handler: atOnce{fixed{Value: make([]byte, 100), TTL: time.Minute}}})
				idle := make(chan *bufio.ReadWriter, callers)
				for range callers {
					conn, err := net.Dial("tcp", addr)
					if err != nil {
						b.Fatal(err)
					}
					defer conn.Close()
					idle <- bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))
				}
				b.ReportAllocs()
				share(b, callers, func() error {
					conn := <-idle
					defer func() { idle <- conn }()
					return roundTrip(conn, way.request)
				})
			})
		}
	}
}

// roundTrip sends a request and reads its reply, which must have the status 200.
func roundTrip(conn *bufio.ReadWriter, request string) error {
	conn.WriteString(request)
	if err := conn.Flush(); err != nil {
		return err
	}
	reply, err := http.ReadResponse(conn.Reader, nil)
	if err != nil {
		return err
	}
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("the status is %s", reply.Status)
	}
	_, err = io.Copy(io.Discard, reply.Body)
	return err
}
