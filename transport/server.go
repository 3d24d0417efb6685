package transport

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
	"github.com/p2pcache/p2pcache/transport/internal/service"
	"github.com/p2pcache/p2pcache/transport/internal/session"
)

// ServerConfig configures a Server. Handler is required.
type ServerConfig struct {
	// Handler answers the requests under Prefix.
	Handler Handler

	// Fallback serves all other paths. If nil, they get a 404. Holders of the Key also reach it
	// through Prefix: see [Client.RoundTrip].
	Fallback http.Handler

	// Hold delays requests for the Handler until the channel is closed. Shutdown and Close reject
	// those that are still waiting. Requests for the Fallback, and on listeners from StartClients,
	// are not delayed. If nil, no request is.
	Hold <-chan struct{}

	// Member is the member's name. Cache-Status shows it, and requests for another member are
	// refused. If empty, it is "p2pcache".
	Member string

	// Key is the shared secret with which members sign requests. If empty, requests need no
	// signature.
	Key []byte

	// Encryption says when connections are encrypted with the Key. If zero, EncryptionAuto.
	// Whatever it says, a connection with TLS counts as encrypted, and clients without the Key are
	// served unencrypted.
	Encryption Encryption

	// Token is a bearer token that clients outside the cluster must send, also from this machine,
	// unless they sign their requests. Without a Key, members are recognized only by IsMemberHost.
	// If empty, there is no token.
	Token string

	// AcceptTokens are additional tokens that are accepted like Token, for rotation. May be empty.
	AcceptTokens []string

	// RequireAuth demands a signature from clients on this machine even if there is no Token. With
	// RequireAuth and no Key, only clients with the Token are served, because nobody can sign.
	RequireAuth bool

	// LocalOnly makes a server without a Key and a Token refuse other machines, and proxies, in
	// [Server.ServeHTTP] and [Server.CheckClient]. It does not apply to the Server's own listeners,
	// to the Fallback or, with GuardWrites, to members' hosts. If false, such a server serves all.
	LocalOnly bool

	// Process returns the ID of this member's process. Requests for another process are rejected,
	// because they may come from another cluster that had a member with this name and address. If
	// nil, there is no such check.
	Process func() uint64

	// WireVersion is the version of the protocol between members: see ClientConfig.WireVersion. If
	// zero, it is 1.
	WireVersion uint32

	// IsMemberHost reports whether a connection between two addresses comes from a member's host.
	// It is called concurrently, and only if there is no Key. If nil, no connection does.
	IsMemberHost func(from, to netip.Addr) bool

	// GuardWrites makes a server without a Key accept writes only from clients with the Token, and
	// from members' hosts without a proxy in between. If false, anyone who may read may also write.
	GuardWrites bool

	// TLS is the configuration for Start. If nil, it serves plain HTTP.
	TLS *tls.Config

	// RequestContext returns the context for a call of Handler.Serve, and may use the request's
	// header. It is called concurrently. For a request in frames, the header has only Traceparent,
	// and RequestContext is not called if the request has no trace. If nil, the request's own
	// context is used.
	RequestContext func(*http.Request) context.Context

	// BasePath is an additional path under which requests are served like those under Prefix. May
	// be empty.
	BasePath string

	// GroupcacheCompat serves clients of golang/groupcache: it replies in protobuf if there is no
	// Accept header, and reads a plus in a path as a space.
	GroupcacheCompat bool

	// MaxConns limits the number of plain HTTP connections, and separately the number of
	// connections with frames. If zero, it is 16,384, or three eighths of the process's file
	// descriptor limit if that is less. All connections together use at most half of that limit.
	// Lifelines do not count, and use at most another eighth: see [Client.AwaitExit].
	MaxConns int

	// Rounds is shared with the process's clients. If nil, the Server has its own.
	Rounds *Rounds

	// Logger receives panics, refused requests, and errors of connections, at most 10 of each a
	// second. The zero value is silent.
	Logger zerolog.Logger
}

// Server serves the protocol. It is safe for concurrent use.
type Server struct {
	cfg       ServerConfig
	service   *service.Service
	plain     *plainhttp.Server
	sessions  *session.Server
	lifelines *session.Lifelines
	conns     *limits.Conns
	end       context.CancelFunc // of all requests
}

// NewServer returns a [Server] that is not listening yet. The caller must close it.
func NewServer(cfg ServerConfig) *Server {
	cfg = cfg.withDefaults()
	v := auth.NewVerifier(auth.NewKeyring(cfg.requiredKey(cfg.Key)))
	v.SetTokens(append([]string{cfg.Token}, cfg.AcceptTokens...))
	v.RequireAuth, v.Member = cfg.RequireAuth, auth.EscapedName(cfg.Member)
	v.WireVersion = cfg.WireVersion
	v.Process, v.IsMemberHost, v.GuardWrites, v.Groupcached = cfg.Process, cfg.IsMemberHost, cfg.GuardWrites, cfg.GroupcacheCompat
	v.Encryption, v.LocalOnly = cfg.Encryption, cfg.LocalOnly
	ctx, end := context.WithCancel(context.Background())
	s := &Server{cfg: cfg, end: end, service: service.New(cfg.Handler, v, cfg.RequestContext, cfg.Logger), conns: limits.NewConns(cfg.MaxConns, service.OncePerSecond(cfg.Logger))}
	s.sessions = session.NewServer(ctx, s.service, s.conns, cmp.Or(cfg.Rounds, new(Rounds)))
	s.lifelines = session.NewLifelines(s.sessions, limits.MaxLifelines())
	s.plain = plainhttp.NewServer(ctx, s.service, s.conns, plainhttp.ServerConfig{
		Fallback: cfg.Fallback, Member: cfg.Member, BasePath: cfg.BasePath, Groupcached: cfg.GroupcacheCompat, Upgrade: s.sessions.Upgrade,
		Lifeline: s.lifelines.Upgrade, Hold: cfg.Hold, Logger: cfg.Logger,
	})
	return s
}

func (c ServerConfig) withDefaults() ServerConfig {
	if c.Member == "" {
		c.Member = "p2pcache"
	}
	if c.Fallback == nil {
		c.Fallback = http.NotFoundHandler()
	}
	if c.RequestContext == nil {
		c.RequestContext = (*http.Request).Context
	}
	return c
}

// requiredKey is usableKey. If key is empty and RequireAuth is set, it returns a random key that
// nobody knows.
func (c *ServerConfig) requiredKey(key []byte) []byte {
	if len(key) == 0 && c.RequireAuth {
		return []byte(rand.Text())
	}
	return usableKey(key, &c.Logger)
}

// Start serves connections from l in the background until Shutdown or Close, which close l. If
// accepting fails before that, the error is logged.
func (s *Server) Start(l net.Listener) { s.plain.Start(l, s.cfg.TLS, false) }

// StartClients is like [Server.Start] for a listener that serves only clients outside the cluster.
// cfg is its TLS configuration. If nil, it serves plain HTTP.
func (s *Server) StartClients(l net.Listener, cfg *tls.Config) { s.plain.Start(l, cfg, true) }

// LoadMemory accounts for the memory of a value that is being read from an origin. Its method
// Reserve waits until the given total number of bytes is reserved, and fails once three quarters of
// the time to its context's deadline have passed. Release frees the reservation, and must always be
// called.
type LoadMemory = limits.Load

// NewLoadMemory returns an empty reservation that counts towards the Server's memory limit for
// values in transit.
func (s *Server) NewLoadMemory() *LoadMemory { return s.service.Transit.NewLoad() }

// ChunkMemory accounts for the memory of a value that a [StreamHandler] holds for a download. It
// counts towards the Server's memory limit for values in transit. A nil ChunkMemory counts nothing,
// and never waits.
//
// Call Reserve, or TryReserve for read-ahead. Then fetch the value, call Fill, and finally call
// Release. Pass the value itself to a Write only if MayBlock allows it; otherwise copy it in small
// pieces. Poll IsWanted several times a second, and if it returns true, drop the value and call
// Release.
type ChunkMemory = limits.Chunk

// NewChunkMemory returns an empty reservation for the value of a key. It returns nil if the value
// is small, or if ctx does not come from a call of ServeStream.
func NewChunkMemory(ctx context.Context, key string, bytes int) *ChunkMemory {
	return limits.NewChunk(ctx, key, bytes)
}

// SetKeys rotates the keys, and may be called while requests are in flight. Requests may then be
// signed with use or any key in accept. If use is empty, requests need no signature, unless
// RequireAuth is set.
func (s *Server) SetKeys(use []byte, accept ...[]byte) {
	s.service.Verifier.Keyring.Set(s.cfg.requiredKey(use), usableKeys(accept, &s.cfg.Logger))
	s.sessions.ChangeKeys()
}

// SetTokens replaces Token and AcceptTokens, and may be called while requests are in flight. A
// connection with frames that authenticated with a removed token is closed within 5 s.
func (s *Server) SetTokens(token string, accept ...string) {
	s.service.Verifier.SetTokens(append([]string{token}, accept...))
	s.sessions.ChangeTokens()
}

// Shutdown stops accepting connections, and waits for the requests in flight. It returns ctx's
// error if ctx ends first.
func (s *Server) Shutdown(ctx context.Context) error {
	defer s.lifelines.Close()
	s.conns.Close()
	s.sessions.Drain()
	if err := s.plain.Shutdown(ctx); err != nil {
		return err
	}
	return s.sessions.Wait(ctx)
}

// Close immediately closes all connections, cancels the contexts of the Handler's calls on them,
// and waits for those calls. That includes connections with frames that another [http.Server]
// accepted.
func (s *Server) Close() error {
	// The Handler's context must be ended here. net/http does not notice the end of a connection if
	// bytes of a further request have arrived.
	s.end()
	err := s.plain.Close()
	s.sessions.Close()
	s.lifelines.Close()
	return err
}

// ServeHTTP serves paths under [Prefix] with the Handler, and other paths with the Fallback. It
// does not clean paths. Another [http.Server] may call it, but Close neither cancels such calls nor
// waits for them.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.plain.ServeHTTP(w, r) }

// IsLocal reports whether r comes directly from a program on this machine, without a proxy in
// between. With a Token or RequireAuth, r must also carry the Token. An error means that r must be
// rejected whoever sent it: it has a wrong token, or it is a cross-site request from a browser on
// this machine.
func (s *Server) IsLocal(r *http.Request) (bool, error) {
	c, err := auth.Identify(r, s.service.Verifier.Tokens())
	return c.Local && s.service.Verifier.Admits(c), err
}

// CheckClient returns nil if a client may send r without a signature, and otherwise the reason to
// refuse it.
func (s *Server) CheckClient(r *http.Request) error {
	v := s.service.Verifier
	c, err := v.Identify(r)
	if err != nil || v.AdmitsAll() || v.Admits(c) {
		return err
	}
	return v.ClientError(c)
}

// MayBeMember reports whether a server without a Key treats the sender of r as a member, because it
// connects from a member's host or, if there is no Token, claims to be one. This is not
// authentication. With a Key, MayBeMember returns false.
func (s *Server) MayBeMember(r *http.Request) bool {
	v := s.service.Verifier
	c, err := v.Identify(r)
	return err == nil && !v.Keyring.Current().Required() && v.MayBeMember(r, c)
}

// IsTunneled reports whether a request for the Fallback has arrived on a connection that is
// encrypted with the Key, as those of [Client.RoundTrip] do.
func IsTunneled(r *http.Request) bool { return auth.TunnelKey(r) != nil }
