//go:build !unix

package memcached

import "errors"

// socket does not exist on this system: a socket cannot be asked to read without blocking.
type socket struct{}

func newSocket(*conn) *socket { return nil }

func (c *conn) readNext() error { return errors.ErrUnsupported }

func (c *conn) writeNow() int { return 0 }

func (c *conn) readNow() int { return 0 }
