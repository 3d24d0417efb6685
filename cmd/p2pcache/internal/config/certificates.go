package config

import (
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/certfile"
)

// CheckCertificates returns an error for each certificate that has expired at now. It returns a
// warning for one that expires soon, or is not yet valid: it may be meant for a later deploy.
//
// Plan does not check the dates. A member with an expired certificate starts, so that it serves as
// soon as the files are renewed, and it can still reload its other settings.
func (p Plan) CheckCertificates(now time.Time) (warnings []string, _ error) {
	var errs []error
	for _, cert := range slices.Concat(p.memberCertificates(now), p.originCertificates(now)) {
		switch err := cert.Check(now); {
		case errors.Is(err, certfile.ErrExpired):
			errs = append(errs, mistake.Errorf("%s: %w", cert.source, err))
		case err != nil:
			warnings = append(warnings, cert.source+": "+err.Error())
		case !now.Before(cert.RenewBy()):
			warnings = append(warnings, cert.source+": "+cert.Reminder())
		}
	}
	return warnings, errors.Join(errs...)
}

// givenCertificate is a certificate, and where its file was given.
type givenCertificate struct {
	certfile.Cert
	source string
}

// tlsOptionOf returns the name of the setting with a certificate's file. Members and origins use
// the same names.
func tlsOptionOf(cert certfile.Cert) string {
	if cert.Kind == certfile.CA {
		return "tls-ca"
	}
	return "tls-cert"
}

func (s Settings) memberCertificates(now time.Time) (all []givenCertificate) {
	set, _ := certfile.Read(s.TLSFiles.Cert, s.TLSFiles.CA) // Plan reports the error
	for _, cert := range set.InUse(now) {
		all = append(all, givenCertificate{cert, s.source(tlsOptionOf(cert))})
	}
	return all
}

// originCertificates returns each certificate of the origins once, with its first place.
func (p Plan) originCertificates(now time.Time) (all []givenCertificate) {
	seen := map[certfile.Cert]bool{}
	for _, g := range p.Groups {
		place := p.source(OriginKey)
		if g.origin != nil {
			place = g.Where() + "." + OriginKey
		}
		for _, cert := range g.OriginTLS.InUse(now) {
			if !seen[cert] {
				seen[cert] = true
				all = append(all, givenCertificate{cert, place + "." + tlsOptionOf(cert)})
			}
		}
	}
	return all
}
