package session

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// laneConn is one connection of a client's session. It was upgraded to frames.
type laneConn struct {
	conn       net.Conn
	in         *wire.FrameReader
	polling    *busyPoll // of in
	session    string    // the session's name, which the server chose
	key        []byte    // the key that both sides have proved to know; nil if none was needed
	firstFrame []byte    // to be sent before all others; nil if there is none
}

// openFirstConn opens the first connection of a new session. It finds out under which path the
// member is served. On a static list, that may have changed since the last session.
func (c *Client) openFirstConn(ctx context.Context) (*laneConn, error) {
	lc, err := c.openConnAt(ctx, c.Base.Path, "")
	if err == nil {
		c.UsesPrefix.Store(false)
	} else if errors.Is(err, ErrNoUpgrade) && c.MayUsePrefix && c.Base.Path != wire.Prefix {
		lc, err = c.openConnAt(ctx, wire.Prefix, "")
		c.UsesPrefix.Store(err == nil)
	}
	return lc, err
}

// openConn opens a further connection of a session.
func (c *Client) openConn(ctx context.Context, session string) (*laneConn, error) {
	return c.openConnAt(ctx, c.URL().Path, session)
}

// openConnAt connects to the member, and upgrades the connection to frames. The session is empty
// for the first connection of a new session.
func (c *Client) openConnAt(ctx context.Context, path, session string) (*laneConn, error) {
	conn, err := c.Dial(ctx, "tcp", c.Base.Host)
	if err != nil {
		return nil, endpoint.SilentIfTimeout(err)
	}
	// Until the connection is handed over, it closes when ctx ends.
	unbind := context.AfterFunc(ctx, func() { conn.Close() })
	lc, err := c.upgrade(ctx, conn, path, session)
	if !unbind() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return lc, nil
}

func (c *Client) upgrade(ctx context.Context, conn net.Conn, path, session string) (*laneConn, error) {
	stop := c.Liveness.LimitHandshake(conn)
	defer stop()
	if c.TLS != nil {
		secure := tls.Client(conn, c.TLS())
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, endpoint.SilentIfTimeout(err)
		}
		conn = secure
	}
	h := auth.Handshake{Host: c.Base.Host, Member: c.Member, Process: c.Process, Session: session, ClientNonce: rand.Text()}
	if _, err := io.WriteString(conn, h.Request(path, c.Token)); err != nil {
		return nil, endpoint.SilentIfTimeout(err)
	}
	in := bufio.NewReader(io.LimitReader(conn, endpoint.MaxReplyHeader))
	reply, err := http.ReadResponse(in, nil) //nolint:bodyclose // the connection ends or is reused
	if err != nil {
		return nil, endpoint.SilentIfTimeout(err)
	}
	if c.TLS == nil && wantsTLS(reply) {
		return nil, errWantsTLS
	}
	lc, err := c.readUpgradeReply(h, reply)
	if err != nil {
		return nil, err
	}
	early, err := in.Peek(in.Buffered())
	if err != nil {
		return nil, err
	}
	lc.conn, lc.polling = conn, newBusyPoll(false, &c.received)
	lc.in = wire.NewFrameReader(readerOf(conn, lc.polling), wire.MaxSmallFrame, early)
	stop()
	return lc, conn.SetDeadline(time.Time{})
}

var errWantsTLS = errors.New("the member uses TLS, and this side does not")

// wantsTLS reports whether a reply is that of net/http's server to a client without TLS.
func wantsTLS(reply *http.Response) bool {
	if reply.StatusCode != http.StatusBadRequest || reply.ProtoAtLeast(1, 1) {
		return false
	}
	text, _ := bufio.NewReader(reply.Body).ReadString('\n') // a part of the line is enough
	return strings.Contains(text, "HTTPS server")
}

// readUpgradeReply checks the reply to an upgrade request, and returns a laneConn without its
// connection.
func (c *Client) readUpgradeReply(h auth.Handshake, reply *http.Response) (*laneConn, error) {
	upgraded := reply.StatusCode == http.StatusSwitchingProtocols && wire.Speaks(reply.Header.Get(wire.HeaderFrames))
	c.IsGroupcache.Store(!upgraded && c.GroupcacheCompat && reply.Header.Get(wire.HeaderError) == "")
	if !upgraded {
		return nil, fmt.Errorf("%w: %.100q", ErrNoUpgrade, reply.Status)
	}
	if h.Session == "" {
		h.Session = reply.Header.Get(wire.HeaderSession)
	}
	h.ServerNonce = reply.Header.Get(wire.HeaderNonce)
	lc := &laneConn{session: h.Session}
	keys := c.Keys.Current()
	field := reply.Header.Get(wire.HeaderProof)
	if !keys.Required() {
		// The server waits for a proof. It serves a client without one only after any other frame
		// has arrived.
		if field != "" {
			lc.firstFrame = wire.AppendSignal(nil, wire.KindPing, 0)
		}
		return lc, nil
	}
	if lc.key = h.ProvenHex(keys.Accept, auth.SideServer, field); lc.key == nil {
		return nil, auth.ErrUnproven
	}
	lc.firstFrame = wire.AppendProof(nil, h.Proof(keys.Use, auth.SideClient))
	return lc, nil
}
