package config

import (
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/certfile"
)

// CheckCertificates returns an error for each certificate that has expired at now. It returns a
// warning for one that expires soon, or is not yet valid: it may be meant for a later deploy.
//
// Plan does not check the dates. A member with an expired certificate starts, so that it serves as
// soon as the files are renewed, and it can still reload its other settings.
func (s Settings) CheckCertificates(now time.Time) (warnings []string, _ error) {
	set, err := certfile.Read(s.TLSFiles.Cert, s.TLSFiles.CA)
	if err != nil {
		return nil, nil //nolint:nilerr // Plan reports it
	}
	var errs []error
	for _, cert := range set.InUse(now) {
		source := s.source("tls-cert")
		if cert.Kind == certfile.CA {
			source = s.source("tls-ca")
		}
		switch err := cert.Check(now); {
		case errors.Is(err, certfile.ErrExpired):
			errs = append(errs, mistake.Errorf("%s: %w", source, err))
		case err != nil:
			warnings = append(warnings, source+": "+err.Error())
		case !now.Before(cert.RenewBy()):
			warnings = append(warnings, source+": "+cert.Reminder())
		}
	}
	return warnings, errors.Join(errs...)
}
