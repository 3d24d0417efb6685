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

var errNoNonce = fmt.Errorf("%s: want 1 to %d bytes", wire.HeaderNonce, auth.MaxNonce)

// ReadHandshake returns the client's part of an upgrade, or the reply that refuses it.
func (s *Service) ReadHandshake(r *http.Request) (*auth.Handshake, *wire.Response) {
	if !s.Verifier.IsForMember(r) {
		return nil, s.Unauthorized(r, auth.ErrOtherMember)
	}
	h := auth.HandshakeOf(r)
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
	case errors.Is(err, auth.ErrAbandoned): // the client has closed, or has got another connection first
		s.Refused.Debug().Stringer("from", from).Err(err).Msg("a connection failed")
	case auth.IsHangUp(err):
		s.Refused.Warn().Stringer("from", from).
			Msg("a peer closed its connection during the handshake: it timed out, or has a different secret")
	default:
		s.Refused.Warn().Stringer("from", from).Err(err).Msg("connection refused")
	}
}

// LogCorrupt logs that a connection has ended because of an invalid TLS record.
func (s *Service) LogCorrupt(from net.Addr, err error) {
	s.Refused.Warn().Stringer("from", from).Err(err).Msg(tlsconn.CorruptText)
}
