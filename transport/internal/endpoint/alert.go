package endpoint

import (
	"crypto/tls"
	"errors"
	"net"
)

// alertOr returns the TLS alert with which the member has closed conn, or else writeErr. In TLS
// 1.3, the server checks the client's certificate after the client has finished its handshake. So
// the first write may fail with a reset, while the alert that has the cause is still unread.
//
// The read ends with the broken connection, or at the time limit of the handshake.
func alertOr(conn net.Conn, writeErr error) error {
	if _, secure := conn.(*tls.Conn); !secure {
		return writeErr
	}
	_, err := conn.Read(make([]byte, 1))
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return err
	}
	return writeErr
}
