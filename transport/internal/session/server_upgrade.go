package session

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var (
	errNoNonce   = fmt.Errorf("%s: want 1 to %d bytes", wire.HeaderNonce, auth.MaxNonce)
	errNoSession = errors.New("there is no such session: start a new one")
	errFull      = errors.New("there are too many sessions: use plain HTTP")
)

// Upgrade upgrades a connection to frames. It is the first connection of a new session, or joins an
// existing one. If the request is refused, Upgrade returns the reply.
func (ss *Server) Upgrade(w http.ResponseWriter, r *http.Request) *wire.Response {
	h := &auth.Handshake{
		Host: r.Host, Member: r.Header.Get(wire.HeaderMember), Session: r.Header.Get(wire.HeaderSession),
		ClientNonce: r.Header.Get(wire.HeaderNonce), ServerNonce: rand.Text(),
	}
	if !ss.Verifier.IsForMember(r) {
		return ss.Unauthorized(r, auth.ErrOtherMember)
	}
	if h.ClientNonce == "" || len(h.ClientNonce) > auth.MaxNonce {
		return wire.Refusal(wire.BadRequest, errNoNonce)
	}
	joined, limit := ss.find(h.Session), wire.MaxLargePrefix
	switch {
	case h.Session != "" && joined == nil:
		return wire.Refusal(wire.BadRequest, errNoSession)
	case !ss.reserveConn(joined):
		return wire.Refusal(wire.Overloaded, errFull)
	case h.Session == "":
		h.Session, limit = rand.Text(), wire.MaxSmallFrame
	}
	conn, early, err := hijack(w)
	if err != nil {
		ss.Refused.Warn().Err(err).Msg("members fall back to plain HTTP, which is slow: give the middleware's http.ResponseWriter an Unwrap method")
		ss.conns.EndUpgrade()
		return nil
	}
	polling := newBusyPoll(true, &ss.received)
	sender, _ := auth.Identify(r, ss.Verifier.Tokens()) // an error leaves a sender without any right
	c := &upgradedConn{
		server: ss, conn: conn, polling: polling, in: wire.NewFrameReader(readerOf(conn, polling), limit, early), handshake: h,
		sender: sender, clientsOnly: auth.IsClientsOnly(r),
	}
	if !ss.spawn(func() { defer ss.conns.EndUpgrade(); c.run(joined) }) {
		ss.conns.EndUpgrade()
		conn.Close()
	}
	return nil
}

// reserveConn counts another connection, which joins a session, or begins one if joined is nil. To
// make room, it may close the session that has been idle for the longest. It returns false if there
// is no room.
func (ss *Server) reserveConn(joined *serverSession) bool {
	further := joined != nil && joined.large.hasConn()
	full := joined == nil && ss.full()
	switch {
	case !full && ss.conns.TryUpgrade(further):
		return true
	case further: // it would only make large values faster
		return false
	case !ss.closeIdlest():
		ss.conns.LogFull("a client is not upgraded from plain HTTP")
		return false
	}
	ss.conns.LogFull("an idle one is closed")
	ss.conns.ReplaceUpgraded()
	return true
}

// hijack takes over a connection. It also returns the bytes that were read from it already.
func hijack(w http.ResponseWriter) (net.Conn, []byte, error) {
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if fast, ok := conn.(interface{ WithoutFastPath() net.Conn }); ok {
		conn = fast.WithoutFastPath()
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

// upgradedConn is a connection that was just upgraded.
type upgradedConn struct {
	server      *Server
	conn        net.Conn
	in          *wire.FrameReader
	polling     *busyPoll // of in
	handshake   *auth.Handshake
	keys        *auth.Keys // during the handshake
	sender      auth.Caller
	clientsOnly bool // it came to a listener that does not serve members
}

// run serves the connection. joined is the session that it joins, or nil for a new one.
func (c *upgradedConn) run(joined *serverSession) {
	defer c.conn.Close()
	unbind := closeWith(c.server.ctx, c.conn)
	defer unbind()
	own := joined
	if joined == nil {
		own = newServerSession(c) // the client may open further connections after the reply
		defer own.close()
		if !c.server.add(own) {
			return
		}
		defer c.server.remove(own)
		if c.server.Verifier.IsRevoked(c.sender) { // ChangeTokens may have missed the session
			return
		}
	}
	// Only after the session was added: a change of keys looks for sessions afterwards.
	c.keys = c.server.Verifier.Keyring.Current()
	_, err := c.conn.Write(c.handshake.Reply(c.keys))
	if joined == nil {
		own.out.resume()
	}
	var key []byte
	var first *wire.Frame
	if err == nil {
		key, first, err = c.readProof()
	}
	if err == nil {
		err = c.conn.SetWriteDeadline(time.Time{})
	}
	switch {
	case errors.Is(err, io.EOF):
		c.server.Refused.Warn().Stringer("from", c.conn.RemoteAddr()).
			Msg("a peer closed its connection during the handshake: it timed out, or has a different secret")
	case err != nil:
		c.server.Refused.Warn().Stringer("from", c.conn.RemoteAddr()).Err(err).Msg("connection refused")
	case joined == nil:
		own.run(key, key != nil || !c.keys.Required(), first)
	default:
		joined.serveLargeConn(c, key, first)
	}
}

// readProof reads the client's first frame, if a proof is required. It returns the key that the
// proof was made with, or nil. If the frame is not a proof, it returns the frame instead.
func (c *upgradedConn) readProof() (key []byte, first *wire.Frame, err error) {
	if !c.keys.Required() {
		return nil, nil, nil
	}
	f, err := c.in.Read()
	if err != nil {
		return nil, nil, err
	}
	if f.Kind != wire.KindProof {
		return nil, &f, nil
	}
	proof, err := wire.ParseProof(f.Message)
	if err != nil {
		return nil, nil, err
	}
	if key = c.handshake.Proven(c.keys.Accept, auth.SideClient, proof); key == nil {
		return nil, nil, auth.ErrBadAuth
	}
	return key, nil, nil
}
