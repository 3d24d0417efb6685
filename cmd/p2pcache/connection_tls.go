package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/internal/tlsfault"
)

// certificateWarnings names a certificate in the command's own files that is not valid. The command
// still runs, since the server may not ask for a certificate.
func (c clientFlags) certificateWarnings() []string {
	set, _ := certfile.Read(c.tls.Cert, c.tls.CA) // useTLS reports files that cannot be read
	if err := set.Check(time.Now()); err != nil {
		return []string{err.Error()}
	}
	return nil
}

// handshakeError returns the cause and the remedy if err is a failed TLS handshake of this command,
// and otherwise nil.
func (c clientFlags) handshakeError(err error) error {
	server := sanitize.URL(c.server)
	unverified, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	record, isBadRecord := errors.AsType[tls.RecordHeaderError](err)
	op, ofNetwork := errors.AsType[*net.OpError](err)
	usesTLS := c.scheme() == "https://"
	isAlert := ofNetwork && op.Op == "remote error"
	isPlainServer := isBadRecord && record.Conn != nil // without Conn, the first record was valid
	switch {
	case isUnverified:
		remedy := tlsfault.VerificationRemedy(unverified.Err,
			"use a name from the certificate in --server, or add this address to the certificate",
			"set --tls-ca to a file with the CA that issued it")
		return fmt.Errorf("cannot verify the TLS certificate of %s: %w; %s", server, unverified.Err, remedy)
	case usesTLS && (isPlainServer || errors.Is(err, http.ErrSchemeMismatch)):
		return fmt.Errorf("%s does not use TLS; connect without https://, --tls-ca, --tls-cert and --tls-key", server)
	case usesTLS && isAlert:
		return fmt.Errorf("TLS handshake with %s failed: %w; %s", server, op.Err, c.alertRemedy(op.Err))
	case isAlert: // encryption with the secret, whose alerts name certificates that nobody manages
		return fmt.Errorf("cannot encrypt the connection to %s: the secrets differ, or a proxy altered the traffic; check --secret-file", server)
	case !usesTLS && wantsTLS(err):
		return fmt.Errorf("%s requires TLS; set --tls-ca, or use https:// in --server", server)
	}
	return nil
}

// Alerts of RFC 8446, section 6.
const (
	alertCertificateExpired   tls.AlertError = 45
	alertProtocolVersion      tls.AlertError = 70
	alertInsufficientSecurity tls.AlertError = 71
)

// certificateAlerts are the other alerts with which a server rejects a client certificate, or its
// absence. TLS 1.2 has only handshake_failure (40) for a missing one.
var certificateAlerts = []tls.AlertError{40, 42, 43, 44, 46, 48, 49, 116}

// alertRemedy returns the remedy for an alert that the server has sent.
func (c clientFlags) alertRemedy(alert error) string {
	// crypto/tls does not export the type of a received alert, but names it like an AlertError.
	is := func(code tls.AlertError) bool { return alert.Error() == code.Error() }
	isAboutCertificate := slices.ContainsFunc(certificateAlerts, is)
	switch {
	case isAboutCertificate && c.tls.Cert == "":
		return "the member requires a client certificate: set --tls-cert and --tls-key"
	case isAboutCertificate:
		return "the member rejected the certificate in --tls-cert: check its dates, and that the member trusts its CA"
	case is(alertCertificateExpired):
		return "renew the certificate in --tls-cert, or check for clock skew"
	case is(alertProtocolVersion), is(alertInsufficientSecurity):
		return "enable TLS 1.3 on the server or its proxy"
	}
	return "see the member's log for the cause"
}

// wantsTLS reports whether the server has rejected a request because it was sent without TLS. That
// is a 400 of net/http without a code, so only package tlsfault, which knows its forms, can tell.
func wantsTLS(err error) bool {
	const reply = "Client sent an HTTP request to an HTTPS server"
	return tlsfault.Explain(err.Error(), "", "") == tlsfault.Explain(reply, "", "")
}
