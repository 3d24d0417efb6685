package main

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"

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

// handshakeAdvice returns the cause and the remedy if err is a failed TLS handshake of this
// command, and otherwise "". The text alone does not tell: a reply may quote the failed handshake
// of a member with an origin or with another member.
func handshakeAdvice(err error) string {
	if err == nil {
		return ""
	}
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, ofNet := errors.AsType[*net.OpError](err) // an alert is one
	text := err.Error()
	wantsTLS := strings.Contains(text, "the member uses TLS") || strings.Contains(text, "answered 400 Bad Request: Client sent an HTTP")
	if !unverified && !notTLS && !ofNet && !wantsTLS && !errors.Is(err, http.ErrSchemeMismatch) {
		return ""
	}
	return tlsfault.Explain(text, "this command", "the member")
}
