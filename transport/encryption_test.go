package transport_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport"
)

// Connections are encrypted if both sides prefer it, or one requires it.
func TestEncryptionIsNegotiatedFromBothSettings(t *testing.T) {
	const auto, required, off = transport.EncryptionAuto, transport.EncryptionRequired, transport.EncryptionOff
	for _, test := range []struct {
		client, server     transport.Encryption
		visible, isWarning bool
	}{
		{client: auto, server: auto},
		{client: auto, server: required},
		{client: auto, server: off, visible: true, isWarning: true},
		{client: required, server: auto},
		{client: required, server: required},
		{client: required, server: off},
		{client: off, server: auto, visible: true},
		{client: off, server: required},
		{client: off, server: off, visible: true},
	} {
		addr := serve(t, mirror(test.server))
		for way, exchange := range exchanges {
			t.Run(fmt.Sprintf("%v to %v/%s", test.client, test.server, way), func(t *testing.T) {
				var log transcript
				c := connect(t, transport.ClientConfig{Addr: addr, Key: clusterKey, Encryption: test.client, Logger: zerolog.New(&log)})
				seen := tap(c)
				for range 2 {
					if err := exchange(within(t), c); err != nil {
						t.Fatal(err)
					}
				}
				if visible := seen.count(marker) > 0; visible != test.visible {
					t.Errorf("keys or values are visible: %v, want %v", visible, test.visible)
				}
				if reported := errors.Is(c.Unencrypted(), transport.ErrNotEncrypted); reported != test.isWarning {
					t.Errorf("Unencrypted returns %v", c.Unencrypted())
				}
				if lines := log.count("\n"); (lines == 1) != test.isWarning || lines > 1 {
					t.Errorf("the log has %d lines", lines)
				}
			})
		}
	}
}

// TestEncryptedConnectionsCarryBursts has no tap, so senders write to the socket themselves. They
// send more than it takes at once.
func TestEncryptedConnectionsCarryBursts(t *testing.T) {
	serverTLS, clientTLS := certificates(t)
	for name, withTLS := range map[string]bool{"the key": false, "certificates": true} {
		server, client := mirror(transport.EncryptionRequired), transport.ClientConfig{Key: clusterKey}
		if withTLS {
			server.TLS, client.TLS = serverTLS, clientTLS
		}
		client.Addr = serve(t, server)
		c := connect(t, client)
		var callers sync.WaitGroup
		for i := range 500 {
			callers.Go(func() {
				err := getKey(within(t), c, strings.Repeat(itoa(i%10), 1+32*i))
				if err == nil && i%100 == 0 {
					err = sendLarge(within(t), c)
				}
				if err != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
		}
		callers.Wait()
	}
}

// TestTLSIsNotEncryptedAgain looks at the traffic after a proxy has removed TLS.
func TestTLSIsNotEncryptedAgain(t *testing.T) {
	serverTLS, clientTLS := certificates(t)
	for _, test := range []struct {
		name    string
		server  transport.Encryption
		seesTLS bool
		visible bool
	}{
		{name: "auto", server: transport.EncryptionAuto, visible: true},
		{name: "required", server: transport.EncryptionRequired, seesTLS: true, visible: true},
		{name: "required, behind the proxy", server: transport.EncryptionRequired},
	} {
		t.Run(test.name, func(t *testing.T) {
			cfg := mirror(test.server)
			if test.seesTLS {
				cfg.TLS = serverTLS
			}
			addr, seen := serve(t, cfg), new(transcript)
			proxy := relayTo(t, tls.NewListener(listen(t), serverTLS), func(near net.Conn) {
				far := dialTCP(t, addr)
				if test.seesTLS {
					far = tls.Client(far, &tls.Config{RootCAs: clientTLS.RootCAs, ServerName: "127.0.0.1"})
				}
				splice(tappedConn{near, seen}, far)
			})
			c := connect(t, transport.ClientConfig{Addr: proxy, Key: clusterKey, TLS: clientTLS, Encryption: transport.EncryptionRequired})
			exchangeAll(t, c)
			if visible := seen.count(marker) > 0; visible != test.visible {
				t.Errorf("keys or values are visible inside TLS: %v, want %v", visible, test.visible)
			}
			if err := c.Unencrypted(); err != nil {
				t.Errorf("Unencrypted returns %v", err)
			}
		})
	}
}

// withoutHijack is the ResponseWriter of middleware that blocks upgrades.
type withoutHijack struct{ http.ResponseWriter }

func TestBlockedUpgradesAreRefusedUnlessEncryptionIsOff(t *testing.T) {
	const auto, required, off = transport.EncryptionAuto, transport.EncryptionRequired, transport.EncryptionOff
	for _, test := range []struct {
		client, server transport.Encryption
		wantErr        string
	}{
		{off, auto, ""},
		{auto, auto, "blocked by middleware around the member's handler; add an Unwrap method"},
		{auto, off, "--encryption off"},
		{required, auto, "add an Unwrap method"},
		{off, required, "requires encryption"},
	} {
		s := transport.NewServer(mirror(test.server))
		defer s.Close()
		mounted := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.ServeHTTP(withoutHijack{w}, r) }))
		defer mounted.Close()
		for _, way := range []string{"small", "long key", "large"} {
			c := connect(t, transport.ClientConfig{Addr: mounted.Listener.Addr().String(), Key: clusterKey, Encryption: test.client})
			seen := tap(c)
			err := exchanges[way](within(t), c)
			if test.wantErr == "" {
				if err != nil {
					t.Errorf("%s: got %v", way, err)
				}
				continue
			}
			if err == nil || !strings.Contains(err.Error(), test.wantErr) || seen.count(marker) > 0 {
				t.Errorf("%v to %v, %s: got %v, and %d markers are visible", test.client, test.server, way, err, seen.count(marker))
			}
		}
	}
}

func TestEncryptionResumesOnceUpgradesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // its clock is in the year 2000
		s := transport.NewServer(mirror(transport.EncryptionAuto))
		defer s.Close()
		var blocked atomic.Bool
		mounted := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if blocked.Load() {
				w = withoutHijack{w}
			}
			s.ServeHTTP(w, r)
		})}
		l := newPipes()
		go mounted.Serve(l)
		defer mounted.Close()
		var log, seen transcript
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Key: clusterKey, Logger: zerolog.New(&log)})
		defer c.Close()
		c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := l.dial(ctx, network, addr)
			return tappedConn{conn, &seen}, err
		})
		blocked.Store(true)
		for range 3 {
			time.Sleep(11 * time.Second)
			for way, exchange := range exchanges {
				if err := exchange(within(t), c); !errors.Is(err, transport.ErrNotEncrypted) {
					t.Errorf("%s: got %v", way, err)
				}
			}
		}
		blocked.Store(false)
		exchangeAll(t, c)
		if seen.count(marker) > 0 || c.Unencrypted() != nil {
			t.Errorf("%d markers are visible, and Unencrypted returns %v", seen.count(marker), c.Unencrypted())
		}
		if warned, ended := log.count("refusing to send unencrypted"), log.count("encrypted again"); warned != 1 || ended != 1 {
			t.Errorf("the log warns %d times and tells of the end %d times, want once each", warned, ended)
		}
	})
}

func TestAServerWithTooManySessionsStillEncrypts(t *testing.T) {
	cfg := mirror(transport.EncryptionAuto)
	cfg.MaxConns = 4
	addr := serve(t, cfg)
	for range cfg.MaxConns + 1 {
		c := connect(t, transport.ClientConfig{Addr: addr, Key: clusterKey})
		seen := tap(c)
		if err := getKey(within(t), c, marker); err != nil || seen.count(marker) > 0 {
			t.Errorf("got %v, and %d markers are visible", err, seen.count(marker))
		}
	}
}

func TestAClientWithTheKeyDoesNotShowItsToken(t *testing.T) {
	cfg := mirror(transport.EncryptionAuto)
	cfg.Token = marker
	c := connect(t, transport.ClientConfig{Addr: serve(t, cfg), Key: clusterKey, Token: marker})
	seen := tap(c)
	exchangeAll(t, c)
	if seen.count(marker) > 0 {
		t.Error("the token is visible")
	}
}

func TestEncryptedOnlyOverridesTheSettings(t *testing.T) {
	for server, wantSent := range map[transport.Encryption]bool{transport.EncryptionAuto: true, transport.EncryptionOff: false} {
		c := connect(t, transport.ClientConfig{Addr: serve(t, mirror(server)), Key: clusterKey})
		seen := tap(c)
		for _, key := range []string{marker, marker, longKey} {
			_, err := c.Do(within(t), transport.Request{Group: "g", Key: key, EncryptedOnly: true})
			if errors.Is(err, transport.ErrNotEncrypted) == wantSent || seen.count(marker) > 0 {
				t.Errorf("to %v: got %v, and %d markers are visible", server, err, seen.count(marker))
			}
		}
	}
}

// TestATunnelGrantsNothingByItself matters if a proxy on the member's machine has opened it, and
// after its key was revoked.
func TestATunnelGrantsNothingByItself(t *testing.T) {
	s := transport.NewServer(mirror(transport.EncryptionAuto))
	c := connect(t, transport.ClientConfig{Addr: start(t, s), Key: clusterKey})
	get := func() *http.Response {
		t.Helper()
		r, err := http.NewRequestWithContext(within(t), http.MethodGet, "http://any/_gocache/g/k", nil)
		if err != nil {
			t.Fatal(err)
		}
		reply, err := c.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, reply.Body)
		reply.Body.Close()
		return reply
	}
	if reply := get(); reply.StatusCode != http.StatusUnauthorized || reply.Close {
		t.Errorf("an unsigned request got %s, and ends the tunnel: %v", reply.Status, reply.Close)
	}
	s.SetKeys([]byte("next"))
	if reply := get(); !reply.Close {
		t.Error("the tunnel outlives its key")
	}
}

func TestEncryptionAsText(t *testing.T) {
	for _, want := range []transport.Encryption{transport.EncryptionAuto, transport.EncryptionRequired, transport.EncryptionOff} {
		got := transport.Encryption(9)
		if err := got.UnmarshalText([]byte(strings.ToUpper(want.String()))); err != nil || got != want {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
	if err := new(transport.Encryption).UnmarshalText([]byte("on")); err == nil {
		t.Error(`"on" is accepted`)
	}
}
