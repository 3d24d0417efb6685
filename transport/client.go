package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
	"github.com/p2pcache/p2pcache/transport/internal/session"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// ClientConfig configures a Client. Addr is required.
type ClientConfig struct {
	Addr string      // host:port
	TLS  *tls.Config // if nil, plain HTTP, unless TLSNow is set
	// Key signs requests, and both sides prove that they know it. If empty, neither happens.
	Key []byte

	// TLSNow returns the TLS configuration for a new connection, so that certificates can change.
	// If nil, TLS is used.
	TLSNow func() *tls.Config

	// Member is the name of the member at Addr. If it is set, the Client refuses any other member
	// that answers there. It also refuses members of the first release, which do not know the
	// field. If empty, any member may answer.
	Member string

	// Process is the ID of the member's run. If it is set, a server with another
	// ServerConfig.Process refuses the requests. If zero, any run may answer.
	Process uint64

	// Unsigned accepts plain HTTP replies without a signature although there is a Key. Members of
	// the first release do not sign replies. If false, the Client accepts nothing from a server
	// that does not know the Key.
	Unsigned bool

	// Token is the bearer token of an outside client. If empty, none is sent.
	Token string

	// Dial opens a connection to a host:port. If nil, TCP is used.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Plain sends every request in plain HTTP. If false, members that speak frames get frames.
	Plain bool

	// BasePath is the path under which the member is served. If empty, it is Prefix.
	BasePath string

	// MayUsePrefix makes the Client try Prefix if the member speaks no frames under BasePath. If
	// false, it uses BasePath alone.
	MayUsePrefix bool

	// GroupcacheCompat accepts replies to a Get from golang/groupcache's servers. Those servers do
	// not know a Key, so the Client then trusts any server at Addr. If false, only members' replies
	// are accepted.
	GroupcacheCompat bool

	// Rounds is shared by the clients and the server of a process. If nil, the Client has its own.
	Rounds *Rounds
}

// Rounds lets the requests and replies of one process share their writes, while several calls are
// in flight. The zero value is ready to use.
type Rounds = session.Rounds

// Client sends requests to one member, and keeps its connections open until they have been idle for
// minutes: see Request.Rare. It is safe for concurrent use.
type Client struct {
	endpoint *endpoint.Endpoint
	sessions *session.Client // nil if all requests go in plain HTTP
	plain    *plainhttp.Client
	end      context.CancelCauseFunc
}

// NewClient returns a Client. It connects with the first request.
func NewClient(cfg ClientConfig) *Client {
	if cfg.TLSNow == nil && cfg.TLS != nil {
		cfg.TLSNow = func() *tls.Config { return cfg.TLS }
	}
	ctx, end := context.WithCancelCause(context.Background())
	e := endpoint.New(ctx, endpoint.Config{
		Addr: cfg.Addr, Member: cfg.Member, Token: cfg.Token, Keys: auth.NewKeyring(cfg.Key), TLS: cfg.TLSNow, Dial: cfg.Dial,
		Process: cfg.Process, Path: cmp.Or(cfg.BasePath, Prefix), MayUsePrefix: cfg.MayUsePrefix, GroupcacheCompat: cfg.GroupcacheCompat,
	})
	c := &Client{endpoint: e, plain: plainhttp.NewClient(e, cfg.Unsigned), end: end}
	if !cfg.Plain {
		c.sessions = session.NewClient(e, cmp.Or(cfg.Rounds, new(Rounds)))
	}
	return c
}

// SetKeys replaces the keys while requests are in flight. Requests are signed with use, and the
// member may prove that it knows use or one of accept. If use is empty, requests are not signed.
func (c *Client) SetKeys(use []byte, accept ...[]byte) {
	c.endpoint.Keys.Set(use, accept)
	if c.sessions != nil {
		c.sessions.ChangeKeys()
	}
}

// Close ends the connections and all requests in flight. It may be called more than once.
func (c *Client) Close() {
	end := func() { c.end(ErrClosed) }
	if c.sessions == nil {
		end()
		return
	}
	c.sessions.Close(end)
}

// Do sends r and returns the reply.
//
// An error means that no reply came. It is the cause of ctx's end, ErrClosed, or a network error. A
// write may then have been carried out. Without r.Once, it may even be carried out twice. After Do
// has returned, with or without an error, it does not read r's Value or Change any more.
//
// Do returns at most a quarter of a second after ctx's deadline or r.Until, even if ctx has no
// timer. If the member gives no sign of life, Do fails within two seconds, and further calls fail
// at once for one more second. If the member is only slow, Do waits for as long as ctx allows.
func (c *Client) Do(ctx context.Context, r Request) (resp Response, err error) {
	err = c.Exchange(ctx, &r, &resp)
	return resp, err
}

// Exchange is Do for callers with memory for the reply. It copies neither the request nor the
// reply, which is faster. If it fails, it may have changed resp.
func (c *Client) Exchange(ctx context.Context, r *Request, resp *Response) error {
	if !r.Op.IsKnown() {
		return fmt.Errorf("transport: %w: %d", wire.ErrNoOp, r.Op)
	}
	if c.sessions != nil && len(r.Group)+len(r.Key) <= wire.MaxFrameKey {
		if err := c.sessions.Do(ctx, r, resp); err == nil || !errors.Is(err, session.ErrNoUpgrade) {
			return err
		}
	}
	return c.doPlain(ctx, r, resp)
}

// ExchangeAll sends many requests together, and waits for all replies. That costs less than a
// goroutine for each. It sends each request once at most. It leaves out large ones, and all while
// there is no connection for frames.
func (c *Client) ExchangeAll(ctx context.Context, calls []Call) {
	if c.sessions != nil {
		c.sessions.DoAll(ctx, calls)
	}
}

// Post sends r, and takes no goroutine to wait for the reply. It never blocks: it returns false,
// and sends nothing, if r is large, or there is no connection for frames that has room.
//
// Otherwise receive gets the outcome once, as from Do, but r is never repeated. It is called by the
// goroutine that reads or closes the connection, so it must wait for nothing but mutexes. Post does
// not read r after it has returned.
func (c *Client) Post(r *Request, receive func(Response, error)) bool {
	return c.sessions != nil && c.sessions.Post(r, receive)
}

// doPlain must not be inlined: it needs much stack, which most requests can spare.
//
//go:noinline
func (c *Client) doPlain(ctx context.Context, r *Request, resp *Response) (err error) {
	*resp, err = c.plain.Do(ctx, *r)
	return err
}
