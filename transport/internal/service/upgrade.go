package service

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var errNoNonce = fmt.Errorf("header %s must be 1 to %d bytes long", wire.HeaderNonce, auth.MaxNonce)

// ReadHandshake returns the client's part of an upgrade, or the reply that refuses it.
func (s *Service) ReadHandshake(r *http.Request) (*auth.Handshake, *wire.Response) {
	if !s.Verifier.IsForMember(r) {
		return nil, s.Unauthorized(r, auth.ErrOtherMember)
	}
	h := auth.HandshakeOf(r)
	h.WireVersion = s.Verifier.WireVersion
	if h.ClientNonce == "" || len(h.ClientNonce) > auth.MaxNonce {
		return nil, wire.Refusal(wire.BadRequest, errNoNonce)
	}
	return h, nil
}

// Hijack takes over a connection, with the deadline for the client's proof. It also returns the
// bytes that were read from it already. If w cannot be hijacked, Hijack replies.
func Hijack(w http.ResponseWriter) (net.Conn, []byte, error) {
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if own, ok := conn.(interface{ WithoutHTTP() net.Conn }); ok {
		conn = own.WithoutHTTP()
	}
	if err != nil {
		w.Header().Set(wire.HeaderError, wire.Unavailable.String())
		w.WriteHeader(http.StatusNotImplemented) // another server's, which cannot do it
		return nil, nil, err
	}
	early, err := buffer.Peek(buffer.Reader.Buffered())
	if err == nil {
		err = conn.SetDeadline(time.Now().Add(auth.ProofTimeout))
	}
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, bytes.Clone(early), nil
}

// LogFailedUpgrade logs why a client has not proved its key on an upgraded connection.
func (s *Service) LogFailedUpgrade(from net.Addr, err error) {
	switch {
	case errors.Is(err, net.ErrClosed): // by this server
	case auth.IsHangUp(err): // the client has closed, timed out, or got another connection first
		s.Refused.Debug().Stringer("from", from).Err(err).Msg("client closed the connection during the handshake")
	case auth.IsOtherKey(err):
		s.Refused.Warn().Stringer("from", from).Err(err).
			Msg("authentication failed: the connecting member or command has a different cluster secret")
	default:
		s.Refused.Warn().Stringer("from", from).Err(err).Msg("handshake with a client or member failed")
	}
}

// LogCorrupt logs that a connection has ended because of an invalid TLS record.
func (s *Service) LogCorrupt(from net.Addr, err error) {
	s.Refused.Warn().Stringer("from", from).Err(err).Msg(tlsconn.CorruptText)
}
