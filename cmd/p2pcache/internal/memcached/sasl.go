package memcached

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
)

const (
	// mechanism is the only one of SASL that is offered: see RFC 4616.
	mechanism = "PLAIN"

	// maxNames is the length of the names in front of a password, with their ends, in bytes.
	maxNames = 2 * (255 + 1)

	// authTimeout is how long a client that needs the token may be connected without showing it.
	authTimeout = grace
)

var (
	errAuthFailed       = &failure{statusAuthFailed, "Auth failure."}
	errNotAuthenticated = &failure{statusAuthFailed, "Auth failure. Use SASL PLAIN, with the client token as the password."}
)

// authenticate answers the requests of SASL. A wrong password ends the connection, so that each
// guess costs a new one.
func (c *conn) authenticate(r *request, cmd *command) error {
	token := c.server.cfg.Token
	if token == "" { // clients take this response to mean that they need no password
		return c.answerItself(r, cmd)
	}
	isPlain := string(r.key) == mechanism
	if r.valueBytes > min(maxNames+len(token), readBytes) {
		return c.refuseLogin(cmd)
	}
	message, err := c.readInPlace(r.valueBytes)
	switch {
	case err != nil:
		return err
	case r.opcode == opSASLList:
		c.respondNow(cmd, response{value: []byte(mechanism)})
	case isPlain && hasPassword(message, token):
		c.allow()
		c.respondNow(cmd, response{value: []byte("Authenticated")})
	default:
		return c.refuseLogin(cmd)
	}
	return nil
}

// hasPassword reports whether a message of PLAIN has the token as its password. The names do not
// matter. The time that it takes tells nothing of the token, not even its length.
func hasPassword(message []byte, token string) bool {
	parts := bytes.SplitN(message, []byte{0}, 3)
	got, want := sha256.Sum256(parts[len(parts)-1]), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1 && len(parts) == 3
}

func (c *conn) refuseLogin(cmd *command) error {
	c.logRefusal("its password is not the client token, or its mechanism is not PLAIN")
	return c.refuseRequest(cmd, errAuthFailed)
}

// allow lets the client send commands.
func (c *conn) allow() {
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	c.isAllowed.Store(true)
}
