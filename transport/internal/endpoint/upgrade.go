package endpoint

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// ErrNoUpgrade means that the server answered, but did not upgrade the connection.
var ErrNoUpgrade = errors.New("transport: the member did not accept the upgrade to the binary protocol")

// refusedUpgrade is ErrNoUpgrade with the server's reply.
type refusedUpgrade struct {
	status string
	reason string // why the member itself refuses this client; empty for any other reply

	byMiddleware bool // see service.Hijack
}

func (r *refusedUpgrade) Error() string { return fmt.Sprintf("%v: %.100q", ErrNoUpgrade, r.status) }

func (r *refusedUpgrade) Unwrap() error { return ErrNoUpgrade }

// Upgraded is a connection after its upgrade.
type Upgraded struct {
	Conn       net.Conn
	Early      []byte // was read from Conn already
	Session    string // the session's name, which the server chose
	Key        []byte // the key that the server has proved to know; nil if none was needed
	FirstFrame []byte // to be sent before all others; nil if there is none

	// NotEncrypted says why the connection is not encrypted with the key. It is nil if it is.
	NotEncrypted error

	wireVersion uint32 // the server's
	process     uint64 // the server's, on a lifeline; 0 if it has not told it

	// If these are set, the TLS handshake has yet to be made.
	handshake *auth.Handshake
	keys      *auth.Keys
}

// purpose says what a connection is upgraded for.
type purpose struct {
	session  string // the session that it joins; if empty, it begins one
	tunnel   bool   // it carries HTTP, and belongs to no session
	lifeline bool   // it carries nothing: see AwaitExit
}

// OpenSession opens the first connection of a new session. work counts the goroutines of its
// attempts, of which only the first to be answered makes a TLS handshake.
func (e *Endpoint) OpenSession(ctx context.Context, work *sync.WaitGroup) (*Upgraded, error) {
	try := func(ctx context.Context) (*Upgraded, error) { return e.findAndUpgrade(ctx, purpose{}) }
	u, err := Staggered(ctx, work, try, func(u *Upgraded) { u.Conn.Close() })
	if err == nil {
		err = e.encrypt(ctx, u)
	}
	if err != nil {
		return nil, err
	}
	e.NoteEncryption(u.NotEncrypted)
	return e.permit(u)
}

// JoinSession opens a further connection of a session.
func (e *Endpoint) JoinSession(ctx context.Context, session string) (*Upgraded, error) {
	u, err := e.upgradeAt(ctx, e.URL().Path, purpose{session: session})
	if err == nil {
		err = e.encrypt(ctx, u)
	}
	if err != nil {
		return nil, err
	}
	return e.permit(u)
}

// encrypt makes the TLS handshake, if both sides have agreed on one. If that fails, it closes the
// connection.
func (e *Endpoint) encrypt(ctx context.Context, u *Upgraded) error {
	if u.handshake == nil {
		return nil
	}
	// The member has just shown that it is alive, and may be busy with the handshakes of a thousand
	// other clients.
	limit := 2 * e.Liveness.handshakeTimeout()
	conn := u.Conn
	return within(ctx, conn, limit, func() (err error) {
		u.Conn, u.Key, err = u.handshake.Encrypt(conn, u.keys, auth.SideClient)
		return err
	})
}

// within calls exchange, which uses conn, and aborts it if ctx ends or the limit passes. After an
// error, conn is closed.
func within(ctx context.Context, conn net.Conn, limit time.Duration, exchange func() error) error {
	unbind := context.AfterFunc(ctx, func() { conn.Close() })
	stop := expireAfter(conn, limit)
	err := exchange()
	stop()
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if !unbind() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		conn.Close()
	}
	return SilentIfTimeout(err)
}

// permit returns u, or closes it and fails if it should have been encrypted.
func (e *Endpoint) permit(u *Upgraded) (*Upgraded, error) {
	if u.NotEncrypted != nil && !e.MaySendUnencrypted(u.NotEncrypted) {
		u.abandon()
		return nil, u.NotEncrypted
	}
	return u, nil
}

// abandon closes a connection that is not encrypted. It must not send the proof: a man in the
// middle could keep the connection, and would be a member. The ping keeps a member without
// encryption from logging a failed handshake.
func (u *Upgraded) abandon() {
	_, _ = u.Conn.Write(wire.AppendSignal(nil, wire.KindPing, 0)) // the socket's buffer is empty
	u.Conn.Close()
}

// DialTunnel opens an encrypted connection for HTTP. If the member is reached but the connection
// cannot be encrypted, the error wraps ErrNotEncrypted.
func (e *Endpoint) DialTunnel(ctx context.Context, _, _ string) (net.Conn, error) {
	return e.bind(ctx, func(ctx context.Context) (net.Conn, error) {
		u, err := e.findAndUpgrade(ctx, purpose{tunnel: true})
		if refused, ok := errors.AsType[*refusedUpgrade](err); ok {
			if refused.reason != "" {
				return nil, fmt.Errorf("the member rejected the connection: %.300s", refused.reason)
			}
			return nil, &notEncrypted{blockedWith: refused.status, byMiddleware: refused.byMiddleware}
		}
		if err != nil {
			return nil, err
		}
		if u.NotEncrypted != nil {
			u.abandon()
			return nil, u.NotEncrypted
		}
		if err := e.encrypt(ctx, u); err != nil {
			return nil, err
		}
		e.NoteEncryption(nil)
		return tlsconn.TakeOver(u.Conn, e.LogCorrupt), nil
	})
}

// findAndUpgrade also finds out under which path the member is served. On a static list, that may
// have changed since the last connection.
func (e *Endpoint) findAndUpgrade(ctx context.Context, p purpose) (*Upgraded, error) {
	u, err := e.upgradeAt(ctx, e.Base.Path, p)
	if err == nil {
		e.UsesPrefix.Store(false)
	} else if errors.Is(err, ErrNoUpgrade) && e.MayUsePrefix && e.Base.Path != wire.Prefix {
		u, err = e.upgradeAt(ctx, wire.Prefix, p)
		e.UsesPrefix.Store(err == nil)
	}
	return u, err
}

// upgradeAt connects to the member, and upgrades the connection.
func (e *Endpoint) upgradeAt(ctx context.Context, path string, p purpose) (*Upgraded, error) {
	var other uint32
	defer func() { e.OtherWireVersion.Store(other) }()
	conn, err := e.Dial(ctx, "tcp", e.Base.Host)
	if err != nil {
		return nil, SilentIfTimeout(err)
	}
	var u *Upgraded
	err = within(ctx, conn, e.Liveness.handshakeTimeout(), func() (err error) {
		u, err = e.upgrade(ctx, conn, path, p)
		return err
	})
	if err == nil && e.wireVersion != 0 && u.wireVersion != e.wireVersion {
		other = u.wireVersion
		if e.encrypt(ctx, u) == nil { // or the member would log a failed handshake
			u.abandon()
		}
		return nil, fmt.Errorf("the member has wire version %d, but this one has %d", other, e.wireVersion)
	}
	return u, err
}

func (e *Endpoint) upgrade(ctx context.Context, conn net.Conn, path string, p purpose) (*Upgraded, error) {
	if e.TLS != nil {
		secure := tls.Client(tlsconn.NewSocket(conn), e.TLS())
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		conn = secure
	}
	h := &auth.Handshake{Host: e.Base.Host, Member: e.Member, Process: e.Process, Session: p.session, ClientNonce: rand.Text()}
	token := e.Token
	hasKey := e.Keys.Current().Required()
	if hasKey {
		h.Offer(e.offer(), p.tunnel)
		token = "" // the key grants more, and this request is not encrypted
	}
	if p.lifeline {
		h.AskForLifeline()
	}
	if _, err := io.WriteString(conn, h.Request(path, token)); err != nil {
		return nil, tlsfault.AlertOr(conn, err)
	}
	header, early, err := e.readUpgradeReply(conn)
	if err != nil {
		return nil, err
	}
	if h.Session == "" {
		h.Session = header.Get(wire.HeaderSession)
	}
	h.ServerNonce = header.Get(wire.HeaderNonce)
	u := &Upgraded{Conn: conn, Early: early, Session: h.Session, wireVersion: wire.VersionOf(header), process: h.ToldProcess()}
	proof := header.Get(wire.HeaderProof)
	if hasKey {
		return u, e.authenticate(u, h, proof)
	}
	// If a key was set meanwhile, the session is drained before its first request.
	u.NotEncrypted = errNoKey
	if proof != "" { // the server waits for a proof, or for any other frame
		u.FirstFrame = wire.AppendSignal(nil, wire.KindPing, 0)
	}
	return u, nil
}

// readUpgradeReply returns the header of a reply that upgrades the connection, and the bytes that
// were read after it.
func (e *Endpoint) readUpgradeReply(conn net.Conn) (_ http.Header, early []byte, _ error) {
	in := bufio.NewReader(io.LimitReader(conn, MaxReplyHeader))
	reply, err := http.ReadResponse(in, nil) //nolint:bodyclose // the connection ends or is reused
	if err != nil {
		return nil, nil, err
	}
	if e.TLS == nil && wantsTLS(reply) {
		return nil, nil, errWantsTLS
	}
	code := reply.Header.Get(wire.HeaderError)
	upgraded := reply.StatusCode == http.StatusSwitchingProtocols && wire.Speaks(reply.Header.Get(wire.HeaderFrames))
	if !upgraded {
		refused := &refusedUpgrade{status: reply.Status}
		refused.byMiddleware = reply.StatusCode == http.StatusNotImplemented && code == wire.Unavailable.String()
		if code == wire.Unauthorized.String() {
			refused.reason = firstLine(reply)
		}
		return nil, nil, refused
	}
	early, err = in.Peek(in.Buffered())
	return reply.Header, bytes.Clone(early), err
}

// authenticate checks the server's proof, which also covers its answer to the offer. Then it
// prepares the TLS handshake, or else the client's proof.
func (e *Endpoint) authenticate(u *Upgraded, h *auth.Handshake, proof string) error {
	keys := e.Keys.Current()
	u.Key = h.ProvenHex(keys.Accept, auth.SideServer, proof)
	switch {
	case u.Key == nil:
		if proof != "" {
			_, _ = u.Conn.Write(h.Rejection()) // only for the server's log
		}
		return auth.ErrUnproven
	case !h.Encrypts():
		u.FirstFrame = wire.AppendProof(nil, h.Proof(keys.Use, auth.SideClient))
		u.NotEncrypted = errNoAnswer
		if h.IsAnswered() {
			u.NotEncrypted = errTurnedOff
		}
		return nil
	case len(u.Early) > 0:
		return auth.ErrEarlyData
	}
	u.handshake, u.keys = h, keys
	return nil
}

var errWantsTLS = errors.New("the member uses TLS, and this side does not")

// wantsTLS reports whether a reply is that of net/http's server to a client without TLS.
func wantsTLS(reply *http.Response) bool {
	if reply.StatusCode != http.StatusBadRequest || reply.ProtoAtLeast(1, 1) {
		return false
	}
	return strings.Contains(firstLine(reply), "HTTPS server")
}

// firstLine returns the first line of a reply's body, or as much of it as has arrived.
func firstLine(reply *http.Response) string {
	text, _ := bufio.NewReader(reply.Body).ReadString('\n')
	return strings.TrimSpace(text)
}

// ExplainAlert returns the error of a read from an upgraded connection. Without certificates, an
// alert belongs to the handshake with the key, although it arrives later and names a certificate.
func (e *Endpoint) ExplainAlert(err error) error {
	if alert := tlsfault.AlertIn(err); alert != nil && e.TLS == nil {
		return auth.HandshakeError(alert)
	}
	return err
}
