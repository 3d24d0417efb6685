package transport_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// TestAProxyMayReplaceTheHost does what nginx does by default.
func TestAProxyMayReplaceTheHost(t *testing.T) {
	target := &url.URL{Scheme: "http", Host: serve(t, mirror(transport.EncryptionRequired))}
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }})
	defer proxy.Close()
	exchangeAll(t, connect(t, transport.ClientConfig{Addr: proxy.Listener.Addr().String(), Key: clusterKey}))
}

func TestAProxyWithoutItsMemberIsNotBlamedOnTheSecret(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer proxy.Close()
	c := connect(t, transport.ClientConfig{Addr: proxy.Listener.Addr().String(), Key: clusterKey})
	err := getKey(within(t), c, marker)
	if err == nil || errors.Is(err, transport.ErrUnproven) || !strings.Contains(err.Error(), "502") {
		t.Errorf("got %v", err)
	}
}

// slowHello delays the first TLS record that is written, and counts it.
type slowHello struct {
	net.Conn
	hellos *atomic.Int32
}

// Write implements net.Conn.
func (c slowHello) Write(b []byte) (int, error) {
	const handshakeRecord = 22
	if len(b) > 0 && b[0] == handshakeRecord {
		c.hellos.Add(1)
		time.Sleep(2 * time.Second)
	}
	return c.Conn.Write(b)
}

// TestABusyMemberGetsOneHandshakeAndTimeForIt stands for a member to which thousands of clients
// connect at once.
func TestABusyMemberGetsOneHandshakeAndTimeForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(mirror(transport.EncryptionAuto))
		s.Start(l)
		defer s.Close()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Key: clusterKey})
		defer c.Close()
		var hellos atomic.Int32
		c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := l.dial(ctx, network, addr)
			return slowHello{conn, &hellos}, err
		})
		if err := getKey(t.Context(), c, marker); err != nil || hellos.Load() != 1 {
			t.Errorf("got %v after %d TLS handshakes, want one that succeeds", err, hellos.Load())
		}
	})
}
