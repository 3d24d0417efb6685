package memcached

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
)

// tlsHandshake is the first byte of a client that speaks TLS.
const tlsHandshake = 0x16

// chooseProtocol chooses the codec by the client's first byte, and begins TLS if the client does.
func (c *conn) chooseProtocol() error {
	first, cfg, isPlain := c.in[c.next], &c.server.cfg, c.Conn == c.plain
	switch {
	case isPlain && first == tlsHandshake && cfg.TLS == nil:
		return c.refuse("TLS is not enabled on this port; connect without TLS, or start the member with --tls-cert and --tls-key")
	case isPlain && first == tlsHandshake:
		return c.startTLS()
	case isPlain && cfg.TLS != nil && !cfg.AllowPlain:
		return c.refuse("this port requires TLS; enable TLS in the client")
	case !c.isAllowed.Load() && !c.server.hasLogin():
		return c.refuse("only local clients are allowed; start the member with --client-token-file or --memcached-insecure")
	case first == requestMagic:
		c.decode = (*conn).decodeBinary
	case !c.isAllowed.Load():
		c.decode = (*conn).decodeLogin
	default:
		c.decode = (*conn).decodeText
	}
	return nil
}

var errRefused = errors.New("client rejected")

// refuse tells the client and the log what is wrong, and ends the connection.
func (c *conn) refuse(reason string) error {
	c.logRefusal(reason)
	c.say(invalid(reason).line())
	c.quit()
	return errRefused
}

func (c *conn) logRefusal(reason string) {
	c.server.cfg.Log.Warn().Stringer("client", c.RemoteAddr()).Msg("rejected a memcached client: " + reason)
}

// startTLS makes the handshake, which has begun to arrive, and waits for the first command.
func (c *conn) startTLS() error {
	begun := bytes.Clone(c.in[c.next:c.end])
	secure := tls.Server(&resumed{c.plain, io.MultiReader(bytes.NewReader(begun), c.plain)}, c.server.cfg.TLS)
	c.next, c.end = 0, 0
	c.Conn, c.socket = secure, nil
	if err := c.within(maxLine, secure.Handshake); err != nil {
		log := c.server.cfg.Log.With().Str("protocol", "memcached").Logger()
		if !c.server.handshakes.Warn(log, fmt.Sprint(c.RemoteAddr()), err.Error()) {
			log.Debug().Err(err).Stringer("client", c.RemoteAddr()).Msg("TLS handshake with a client failed")
		}
		return err
	}
	return c.await()
}

// resumed is a connection whose first bytes have been read before.
type resumed struct {
	net.Conn
	from io.Reader
}

func (r *resumed) Read(b []byte) (int, error) { return r.from.Read(b) }
