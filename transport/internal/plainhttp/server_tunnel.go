package plainhttp

import (
	"errors"
	"io"
	"net"
	"net/http"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/service"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// serveTunnel upgrades a connection to a tunnel: TLS with the key, and HTTP inside. The Server's
// own http.Server serves the tunnel, also if another one has accepted the connection. So the limits
// for plain connections apply to it, and to its handshake. If the request is refused, serveTunnel
// returns the reply.
func (s *Server) serveTunnel(w http.ResponseWriter, r *http.Request) *wire.Response {
	h, refused := s.ReadHandshake(r)
	if refused != nil {
		return refused
	}
	conn, early, err := service.Hijack(w)
	if err != nil { // the upgrade to frames logs it
		return nil
	}
	t := &tunnel{Conn: conn, server: s, handshake: h, keys: s.Verifier.Keyring.Current()}
	h.Answer(s.Verifier.EncryptionFor(r), t.keys)
	_, err = conn.Write(h.Reply(t.keys))
	if err != nil || !h.Encrypts() || len(early) > 0 {
		conn.Close()
		return nil
	}
	ctx := auth.WithTunnel(s.ctx, func() []byte { return t.key })
	if auth.IsClientsOnly(r) {
		ctx = auth.WithClientsOnly(ctx)
	}
	s.serveByHTTP(ctx, t)
	return nil
}

// tunnel is an upgraded connection that makes its TLS handshake in the first Read.
type tunnel struct {
	net.Conn
	server    *Server
	handshake *auth.Handshake
	keys      *auth.Keys

	// The first Read sets these. net/http starts no other goroutine before.
	secure net.Conn
	key    []byte // that the client has proved to know
	err    error
}

var errNoHandshake = errors.New("cannot write before the TLS handshake has completed")

// Read implements net.Conn.
func (t *tunnel) Read(b []byte) (int, error) {
	if t.secure == nil && t.err == nil {
		t.err = t.open()
	}
	if t.err != nil {
		return 0, io.EOF // net/http sends no reply after it
	}
	return t.secure.Read(b)
}

func (t *tunnel) open() error {
	secure, key, err := t.handshake.Encrypt(t.Conn, t.keys, auth.SideServer)
	if err != nil {
		t.server.LogFailedUpgrade(t.RemoteAddr(), err)
		return err
	}
	t.key = key
	t.secure = tlsconn.TakeOver(secure, func(err error) { t.server.LogCorrupt(t.RemoteAddr(), err) })
	return nil
}

// Write implements net.Conn.
func (t *tunnel) Write(b []byte) (int, error) {
	if t.secure == nil {
		return 0, errNoHandshake
	}
	return t.secure.Write(b)
}

// endRevokedTunnel makes r the last request of its tunnel, if that was opened with a key that is no
// longer accepted. Each request has its own signature, so a rotation need not fail it.
func (s *Server) endRevokedTunnel(w http.ResponseWriter, r *http.Request) {
	if key := auth.TunnelKey(r); key != nil && !s.Verifier.Keyring.Current().Accepts(key) {
		w.Header().Set("Connection", "close")
	}
}
