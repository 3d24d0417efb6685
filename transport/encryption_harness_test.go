package transport_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// marker is part of each key and value, and needs no escaping.
const marker = "confidential"

var clusterKey = []byte("key")

// transcript collects bytes. It is safe for concurrent use.
type transcript struct {
	mu    sync.Mutex // guards bytes
	bytes []byte
}

// Write implements io.Writer.
func (tr *transcript) Write(b []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.bytes = append(tr.bytes, b...)
	return len(b), nil
}

// count returns how often text was written.
func (tr *transcript) count(text string) int {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return bytes.Count(tr.bytes, []byte(text))
}

// tappedConn copies both directions to a transcript.
type tappedConn struct {
	net.Conn
	to *transcript
}

// Read implements net.Conn.
func (c tappedConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, c.to).Read(b) }

// Write implements net.Conn.
func (c tappedConn) Write(b []byte) (int, error) { return io.MultiWriter(c.to, c.Conn).Write(b) }

// tap records all traffic of a client.
func tap(c *transport.Client) *transcript {
	seen := new(transcript)
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return tappedConn{conn, seen}, err
	})
	return seen
}

// mirror returns the configuration of a server that replies with the value or the path that it got.
func mirror(encryption transport.Encryption) transport.ServerConfig {
	return transport.ServerConfig{
		Key: clusterKey, Encryption: encryption,
		Handler: &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
			if r.Op == wire.Update {
				return transport.Response{Value: r.Change.Data}
			}
			return transport.Response{Value: []byte(r.Key)}
		}},
		Fallback: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.URL.Path) }),
	}
}

// exchanges has a request to a mirror for each way that requests can take.
var exchanges = map[string]func(context.Context, *transport.Client) error{
	"small":    func(ctx context.Context, c *transport.Client) error { return getKey(ctx, c, marker) },
	"long key": func(ctx context.Context, c *transport.Client) error { return getKey(ctx, c, longKey) },
	"large":    sendLarge,
	"page":     getPage,
}

var longKey = strings.Repeat(marker, wire.MaxFrameKey/len(marker)+1)

func checkEcho(resp transport.Response, err error, want string) error {
	if err == nil && string(resp.Value) != want {
		return fmt.Errorf("got %v %q with %d bytes, want %d", resp.Code, resp.Text, len(resp.Value), len(want))
	}
	return err
}

func getKey(ctx context.Context, c *transport.Client, key string) error {
	resp, err := c.Do(ctx, transport.Request{Group: "g", Key: key, Peer: true})
	return checkEcho(resp, err, key)
}

func sendLarge(ctx context.Context, c *transport.Client) error {
	value := strings.Repeat(marker, 30_000)
	change := &transport.Change{Op: 1, Data: []byte(value)}
	resp, err := c.Do(ctx, transport.Request{Op: transport.Update, Group: "g", Key: "k", Change: change, Peer: true})
	return checkEcho(resp, err, value)
}

func getPage(ctx context.Context, c *transport.Client) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://any/"+marker, nil)
	if err != nil {
		return err
	}
	reply, err := c.RoundTrip(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	return checkEcho(transport.Response{Value: body}, err, "/"+marker)
}

// exchangeAll sends a request in each way, and fails the test on an error.
func exchangeAll(t *testing.T, c *transport.Client) {
	t.Helper()
	for way, exchange := range exchanges {
		if err := exchange(within(t), c); err != nil {
			t.Errorf("%s: %v", way, err)
		}
	}
}

// relayTo calls handle for each connection to l, and returns the address of l.
func relayTo(t *testing.T, l net.Listener, handle func(net.Conn)) string {
	var work sync.WaitGroup
	work.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			work.Go(func() {
				defer conn.Close()
				handle(conn)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		work.Wait()
	})
	return l.Addr().String()
}

// dialTCP returns a closed connection if it fails, because its callers are not the test's
// goroutine.
func dialTCP(t *testing.T, addr string) net.Conn {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Error(err)
		conn, _ = net.Pipe()
		conn.Close()
	}
	return conn
}

// splice copies between two connections until one of them ends, and closes both.
func splice(a, b net.Conn) {
	var work sync.WaitGroup
	for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		work.Go(func() {
			io.Copy(ends[0], ends[1])
			a.Close()
			b.Close()
		})
	}
	work.Wait()
}

// readHead reads the header of a request or a reply, and nothing after it.
func readHead(conn net.Conn) string {
	var head []byte
	for b := make([]byte, 1); !bytes.HasSuffix(head, []byte("\r\n\r\n")); {
		if _, err := io.ReadFull(conn, b); err != nil {
			break
		}
		head = append(head, b[0])
	}
	return string(head)
}
