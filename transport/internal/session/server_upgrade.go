package session

import (
	"crypto/rand"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/service"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var (
	errNoSession = errors.New("cannot add a connection: the client's main connection is closed or unknown; reconnect")
	errFull      = errors.New("too many connections use the binary protocol; use plain HTTP, or retry later")
)

// Upgrade upgrades a connection to frames. It is the first connection of a new session, or joins an
// existing one. If the request is refused, Upgrade returns the reply.
func (ss *Server) Upgrade(w http.ResponseWriter, r *http.Request) *wire.Response {
	h, refused := ss.ReadHandshake(r)
	if refused != nil {
		return refused
	}
	sender, _ := auth.Identify(r, ss.Verifier.Tokens()) // an error leaves a sender without any right
	keyless, err := ss.Verifier.CheckOffer(r, h, sender)
	if err != nil {
		return ss.Unauthorized(r, err)
	}
	joined := ss.find(h.Session)
	switch {
	case h.Session != "" && joined == nil:
		return wire.Refusal(wire.BadRequest, errNoSession)
	case !ss.reserveConn(joined):
		return wire.Refusal(wire.Overloaded, errFull)
	case h.Session == "":
		h.Session = rand.Text()
	}
	conn, early, err := service.Hijack(w)
	if err != nil {
		if errors.Is(err, http.ErrNotSupported) { // otherwise the connection is closed
			ss.Refused.Warn().Err(err).Msg("cannot upgrade the connection, which the binary protocol and encryption need; " +
				"add an Unwrap method to the middleware's http.ResponseWriter")
		}
		ss.conns.EndUpgrade()
		return nil
	}
	c := &upgradedConn{
		server: ss, socket: conn, early: early, handshake: h, encryption: ss.Verifier.EncryptionFor(r),
		keyless: keyless, sender: sender, clientsOnly: auth.IsClientsOnly(r),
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
		ss.conns.LogFull("rejected an upgrade to the binary protocol")
		return false
	}
	ss.conns.LogFull("closed an idle connection")
	ss.conns.ReplaceUpgraded()
	return true
}

// upgradedConn is a connection that was just upgraded.
type upgradedConn struct {
	server      *Server
	socket      net.Conn // as net/http has handed it over
	early       []byte   // was read from socket already
	handshake   *auth.Handshake
	encryption  auth.Encryption
	keyless     bool // see auth.Verifier.CheckOffer
	sender      auth.Caller
	clientsOnly bool // it came to a listener that does not serve members

	// These are set by accept.
	frameConn
	keys *auth.Keys
	key  []byte // that the client has proved to know; nil if none
}

// run serves the connection. joined is the session that it joins, or nil for a new one.
func (c *upgradedConn) run(joined *serverSession) {
	defer limits.CloseAbruptly(c.socket)
	unbind := closeWith(c.server.ctx, c.socket)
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
	if err := c.accept(joined == nil); err != nil {
		c.server.LogFailedUpgrade(c.socket.RemoteAddr(), err)
		return
	}
	if joined == nil {
		own.attach(c.frameConn)
	}
	first, err := c.readProof()
	if err == nil {
		err = c.conn.SetWriteDeadline(time.Time{})
	}
	switch {
	case err != nil:
		c.server.LogFailedUpgrade(c.socket.RemoteAddr(), err)
	case joined == nil:
		isOpenToAll := !c.keys.Required() && !c.keyless
		own.run(c.key, c.key != nil || isOpenToAll, first)
	default:
		joined.serveLargeConn(c, c.key, first)
	}
}

// accept replies to the upgrade, and encrypts the connection if both sides agree to. isFirst says
// that it begins a session.
func (c *upgradedConn) accept(isFirst bool) (err error) {
	c.keys = c.server.Verifier.Keyring.Current()
	if c.keyless {
		c.keys = &auth.Keys{}
	}
	h, conn := c.handshake, c.socket
	h.Answer(c.encryption, c.keys)
	if process := c.server.Verifier.Process; process != nil && h.WantsLifeline() {
		h.TellProcess(process())
	}
	if _, err := conn.Write(h.Reply(c.keys)); err != nil {
		return err
	}
	if h.Encrypts() {
		if len(c.early) > 0 {
			return auth.ErrEarlyData
		}
		conn, c.key, err = h.Encrypt(conn, c.keys, auth.SideServer)
		if err != nil {
			return err
		}
	}
	logCorrupt := func(err error) { c.server.LogCorrupt(c.socket.RemoteAddr(), err) }
	c.frameConn = newFrameConn(conn, c.early, isFirst, newBusyPoll(true, &c.server.received), logCorrupt)
	return nil
}

// readProof reads the client's first frame, if a proof is required and TLS has not given one. It
// sets the key that the proof was made with. If the frame is not a proof, it returns the frame.
func (c *upgradedConn) readProof() (first *wire.Frame, err error) {
	if !c.keys.Required() || c.key != nil {
		return nil, nil
	}
	f, err := c.in.Read()
	if err != nil {
		return nil, err
	}
	if f.Kind != wire.KindProof {
		return &f, nil
	}
	proof, err := wire.ParseProof(f.Message)
	if err != nil {
		return nil, err
	}
	c.key = c.handshake.Proven(c.keys.Accept, auth.SideClient, proof)
	if c.key == nil {
		return nil, auth.ErrBadAuth
	}
	return nil, nil
}
