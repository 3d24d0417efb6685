// Package endpoint connects to one member, and finds out whether that member is alive.
package endpoint

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Limits of a client's connections to one member.
const (
	dialTimeout     = time.Second
	keepAlivePeriod = 15 * time.Second
	continueTimeout = time.Second // for "100 Continue" before a large value
	// idleConnTimeout is shorter than the server's, so that the server seldom closes a connection
	// just when a request is sent on it.
	idleConnTimeout = 90 * time.Second
	maxIdleConns    = 64
	maxConns        = 256 // further requests wait
	MaxReplyHeader  = 64 << 10
)

// ErrClosed is what Do returns after the Client was closed.
var ErrClosed = errors.New("transport: client closed")

// WithPrefix adds the name of package transport to an error, unless it begins with that already.
func WithPrefix(err error) error {
	if strings.HasPrefix(err.Error(), "transport: ") {
		return err
	}
	return fmt.Errorf("transport: %w", err)
}

// DialFunc opens a connection to a host:port.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Config says how to reach a member. Only addr and keys are required.
type Config struct {
	Addr    string // host:port
	Member  string // its name; if empty, any member may answer
	Process uint64 // its run; if zero, any may answer
	Token   string // for outside clients; if empty, none is sent
	Path    string // under which the member is served
	Keys    *auth.Keyring
	TLS     func() *tls.Config // for a new connection; if nil, there is no TLS
	Dial    DialFunc           // if nil, TCP is used

	WireVersion uint32 // that the member must have; if zero, any is accepted

	MayUsePrefix bool // the member may be served under wire.Prefix instead of Path

	Encryption     auth.Encryption
	MemberEncrypts bool // it is known that the member does not decline an offer of Auto
	Logger         zerolog.Logger
}

// Endpoint is one member, as its client reaches it.
type Endpoint struct {
	Base     url.URL // its path is the one under which the member is served
	Member   string  // as in Gocache-Member; if empty, any member may answer
	Process  uint64  // as in Gocache-Process; if zero, any run may answer
	Token    string
	Keys     *auth.Keyring
	TLS      func() *tls.Config // for a new connection; if nil, there is no TLS
	Dial     DialFunc
	Liveness *Liveness
	Ctx      context.Context // ends with the client

	MayUsePrefix bool
	UsesPrefix   atomic.Bool // the member has answered under wire.Prefix, and not under Base

	wireVersion      uint32
	OtherWireVersion atomic.Uint32 // the member's, if the latest upgrade has failed for it; else 0

	encryption     auth.Encryption
	memberEncrypts bool
	state          encryptionState
	log            zerolog.Logger
	corrupt        zerolog.Logger // log, with a limit
}

// New returns the member that cfg describes. ctx ends with the client.
func New(ctx context.Context, cfg Config) *Endpoint {
	e := &Endpoint{
		Base: url.URL{Scheme: "http", Host: cfg.Addr, Path: cfg.Path}, Member: auth.EscapedName(cfg.Member), Token: cfg.Token, Keys: cfg.Keys,
		Process: cfg.Process, Dial: cfg.Dial, Ctx: ctx, MayUsePrefix: cfg.MayUsePrefix,
		encryption: cfg.Encryption, memberEncrypts: cfg.MemberEncrypts, wireVersion: cfg.WireVersion,
		log: cfg.Logger, corrupt: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Second}),
	}
	if cfg.TLS != nil {
		e.Base.Scheme = "https"
		e.TLS = func() *tls.Config { return e.clientTLS(cfg.TLS()) }
	}
	if e.Dial == nil {
		e.Dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod}).DialContext
	}
	e.Liveness = newLiveness(e)
	return e
}

// URL returns the URL under which the member is served, as far as is known.
func (e *Endpoint) URL() url.URL {
	u := e.Base
	if e.UsesPrefix.Load() {
		u.Path = wire.Prefix
	}
	return u
}

// clientTLS returns cfg for a connection to the member.
func (e *Endpoint) clientTLS(cfg *tls.Config) *tls.Config {
	cfg = wire.HTTP1TLS(cfg)
	if cfg.ServerName == "" {
		cfg.ServerName = e.Base.Hostname()
	}
	return cfg
}

// NewPool returns a pool of connections to the member for plain HTTP.
func (e *Endpoint) NewPool() *http.Transport {
	return &http.Transport{
		DialContext:            e.DialHTTP,
		Protocols:              wire.HTTP1(),
		DialTLSContext:         e.DialHTTPS,
		TLSHandshakeTimeout:    dialTimeout,
		ExpectContinueTimeout:  continueTimeout,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdleConns,
		MaxConnsPerHost:        maxConns,
		IdleConnTimeout:        idleConnTimeout,
		MaxResponseHeaderBytes: MaxReplyHeader,
	}
}

// CheckReachable returns an error if the client is closed, or the member gave no sign of life a
// moment ago.
func (e *Endpoint) CheckReachable() error {
	switch {
	case e.Ctx.Err() != nil:
		return ErrClosed
	case e.Liveness.isSilent():
		return ErrSilent
	}
	return nil
}

// DialHTTP opens a connection for plain HTTP.
func (e *Endpoint) DialHTTP(ctx context.Context, network, addr string) (net.Conn, error) {
	return e.bind(ctx, func(ctx context.Context) (net.Conn, error) { return e.Dial(ctx, network, addr) })
}

// bind calls dial, and closes the connection when the client closes. It also stops dialing then:
// net/http would continue to dial after its request has ended, and keep the connection.
func (e *Endpoint) bind(ctx context.Context, dial func(context.Context) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(e.Ctx, func() { cancel(ErrClosed) })()
	conn, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	return &boundConn{conn, context.AfterFunc(e.Ctx, func() { conn.Close() })}, nil
}

// boundConn is a connection that closes with its client.
type boundConn struct {
	net.Conn
	unbind func() bool
}

// Close implements net.Conn.
func (c *boundConn) Close() error {
	c.unbind()
	return c.Conn.Close()
}

// DialHTTPS is DialHTTP for TLS. net/http makes the handshake.
func (e *Endpoint) DialHTTPS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := e.DialHTTP(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return tls.Client(conn, e.TLS()), nil
}
