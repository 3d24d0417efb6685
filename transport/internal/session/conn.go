package session

import (
	"io"
	"net"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// frameConn is an upgraded connection, ready for frames.
type frameConn struct {
	conn    net.Conn
	in      *wire.FrameReader
	polling *busyPoll // of in
}

// newFrameConn prepares a connection, with or without TLS. early was read from it already. isFirst
// says that it is the first one of its session, and not one for large frames. onCorrupt is called
// for an invalid TLS record.
func newFrameConn(conn net.Conn, early []byte, isFirst bool, polling *busyPoll, onCorrupt func(error)) frameConn {
	limit := wire.MaxLargePrefix
	if isFirst {
		limit = wire.MaxSmallFrame
	}
	secure := tlsconn.TakeOver(conn, onCorrupt)
	if secure == nil {
		return frameConn{conn, wire.NewFrameReader(rawsocket.NewReader(conn, polling.attempt), limit, early), polling}
	}
	if isFirst { // on the others, it would poll for each record of a value
		secure.Socket.In = rawsocket.NewReader(secure.Conn, polling.attempt)
	}
	return frameConn{secure, wire.NewFrameReader(secure, limit, early), polling}
}

// writeParts writes parts with as few system calls as the connection allows.
func writeParts(conn io.Writer, parts net.Buffers) error {
	if secure, ok := conn.(*tlsconn.Conn); ok {
		return secure.WriteBuffers(parts)
	}
	_, err := parts.WriteTo(conn)
	return err
}
