package session

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/service"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var errNoLifeline = errors.New("cannot open a lifeline: the member has too many, or is shutting down")

// Lifelines keeps the idle connections by which other members notice the exit of this process: see
// endpoint.Endpoint.AwaitExit. It closes an accepted one only after its client has, or in Close.
type Lifelines struct {
	server *Server
	limit  int
	ctx    context.Context // ends at Close, after that of the server
	end    context.CancelFunc
	work   sync.WaitGroup // counts what open counts

	mu   sync.Mutex // guards open, and the call of end
	open int
}

// NewLifelines returns Lifelines that keeps up to limit connections. The caller must close it.
func NewLifelines(server *Server, limit int) *Lifelines {
	ctx, end := context.WithCancel(context.Background())
	return &Lifelines{server: server, limit: limit, ctx: ctx, end: end}
}

// Upgrade upgrades a connection to a lifeline. If the request is refused, it returns the reply.
func (l *Lifelines) Upgrade(w http.ResponseWriter, r *http.Request) *wire.Response {
	ss := l.server
	h, refused := ss.ReadHandshake(r)
	if refused != nil {
		return refused
	}
	if err := l.checkSender(r, h); err != nil {
		return ss.Unauthorized(r, err)
	}
	if !l.reserve() {
		return wire.Refusal(wire.Overloaded, errNoLifeline)
	}
	conn, early, err := service.Hijack(w)
	if err != nil { // the upgrade to frames logs it
		l.release()
		return nil
	}
	go l.hold(&upgradedConn{server: ss, socket: conn, early: early, handshake: h, encryption: ss.Verifier.EncryptionFor(r)})
	return nil
}

// checkSender returns an error if the request alone shows that it is not from a member.
func (l *Lifelines) checkSender(r *http.Request, h *auth.Handshake) error {
	v := l.server.Verifier
	sender, _ := auth.Identify(r, v.Tokens()) // an error leaves a sender without any right
	keyless, err := v.CheckOffer(r, h, sender)
	switch {
	case err != nil:
		return err
	case auth.IsClientsOnly(r):
		return auth.ErrClientsOnly
	case keyless:
		return auth.ErrUnsigned
	case !v.Keyring.Current().Required():
		return v.CheckUnsignedMember(sender)
	}
	return nil
}

// reserve counts another lifeline, or returns false if there is no room.
func (l *Lifelines) reserve() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil || l.open >= l.limit {
		return false
	}
	l.open++
	l.work.Add(1)
	return true
}

func (l *Lifelines) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
	l.work.Done()
}

// hold keeps a lifeline open. TCP keepalive ends it if its client has vanished.
func (l *Lifelines) hold(c *upgradedConn) {
	socket := c.socket
	defer l.release()
	defer limits.CloseAbruptly(socket)
	defer closeWith(l.ctx, socket)()
	conn, err := c.acceptLifeline()
	if err != nil {
		l.server.LogFailedUpgrade(socket.RemoteAddr(), err)
		return
	}
	_, _ = conn.Read(make([]byte, 1)) // a member sends nothing before it closes the connection
}

// acceptLifeline completes the handshake, and returns the connection without its frame buffer.
func (c *upgradedConn) acceptLifeline() (net.Conn, error) {
	if err := c.accept(false); err != nil {
		return nil, err
	}
	if _, err := c.readProof(); err != nil {
		return nil, err
	}
	if c.keys.Required() && c.key == nil {
		return nil, auth.ErrUnsigned
	}
	if err := c.conn.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	_, err := io.WriteString(c.conn, wire.LifelineAccepted)
	return c.conn, err
}

// Close closes all lifelines. The server's listeners must be closed already, so that clients find
// the port closed.
func (l *Lifelines) Close() {
	l.mu.Lock()
	l.end()
	l.mu.Unlock()
	l.work.Wait()
}
