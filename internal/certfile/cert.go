package certfile

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// The errors of [Cert.Check] and [Set.Check] wrap one of these.
var (
	ErrExpired     = errors.New("expired")
	ErrNotYetValid = errors.New("is not yet valid")
)

// Kind is the place of a certificate in a chain.
type Kind string

// The kinds of certificates.
const (
	Leaf         Kind = "leaf"
	Intermediate Kind = "intermediate"
	CA           Kind = "ca"
)

// Cert describes a certificate.
type Cert struct {
	Kind                Kind
	File                string // may be empty
	Subject             string // may be empty
	NotBefore, NotAfter time.Time
}

// Describe returns the description of a certificate. file may be empty.
func Describe(cert *x509.Certificate, kind Kind, file string) Cert {
	return Cert{Kind: kind, File: file, Subject: cert.Subject.String(), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
}

// String names c in a sentence: the CA certificate "CN=root" in ca.pem.
func (c Cert) String() string {
	text := "the certificate"
	switch c.Kind {
	case Intermediate:
		text = "the intermediate certificate"
	case CA:
		text = "the CA certificate"
	}
	if c.Subject != "" {
		text += fmt.Sprintf(" %.100q", c.Subject)
	}
	if c.File != "" {
		text += " in " + c.File
	}
	return text
}

// Check returns nil if c is valid at now. Its error names c, the time and the remedy.
func (c Cert) Check(now time.Time) error {
	switch {
	case now.After(c.NotAfter):
		return fmt.Errorf("%v %w at %s; renew it", c, ErrExpired, c.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(c.NotBefore):
		return fmt.Errorf("%v %w: its validity starts at %s; check for clock skew", c, ErrNotYetValid, c.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

const (
	// maxNotice is the longest time between RenewBy and expiry.
	maxNotice = 30 * 24 * time.Hour

	// A certificate with a lifetime up to shortLifetime is assumed to be renewed automatically.
	shortLifetime = 7 * 24 * time.Hour
)

// RenewBy returns the time from which c deserves a warning: 30 days before it expires, or for the
// last tenth of its lifetime if that is shorter. For a short-lived certificate it is the last
// twentieth, so that automatic renewal comes first even if it is late in the lifetime.
func (c Cert) RenewBy() time.Time {
	lifetime := c.NotAfter.Sub(c.NotBefore)
	if lifetime <= shortLifetime {
		return c.NotAfter.Add(-lifetime / 20)
	}
	return c.NotAfter.Add(-min(lifetime/10, maxNotice))
}

// Reminder returns the text of the warning that c deserves from RenewBy on.
func (c Cert) Reminder() string {
	return fmt.Sprintf("%v expires soon, at %s; renew it", c, c.NotAfter.UTC().Format(time.RFC3339))
}
