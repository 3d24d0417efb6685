package endpoint

import (
	"crypto/tls"
	"errors"
	"net"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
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
	if alertIn(err) != nil {
		return err
	}
	return writeErr
}

// ExplainAlert returns the error of a read from an upgraded connection. Without certificates, an
// alert belongs to the handshake with the key, although it arrives later and names a certificate.
func (e *Endpoint) ExplainAlert(err error) error {
	if alert := alertIn(err); alert != nil && e.TLS == nil {
		return auth.HandshakeError(alert)
	}
	return err
}

// alertIn returns the TLS alert from the other side that err wraps, or nil.
func alertIn(err error) error {
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return alert
	}
	return nil
}
