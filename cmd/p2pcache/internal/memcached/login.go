package memcached

import (
	"bytes"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node"
)

// Clients of the text and meta protocols log in as with memcached's option -Y. They set any key to
// the value "USER PASSWORD". The user does not matter, and the password is the token. Clients of
// the binary protocol use SASL: see sasl.go.

// authTimeout is how long a client that needs the token may be connected without showing it.
const authTimeout = grace

// The beginnings of these texts are memcached's.
const (
	notLoggedIn   = `unauthenticated: to log in, set any key to "USER TOKEN", with any user name and the client token`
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
	if cmd.err != nil || length < 0 || length > c.server.maxLogin() {
		return c.refuse(notLoggedIn)
	}
	data, err := c.readShort(length + len(lineEnd))
	if err != nil {
		return err
	}
	_, password, hasUser := bytes.Cut(data[:length], []byte(" "))
	if !hasUser || string(data[length:]) != lineEnd {
		return c.refuse(notLoggedIn)
	}
	if !c.tryPassword(password) {
		return c.refuse(wrongPassword)
	}
	c.decode = (*conn).decodeText
	c.acceptLogin(cmd)
	return nil
}

// logInAgain reports whether a set is the login of a client that is allowed already, and accepts it
// if so. The client may have taken the connection from a pool. If its value were stored, other
// clients could read the token.
func (c *conn) logInAgain(cmd *command, value []byte) bool {
	s := c.server
	if !s.hasLogin() || cmd.update.Op != node.Put || cmd.update.CAS != 0 || len(value) > s.maxLogin() {
		return false
	}
	_, password, _ := bytes.Cut(value, []byte(" "))
	isAsLong := func(token string) bool { return len(token) == len(password) } // few values are worth a hash
	if !slices.ContainsFunc(*s.tokens.Load(), isAsLong) || !c.tryPassword(password) {
		return false
	}
	c.acceptLogin(cmd)
	return true
}

// acceptLogin replies as if the value had been stored.
func (c *conn) acceptLogin(cmd *command) {
	if c.runQueued(); !c.over {
		cmd.reply(c, cmd)
		c.flushIfFull()
	}
}

// allow lets the client send commands.
func (c *conn) allow() {
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	c.isAllowed.Store(true)
}
