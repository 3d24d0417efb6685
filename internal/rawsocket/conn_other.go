//go:build !unix

package rawsocket

import (
	"io"
	"net"
)

// TryWriter returns a func that writes nothing. On this system a socket cannot be asked to write
// without blocking.
func TryWriter(net.Conn) func([]byte) int { return func([]byte) int { return 0 } }

// NewReader returns conn.
func NewReader(conn io.Reader, _ func(read func() bool) bool) io.Reader { return conn }
