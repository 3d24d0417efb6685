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

	// Fallback serves all other paths. If nil, they get a 404.
	Fallback http.Handler

	// Hold makes requests for the Handler wait until it is closed. Shutdown and Close refuse those
	// that still wait. The Fallback and listeners of StartClients do not wait. If nil, none does.
	Hold <-chan struct{}

	// Member is the member's name. Cache-Status shows it, and requests for another member are
	// refused. If empty, it is "p2pcache".
	Member string

	// Key is what members sign requests with. If empty, requests need no signature.
	Key []byte

	// Token is what outside clients may show instead of a signature. Without a Key, clients on
	// other machines must show it, but anybody can pose as a member. If empty, there is none.
	Token string

	// AcceptTokens are further tokens, which count like Token. If empty, there are none.
	AcceptTokens []string

	// RequireAuth demands the Token or a signature from clients on this machine too. If false, they
	// need neither. With RequireAuth and no Key, only clients with the Token are served, because
	// nobody can sign.
	RequireAuth bool

	// Process returns the ID of this run of the member. A request for another run is refused: it
	// may come from another cluster whose member had this name and address. If nil, none is.
	Process func() uint64

	// IsMemberHost reports whether a connection between two addresses comes from a member's host.
	// It is called concurrently, and only if there is no Key. If nil, no connection does.
	IsMemberHost func(from, to netip.Addr) bool

	// GuardWrites makes a server without a Key take writes only from clients with the Token, and
	// from members' hosts without a proxy in between. If false, all who may read may write.
	GuardWrites bool

	// TLS is the configuration for Start. If nil, it serves plain HTTP.
	TLS *tls.Config

	// RequestContext returns the context for a call of Handler.Serve, and may use the request's
	// header. It is called concurrently. For a request in frames, the header has only Traceparent,
	// and RequestContext is not called if the request has no trace. If nil, the request's own
	// context is used.
	RequestContext func(*http.Request) context.Context

	// BasePath is a path under which requests are served like those under Prefix. If empty, there
	// is none.
	BasePath string

	// GroupcacheCompat serves clients of golang/groupcache: it replies in protobuf if there is no
	// Accept header, and reads a plus in a path as a space.
	GroupcacheCompat bool

	// MaxConns limits the plain connections, and also the sessions over upgraded ones. If zero, it
	// is 16,384, or three eighths of the files that the process may open if that is less. All
	// connections together take at most half of those files.
	MaxConns int

	// Rounds is that of the process's clients. If nil, the Server has its own.
	Rounds *Rounds

	// Logger receives panics, refused requests, and errors of connections, at most 10 of each a
	// second. The zero value is silent.
	Logger zerolog.Logger
}

// Server serves the protocol. It is safe for concurrent use.
type Server struct {
	cfg      ServerConfig
	service  *service.Service
	plain    *plainhttp.Server
	sessions *session.Server
	conns    *limits.Conns
	end      context.CancelFunc // of all requests
}

// NewServer returns a Server that does not listen yet. Close must be called in the end.
func NewServer(cfg ServerConfig) *Server {
	cfg = cfg.withDefaults()
	v := auth.NewVerifier(auth.NewKeyring(cfg.requiredKey(cfg.Key)))
	v.SetTokens(append([]string{cfg.Token}, cfg.AcceptTokens...))
	v.RequireAuth, v.Member = cfg.RequireAuth, auth.EscapedName(cfg.Member)
	v.Process, v.IsMemberHost, v.GuardWrites, v.Groupcached = cfg.Process, cfg.IsMemberHost, cfg.GuardWrites, cfg.GroupcacheCompat
	ctx, end := context.WithCancel(context.Background())
	s := &Server{cfg: cfg, end: end, service: service.New(cfg.Handler, v, cfg.RequestContext, cfg.Logger), conns: limits.NewConns(cfg.MaxConns, service.OncePerSecond(cfg.Logger))}
	s.sessions = session.NewServer(ctx, s.service, s.conns, cmp.Or(cfg.Rounds, new(Rounds)))
	s.plain = plainhttp.NewServer(ctx, s.service, s.conns, plainhttp.ServerConfig{
		Fallback: cfg.Fallback, Member: cfg.Member, BasePath: cfg.BasePath, Groupcached: cfg.GroupcacheCompat, Upgrade: s.sessions.Upgrade,
		Hold: cfg.Hold, Logger: cfg.Logger,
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

// requiredKey returns key. If it is empty and RequireAuth is set, it returns a random key that
// nobody knows.
func (c *ServerConfig) requiredKey(key []byte) []byte {
	if len(key) == 0 && c.RequireAuth {
		return []byte(rand.Text())
	}
	return key
}

// Start accepts connections from l until Shutdown or Close, and closes l then. It returns at once.
// If accepting fails earlier, the error is logged.
func (s *Server) Start(l net.Listener) { s.plain.Start(l, s.cfg.TLS, false) }

// StartClients is Start for a listener that serves outside clients only. cfg is its TLS
// configuration. If nil, it serves plain HTTP.
func (s *Server) StartClients(l net.Listener, cfg *tls.Config) { s.plain.Start(l, cfg, true) }

// LoadMemory is the memory of a value that is being read from an origin. Reserve waits until it
// holds a number of bytes in all, and fails if three quarters of its context's time pass first.
// Release returns the memory, and must be called in the end.
type LoadMemory = limits.Load

// NewLoadMemory returns memory that counts towards the Server's limit for values in transit. It
// holds nothing yet.
func (s *Server) NewLoadMemory() *LoadMemory { return s.service.Transit.NewLoad() }

// ChunkMemory is the memory of a value that a StreamHandler holds for a download. It counts towards
// the Server's limit for values in transit. A nil ChunkMemory counts nothing, and never waits.
//
// Call Reserve, or TryReserve for a value that is read ahead. Then get the value, call Fill, and in
// the end Release. Pass the value to a Write only if MayBlock allows it, or else copy small pieces.
// Ask IsWanted several times a second. If it is, drop the value and call Release.
type ChunkMemory = limits.Chunk

// NewChunkMemory returns memory for the value of a key. It holds nothing yet. It is nil if the
// value is short or ctx is not that of a request to ServeStream.
func NewChunkMemory(ctx context.Context, key string, bytes int) *ChunkMemory {
	return limits.NewChunk(ctx, key, bytes)
}

// SetKeys replaces the keys while requests are in flight. Requests may then be signed with use or
// one of accept. If use is empty, requests need no signature, unless RequireAuth is set.
func (s *Server) SetKeys(use []byte, accept ...[]byte) {
	s.service.Verifier.Keyring.Set(s.cfg.requiredKey(use), accept)
	s.sessions.ChangeKeys()
}

// SetTokens replaces Token and AcceptTokens while requests are in flight. An upgraded connection
// that has shown a removed token is closed within 5 s.
func (s *Server) SetTokens(token string, accept ...string) {
	s.service.Verifier.SetTokens(append([]string{token}, accept...))
	s.sessions.ChangeTokens()
}

// Shutdown stops accepting connections, and waits for the requests in flight. It returns ctx's
// error if ctx ends first.
func (s *Server) Shutdown(ctx context.Context) error {
	s.conns.Close()
	s.sessions.Drain()
	if err := s.plain.Shutdown(ctx); err != nil {
		return err
	}
	return s.sessions.Wait(ctx)
}

// Close ends all connections at once, and waits for the Handler's calls on them, whose contexts end
// as well. Upgraded connections are the Server's own, even if another http.Server accepted them.
func (s *Server) Close() error {
	// The Handler's context must be ended here. net/http does not notice the end of a connection if
	// bytes of a further request have arrived.
	s.end()
	err := s.plain.Close()
	s.sessions.Close()
	return err
}

// ServeHTTP serves paths under Prefix with the Handler, and others with the Fallback. It takes
// paths as they were sent. Another http.Server may call it, but Close neither ends such calls nor
// waits for them.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.plain.ServeHTTP(w, r) }

// IsLocal reports whether a program on this machine sent r, without a proxy in between. With
// RequireAuth, r must show the Token as well. An error means that r must be refused regardless of
// its sender: it shows a wrong token, or a browser on this machine sent it for a foreign web page.
func (s *Server) IsLocal(r *http.Request) (bool, error) {
	c, err := auth.Identify(r, s.service.Verifier.Tokens())
	return c.Local && s.service.Verifier.Admits(c), err
}

// CheckClient returns nil if a client may send r without a signature, and otherwise the reason to
// refuse it.
func (s *Server) CheckClient(r *http.Request) error {
	v := s.service.Verifier
	c, err := auth.Identify(r, v.Tokens())
	switch {
	case err != nil, v.AdmitsAll(), v.Admits(c):
		return err
	case !v.HasToken():
		return auth.ErrUnsigned
	}
	return auth.ErrNoToken
}

// MayBeMember reports whether a server without a Key takes the sender of r for a member: it says
// that it is one, or comes from the host of one. That proves nothing. With a Key it returns false.
func (s *Server) MayBeMember(r *http.Request) bool {
	v := s.service.Verifier
	c, err := auth.Identify(r, v.Tokens())
	return err == nil && !v.Keyring.Current().Required() && v.MayBeMember(r, c)
}
