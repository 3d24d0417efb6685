package tlsfault

import (
	"crypto/x509"
	"errors"
)

// VerificationRemedy returns what helps if a client has rejected a server's certificate with err,
// an error of package x509. The caller gives the remedies that name its own settings: for a
// certificate of another host, and for one of an unknown CA.
func VerificationRemedy(err error, ifOtherName, ifUnknownCA string) string {
	_, hasOtherName := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case hasOtherName:
		return ifOtherName
	case isInvalid && invalid.Reason == x509.Expired:
		return "renew the server's certificate or its CA, or check for clock skew"
	case isInvalid:
		return "replace the server's certificate"
	}
	return ifUnknownCA
}
