package origin

import (
	"crypto/x509"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
	"github.com/p2pcache/p2pcache/node"
)

const (
	connectTimeout = 5 * time.Second
	idleTimeout    = 90 * time.Second

	// connectionAge is how long connections are used for new requests. If the name of the service
	// now has another address, the old one might otherwise be used forever.
	connectionAge = 30 * time.Second

	// idleConnections is how many idle connections to the origin are kept. It is the default limit
	// for concurrent loads of a group, so that each burst can use existing connections.
	idleConnections = node.DefaultMaxLoads
)

const (
	// A silent HTTP/2 connection is pinged after pingAfter. Without an answer, it is closed after
	// pingTimeout more, which all distances on Earth allow.
	pingAfter   = 750 * time.Millisecond
	pingTimeout = time.Second

	// maxSilence is how long the other machine may acknowledge nothing. HTTP/1 has no pings, but
	// TCP notices a machine or a route that is gone. The rest of a load's time is enough for a
	// retry.
	maxSilence = 3 * time.Second
)

// transport sends requests over connections that it replaces after age, and when the TLS files
// change. Running requests keep their connections.
type transport struct {
	age   time.Duration
	proxy func(*http.Request) (*url.URL, error)
	roots *x509.CertPool // if nil, those of the system; the option tls-ca overrides them
	tls   tlsClient

	mu      sync.Mutex // guards the fields below
	current *pools
	began   time.Time // when current was made
	replied time.Time // when the last reply began
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	reply, err := t.currentPools().poolFor(r).send(r)
	if err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.replied = time.Now()
	}
	return reply, err
}

func (t *transport) currentPools() *pools {
	t.tls.files.Follow()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || time.Since(t.began) >= t.age || t.current.content != t.tls.files.content() {
		t.replaceLocked()
	}
	return t.current
}

// replaceSilent makes further requests use new connections if the present ones have brought nothing
// since a time. If they have, the service is only slow, and new connections would be one more
// burden.
func (t *transport) replaceSilent(since time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.began.After(since) && !t.replied.After(since) {
		t.replaceLocked()
	}
}

func (t *transport) replaceLocked() {
	if t.current != nil {
		t.current.closeIdleConnections()
	}
	t.current = t.newPools(t.tls.files.content())
	t.began = time.Now()
}

func newDialer() *net.Dialer {
	return &net.Dialer{
		Timeout:         connectTimeout,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: maxSilence, Interval: time.Second, Count: 3},
		Control:         limitSilence,
	}
}

func newTransport(proxy func(*http.Request) (*url.URL, error)) *http.Transport {
	return &http.Transport{
		Proxy:               proxy,
		DialContext:         newDialer().DialContext,
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: idleConnections,
		MaxConnsPerHost:     descriptors.Origin(), // further requests wait
		IdleConnTimeout:     idleTimeout,
		ForceAttemptHTTP2:   true,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
	}
}
