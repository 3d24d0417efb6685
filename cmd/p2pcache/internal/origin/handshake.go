package origin

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/tlsfault"
)

// This file explains failed TLS handshakes: with whom, why, and which option helps.

// peer is the other end of a connection, as messages name it.
type peer string

const (
	originPeer    peer = "the origin"
	returningPeer peer = "the origin, after a redirect from another host,"
	otherPeer     peer = "the target of a redirect"
	proxyPeer     peer = "the proxy"
)

// handshakeError is a failed handshake that would fail again, so its request is not retried.
type handshakeError struct {
	peer   peer
	cause  error
	remedy string
}

func (e handshakeError) Error() string {
	cause := sanitize.Line(e.cause.Error()) // it may quote the peer's certificate
	return fmt.Sprintf("TLS handshake with %s failed: %s; %s", e.peer, cause, e.remedy)
}

func (e handshakeError) Unwrap() error { return e.cause }

// Alerts of RFC 8446, section 6.
const (
	alertHandshakeFailure       tls.AlertError = 40
	alertBadCertificate         tls.AlertError = 42
	alertUnsupportedCertificate tls.AlertError = 43
	alertCertificateRevoked     tls.AlertError = 44
	alertCertificateExpired     tls.AlertError = 45
	alertCertificateUnknown     tls.AlertError = 46
	alertUnknownCA              tls.AlertError = 48
	alertAccessDenied           tls.AlertError = 49
	alertDecryptError           tls.AlertError = 51
	alertProtocolVersion        tls.AlertError = 70
	alertInsufficientSecurity   tls.AlertError = 71
	alertNoRenegotiation        tls.AlertError = 100
	alertUnrecognizedName       tls.AlertError = 112
	alertCertificateRequired    tls.AlertError = 116
)

// certificateAlerts are those with which a server rejects a client certificate, or its absence.
var certificateAlerts = []tls.AlertError{
	alertBadCertificate, alertUnsupportedCertificate, alertCertificateRevoked, alertCertificateExpired,
	alertCertificateUnknown, alertUnknownCA, alertAccessDenied, alertDecryptError, alertCertificateRequired,
}

// isAlert reports whether err is one of the alerts. It compares texts, because crypto/tls does not
// export the type of an alert on a connection.
func isAlert(err error, alerts ...tls.AlertError) bool {
	return slices.ContainsFunc(alerts, func(alert tls.AlertError) bool {
		return strings.HasSuffix(err.Error(), " error: "+alert.Error())
	})
}

// explain returns the error of a request that got no reply.
func (p *pool) explain(err error) error {
	with := p.peer
	op, isNetwork := errors.AsType[*net.OpError](err)
	if isNetwork && op.Op == "proxyconnect" {
		with = proxyPeer
	}
	if remedy := p.remedy(err, with); remedy != "" {
		return handshakeError{with, err, remedy}
	}
	// With TLS 1.3, a client sends its request before the server has checked the certificate. The
	// reset of the connection may then hide the alert. It may have other causes, and is retried.
	hasConnected := with != proxyPeer && (!isNetwork || op.Op != "dial")
	if hasConnected && p.certificateRequest.Load() != nil && !p.hasReplied.Load() {
		return fmt.Errorf("%w, after %s requested a client certificate; %s", err, with, p.certificateRemedy(with))
	}
	return err
}

// remedy returns what helps against err, or "" if err is no lasting failure of a handshake.
func (p *pool) remedy(err error, with peer) string {
	if failure, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return p.verificationRemedy(failure.Err, with)
	}
	// Without Conn, a connection has failed after its first record.
	if record, ok := errors.AsType[tls.RecordHeaderError](err); ok && record.Conn != nil {
		return "the server does not use TLS on this port: check the port, or use http://"
	}
	wasAsked := with != proxyPeer && p.certificateRequest.Load() != nil
	switch {
	case isAlert(err, certificateAlerts...), isAlert(err, alertNoRenegotiation):
		return p.certificateRemedy(with)
	case wasAsked && isAlert(err, alertHandshakeFailure): // TLS 1.2 has no alert for a missing certificate
		return p.certificateRemedy(with)
	case with == originPeer && isAlert(err, alertUnrecognizedName):
		return "set the origin's tls-server-name to a host name that the server accepts"
	case with == originPeer && isAlert(err, alertHandshakeFailure):
		return "check that the server supports TLS 1.2 or later with ECDHE, and accepts the name in tls-server-name"
	case isAlert(err, alertUnrecognizedName):
		return "check the host name in the URL"
	case isAlert(err, alertHandshakeFailure, alertProtocolVersion, alertInsufficientSecurity):
		return "check that the server supports TLS 1.2 or later with ECDHE"
	}
	return ""
}

// verificationRemedy returns what helps if the peer's certificate was rejected with err.
func (p *pool) verificationRemedy(err error, with peer) string {
	ifOtherName := "the host in the URL must be a subject alternative name of the server's certificate"
	ifUnknownCA := "add the server's CA to the system's trust store, or to the file in SSL_CERT_FILE"
	if with == originPeer || with == returningPeer {
		ifOtherName = "set the origin's tls-server-name to a subject alternative name of its certificate"
		ifUnknownCA = "set the origin's tls-ca to a file with its CA"
	}
	if p.content.authorities != nil {
		ifUnknownCA = "add the server's CA, and any missing intermediate certificate, to the origin's tls-ca"
	}
	return tlsfault.VerificationRemedy(err, ifOtherName, ifUnknownCA)
}

// certificateRemedy returns what helps if a peer has rejected the client certificate, or its
// absence.
func (p *pool) certificateRemedy(with peer) string {
	if with != originPeer {
		return "a client certificate is presented only to the origin, and not after a redirect to another host"
	}
	return cmp.Or(p.certificateFault(), "check that the origin accepts the client certificate in tls-cert, and that the file has the whole chain")
}

// certificateFault returns what is known to be wrong with the client certificate, or "".
func (p *pool) certificateFault() string {
	certificate := p.certificate()
	if certificate == nil {
		return "set the origin's tls-cert and tls-key to a client certificate"
	}
	if err := p.content.chain.Check(time.Now()); err != nil {
		return err.Error()
	}
	if request := p.certificateRequest.Load(); request != nil {
		if err := request.SupportsCertificate(certificate); err != nil {
			return fmt.Sprintf("check the issuer and the key type of tls-cert: %v", err)
		}
	}
	return ""
}

// rejectionStatuses are those of servers that complete the handshake, and reject the client
// certificate afterwards. nginx sends 400, unless it is told to send its own 495 or 496.
var rejectionStatuses = []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, 495, 496}

// explainStatus adds to the Status of a rejection what is wrong with the client certificate.
func (p *pool) explainStatus(reply *http.Response) {
	if p.peer != originPeer || p.certificateRequest.Load() == nil || !slices.Contains(rejectionStatuses, reply.StatusCode) {
		return
	}
	if fault := p.certificateFault(); fault != "" {
		reply.Status += ", after the origin requested a client certificate; " + fault
	}
}
