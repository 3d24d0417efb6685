package origin_test

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// relay forwards connections to a server, until it drops them: then it still reads, and forwards
// nothing. That is how a router behaves that has forgotten its connections.
type relay struct {
	net.Listener
	to string

	mu      sync.Mutex // guards the fields below
	dropped *bool      // shared by all connections since the last drop
	open    []net.Conn
	closed  bool
}

func startRelay(t testing.TB, to string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{Listener: l, to: to, dropped: new(bool)}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { r.forward(client) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		r.closeAll()
		running.Wait()
	})
	return r
}

func (r *relay) forward(client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", r.to)
	if err != nil {
		return
	}
	defer server.Close()
	r.mu.Lock()
	dropped, closed := r.dropped, r.closed
	r.open = append(r.open, client, server)
	r.mu.Unlock()
	if closed {
		return
	}
	var both sync.WaitGroup
	both.Go(func() { r.copy(server, client, dropped) })
	both.Go(func() { r.copy(client, server, dropped) })
	both.Wait()
}

func (r *relay) copy(to, from net.Conn, dropped *bool) {
	buffer := make([]byte, 16<<10)
	for {
		n, err := from.Read(buffer)
		r.mu.Lock()
		silent := *dropped
		r.mu.Unlock()
		if silent && err == nil {
			continue
		}
		if !silent {
			to.Write(buffer[:n])
		}
		if err != nil {
			if !silent {
				to.Close()
			}
			return
		}
	}
}

func (r *relay) closeAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for _, c := range r.open {
		c.Close()
	}
}

// drop forgets all connections. New ones are forwarded.
func (r *relay) drop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	*r.dropped = true
	r.dropped = new(bool)
}

// trusting is configured for an origin that trusts the certificate of s, if it has one. The
// system's roots would not do: a process reads them once, so tests would depend on their order.
func trusting(t *testing.T, s *httptest.Server, c origin.Config) node.Loader {
	t.Helper()
	from, load := originOf(t, c)
	if s.Certificate() != nil {
		origin.Trust(from, s.Certificate())
	}
	return load
}

// serviceOf starts a service that speaks HTTP/1, or HTTP/2 over TLS.
func serviceOf(t testing.TB, protocol int, serve http.HandlerFunc) *httptest.Server {
	if protocol == 1 {
		return service(t, serve)
	}
	s := httptest.NewUnstartedServer(serve)
	s.EnableHTTP2 = true
	s.Config.ErrorLog = log.New(io.Discard, "", 0) // it logs connections that break
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

// loadAll loads a key many times at once, and reports the loads that fail.
func loadAll(t *testing.T, load node.Loader, key string, count int) {
	var loads sync.WaitGroup
	for range count {
		loads.Go(func() {
			if v, err := load(t.Context(), key); err != nil || v.String() != "value" {
				t.Errorf("%s: got %q, error %v", key, v, err)
			}
		})
	}
	loads.Wait()
}

func TestLoadsSurviveUnresponsiveConnections(t *testing.T) {
	const timeLimit = 4 * time.Second // for 100 TLS handshakes at once, with the race detector on a busy machine
	for name, test := range map[string]struct {
		protocol int
		timeout  time.Duration
		underWay int
	}{
		"HTTP/2":                   {2, 0, 24},
		"HTTP/2 with a time limit": {2, timeLimit, 3},
		"HTTP/1 with a time limit": {1, timeLimit, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			arrived, dropped := make(chan struct{}, 4*test.underWay), make(chan struct{})
			s := serviceOf(t, test.protocol, func(w http.ResponseWriter, r *http.Request) {
				if r.ProtoMajor != test.protocol {
					t.Errorf("asked in %s, want HTTP/%d", r.Proto, test.protocol)
				}
				if r.URL.Path == "/waiting" {
					arrived <- struct{}{}
					<-dropped
				}
				io.WriteString(w, "value")
			})
			r := startRelay(t, s.Listener.Addr().String())
			url := strings.Replace(s.URL, s.Listener.Addr().String(), r.Addr().String(), 1) + "/{key}"
			// A busy machine may need more than one retry. The budget allows three for each load.
			load := trusting(t, s, origin.Config{Spec: url, Timeout: test.timeout, Retries: 3})
			loadAll(t, load, "before", test.underWay)
			if t.Failed() {
				return // no request would arrive
			}
			var underWay sync.WaitGroup
			underWay.Go(func() { loadAll(t, load, "waiting", test.underWay) })
			for range test.underWay {
				<-arrived
			}
			r.drop()
			close(dropped)
			underWay.Wait()
			loadAll(t, load, "after", 100)
		})
	}
}
