package memcached

import "bytes"

const (
	// mechanism is the only one of SASL that is offered: see RFC 4616.
	mechanism = "PLAIN"

	// maxNames is the length of the names in front of a password, with their ends, in bytes.
	maxNames = 2 * (255 + 1)
)

var (
	errAuthFailed       = &failure{statusAuthFailed, "Auth failure."}
	errNotAuthenticated = &failure{statusAuthFailed, "Auth failure. Use SASL PLAIN, with the client token as the password."}
)

// authenticate answers the requests of SASL. A wrong password ends the connection, so that each
// guess costs a new one.
func (c *conn) authenticate(r *request, cmd *command) error {
	if !c.server.hasLogin() { // clients take this response to mean that they need no password
		return c.answerItself(r, cmd)
	}
	isPlain := string(r.key) == mechanism
	if r.valueBytes > min(c.server.maxLogin(), readBytes) {
		return c.refuseLogin(cmd)
	}
	message, err := c.readInPlace(r.valueBytes)
	switch {
	case err != nil:
		return err
	case r.opcode == opSASLList:
		c.respondNow(cmd, response{value: []byte(mechanism)})
	case isPlain && c.tryPassword(passwordOf(message)):
		c.respondNow(cmd, response{value: []byte("Authenticated")})
	default:
		return c.refuseLogin(cmd)
	}
	return nil
}

// passwordOf returns the password in a message of PLAIN, or nil. The names do not matter.
func passwordOf(message []byte) []byte {
	parts := bytes.SplitN(message, []byte{0}, 3)
	if len(parts) < 3 {
		return nil
	}
	return parts[2]
}

func (c *conn) refuseLogin(cmd *command) error {
	c.logRefusal("SASL authentication failed; use the PLAIN mechanism with the client token as the password")
	return c.refuseRequest(cmd, errAuthFailed)
}
