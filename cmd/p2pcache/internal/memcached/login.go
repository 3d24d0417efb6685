package memcached

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// Clients of the text and meta protocols log in as with memcached's option -Y. They set any key to
// the value "USER PASSWORD". The user does not matter, and the password is the token. Clients of
// the binary protocol use SASL: see sasl.go.

// authTimeout is how long a client that needs the token may be connected without showing it.
const authTimeout = grace

// The beginnings of these texts are memcached's.
const (
	notLoggedIn   = `unauthenticated: first set any key to "USER TOKEN", with any user and the client token`
	wrongPassword = "authentication failure: the password is not the client token"
)

// decodeLogin is decodeText for a client that has yet to show the token. It submits nothing. As
// with SASL, a wrong password ends the connection, so that each guess costs a new one.
//
// Unlike memcached, it also takes ms for a login, and answers version. Dalli asks for the version
// when it connects, and stores only with ms.
func (c *conn) decodeLogin() error {
	line, err := c.readLine()
	if errors.Is(err, errLineTooLong) {
		return c.refuse(notLoggedIn)
	}
	if err != nil {
		return err
	}
	switch fields := c.split(line); {
	case len(fields) == 1 && string(fields[0]) == "version":
		c.say("VERSION " + version)
		return nil
	case len(fields) >= 5 && string(fields[0]) == "set":
		cmd, _ := c.beginText(verbStore, fields)
		return c.logIn(cmd, parseLength(fields[4]))
	case len(fields) >= 3 && string(fields[0]) == "ms":
		cmd, _ := c.beginMeta(verbStore, fields[1], fields[3:], setFlags)
		return c.logIn(cmd, parseLength(fields[2]))
	}
	return c.refuse(notLoggedIn)
}

// logIn reads the value of a login.
func (c *conn) logIn(cmd *command, length int) error {
	token := c.server.cfg.Token
	if cmd.err != nil || length < 0 || length > maxNames+len(token) {
		return c.refuse(notLoggedIn)
	}
	data, err := c.readShort(length + len(lineEnd))
	if err != nil {
		return err
	}
	_, password, hasUser := bytes.Cut(data[:length], []byte(" "))
	switch {
	case !hasUser || string(data[length:]) != lineEnd:
		return c.refuse(notLoggedIn)
	case !isToken(password, token):
		return c.refuse(wrongPassword)
	}
	c.decode = (*conn).decodeText
	c.acceptLogin(cmd)
	return nil
}

// isLogin reports whether a client that is allowed already logs in. It may be local, or have taken
// the connection from a pool. If its value were stored, other clients could read the token.
func (s *Server) isLogin(cmd *command, value []byte) bool {
	token := s.cfg.Token
	if token == "" || cmd.update.Op != node.Put || cmd.update.CAS != 0 || len(value) > maxNames+len(token) {
		return false
	}
	_, password, _ := bytes.Cut(value, []byte(" "))
	return len(password) == len(token) && isToken(password, token) // few values are worth a hash
}

// acceptLogin replies as if the value had been stored.
func (c *conn) acceptLogin(cmd *command) {
	c.allow()
	if c.runQueued(); !c.over {
		cmd.reply(c, cmd)
		c.flushIfFull()
	}
}

// isToken reports whether a password is the token. The time that it takes tells nothing of the
// token, not even its length.
func isToken(password []byte, token string) bool {
	got, want := sha256.Sum256(password), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// allow lets the client send commands.
func (c *conn) allow() {
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	c.isAllowed.Store(true)
}
