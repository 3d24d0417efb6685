package tlsfault

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
)

// AlertIn returns the TLS alert from the other side that err wraps, or nil.
func AlertIn(err error) error {
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return alert
	}
	return nil
}

// AlertOr returns the TLS alert with which the server has closed conn, or else writeErr. In TLS
// 1.3, the server checks the client's certificate after the client has finished its handshake. So
// the first write may fail while the alert that has the cause is unread, or was read elsewhere.
//
// The read ends with the broken connection, or at its deadline.
func AlertOr(conn net.Conn, writeErr error) error {
	if _, secure := conn.(*tls.Conn); !secure || writeErr == nil {
		return writeErr
	}
	if _, err := conn.Read(make([]byte, 1)); AlertIn(err) != nil {
		return err
	}
	return writeErr
}

// Dialer returns a DialTLSContext for net/http, which reports either the read or the write of a
// rejected connection, whichever fails first. With this dialer, both return the alert.
func Dialer(config func() *tls.Config) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&tls.Dialer{Config: config()}).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return alertConn{conn}, nil
	}
}

type alertConn struct{ net.Conn }

// Write implements net.Conn.
func (c alertConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, AlertOr(c.Conn, err)
}
