package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// route is a client and the way to its member, in a synctest bubble.
type route struct {
	*transport.Client
	seen transcript

	blocked atomic.Bool // a proxy answers upgrades with 502
	release chan struct{}

	pipes atomic.Pointer[pipes]
	stop  func()
}

// slowKey is a long key whose reply waits for route.release.
var slowKey = longKey + "slow"

func newRoute(t *testing.T, client, member transport.Encryption) *route {
	r := &route{release: make(chan struct{})}
	r.Client = transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Key: clusterKey, Encryption: client})
	r.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := r.pipes.Load().dial(ctx, network, addr)
		return tappedConn{conn, &r.seen}, err
	})
	r.start(member)
	t.Cleanup(func() {
		r.Close()
		r.stop()
	})
	return r
}

// start starts the member.
func (r *route) start(encryption transport.Encryption) {
	cfg := mirror(encryption)
	cfg.Handler = &handler{serve: func(_ context.Context, req transport.Request) transport.Response {
		if req.Key == slowKey {
			<-r.release
		}
		return transport.Response{Value: []byte(req.Key)}
	}}
	s := transport.NewServer(cfg)
	proxy := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.blocked.Load() && wire.WantsUpgrade(req) {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		s.ServeHTTP(w, req)
	})}
	l := newPipes()
	r.pipes.Store(l)
	go proxy.Serve(l)
	r.stop = func() {
		l.Close()
		proxy.Close()
		s.Close()
		synctest.Wait()
	}
}

// getLong fails the test if a request with a long key fails. It reports whether the key was
// visible.
func (r *route) getLong(t *testing.T) (visible bool) {
	t.Helper()
	before := r.seen.count(marker)
	if err := getKey(within(t), r.Client, longKey); err != nil {
		t.Error(err)
	}
	return r.seen.count(marker) > before
}

// occupyTunnel opens a tunnel, and keeps it busy until the returned func is called.
func (r *route) occupyTunnel(t *testing.T) (free func()) {
	var slow sync.WaitGroup
	slow.Go(func() { getKey(within(t), r.Client, slowKey) })
	synctest.Wait()
	return func() {
		close(r.release)
		slow.Wait()
		synctest.Wait()
	}
}

func TestEncryptionResumesInATunnelThatWasKept(t *testing.T) {
	for _, setting := range []transport.Encryption{transport.EncryptionAuto, transport.EncryptionRequired} {
		synctest.Test(t, func(t *testing.T) {
			r := newRoute(t, setting, transport.EncryptionAuto)
			free := r.occupyTunnel(t)
			r.blocked.Store(true)
			getKey(within(t), r.Client, longKey)
			r.blocked.Store(false)
			free()
			if r.Unencrypted() == nil {
				t.Errorf("%v: a reply in an older tunnel ends the warning", setting)
			}
			time.Sleep(11 * time.Second)
			for range 2 {
				if r.getLong(t) || r.Unencrypted() != nil {
					t.Errorf("%v: the key is visible, or Unencrypted returns %v", setting, r.Unencrypted())
				}
			}
		})
	}
}

func TestEncryptionResumesAtOnceAfterAnOutage(t *testing.T) {
	for failures := 1; failures <= 2; failures++ {
		synctest.Test(t, func(t *testing.T) {
			r := newRoute(t, transport.EncryptionAuto, transport.EncryptionAuto)
			r.blocked.Store(true)
			getKey(within(t), r.Client, longKey)
			r.blocked.Store(false)
			r.stop()
			for range failures {
				getKey(within(t), r.Client, longKey)
			}
			r.start(transport.EncryptionAuto)
			if r.getLong(t) {
				t.Errorf("the key is visible after %d failed requests", failures)
			}
		})
	}
}

func TestEncryptionResumesOnceAPageIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoute(t, transport.EncryptionOff, transport.EncryptionRequired)
		r.blocked.Store(true)
		getSignedPage(within(t), r.Client)
		r.blocked.Store(false)
		if err := getSignedPage(within(t), r.Client); err != nil {
			t.Error(err)
		}
	})
}

func getSignedPage(ctx context.Context, c *transport.Client) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://any/page", nil)
	if err != nil {
		return err
	}
	sign(r, string(clusterKey), "")
	reply, err := c.RoundTrip(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	return checkEcho(transport.Response{Value: body}, err, "/page")
}

func TestATunnelIsNotUsedAfterItsKeyWasRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoute(t, transport.EncryptionAuto, transport.EncryptionAuto)
		free := r.occupyTunnel(t)
		r.SetKeys([]byte("next"))
		getPage(within(t), r.Client) // after this, net/http keeps idle connections again
		free()
		if err := getPage(within(t), r.Client); !errors.Is(err, auth.ErrUnproven) {
			t.Errorf("got %v from a member with the revoked key", err)
		}
	})
}

func TestEncryptionDoesNotBlameOnlyProxyIfPeerMayBeDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoute(t, transport.EncryptionAuto, transport.EncryptionAuto)
		r.blocked.Store(true)
		if err := getKey(within(t), r.Client, marker); err == nil || !strings.Contains(err.Error(), "member is running") {
			t.Errorf("got %v", err)
		}
	})
}
