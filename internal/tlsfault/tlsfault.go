// Package tlsfault explains why a TLS handshake has failed, and what to do about it.
//
// It reads the text of an error and not its type, because members report such errors to each other
// as text, and so does net/http to its log.
package tlsfault

import "strings"

// fault is one cause of failed handshakes.
type fault struct {
	signs []string // an error with any of these in its text has this cause

	// advice is the cause and the remedy. {self} is the side that got the error, and {other} the
	// side at the other end of the connection.
	advice string
}

// faults are tried in order, so a specific sign comes before a general one. Gossip carries only
// the first 200 bytes of an error, so a sign should be near the beginning.
var faults = []fault{
	// Encryption with the secret comes first: its alerts name certificates that nobody manages.
	{
		[]string{"with the secret: remote error", "with the secret: local error", "with the secret: tls:"},
		"the secrets of {self} and {other} differ, or the traffic was altered in transit; check both secrets and any proxy in between",
	},
	{
		[]string{"cannot encrypt the connection: the HTTP upgrade is blocked by middleware"},
		"{self} requires encryption, but middleware of {other} blocks the HTTP upgrade; " +
			"add an Unwrap method to the middleware's http.ResponseWriter, or set encryption to off",
	},
	{
		[]string{"cannot encrypt the connection: the HTTP upgrade"},
		"{self} requires encryption, but the HTTP upgrade to {other} is blocked; " +
			"allow HTTP upgrades in the proxy or middleware, or set encryption to off",
	},
	{
		[]string{"cannot encrypt the connection"},
		"{self} requires encryption, but {other} does not encrypt; give it the secret, or set encryption to off",
	},
	{
		[]string{"this member requires encryption"},
		"{other} requires encryption, but the request of {self} was not encrypted; " +
			"give the sender the secret and allow HTTP upgrades in any proxy, or set encryption to auto",
	},

	{
		[]string{"x509: certificate has expired or is not yet valid"},
		"the certificate of {other}, or its CA, has expired or is not yet valid; renew it, or check for clock skew",
	},
	{
		[]string{"x509: certificate signed by unknown authority"},
		"{self} does not trust the CA of {other}; add that CA to the CA file, or missing intermediates to the certificate file",
	},
	{
		[]string{
			"x509: cannot validate certificate for", "x509: certificate is valid for",
			"x509: certificate is not valid for any names", "x509: certificate relies on legacy Common",
		},
		"the certificate of {other} does not name the address that {self} connects to; add it as a subject alternative name",
	},
	{
		[]string{"x509: certificate specifies an incompatible key usage"},
		"the certificate of {other} lacks an extended key usage; a member needs serverAuth and clientAuth, a client only clientAuth",
	},
	{
		[]string{"tls: failed to verify certificate"},
		"{self} cannot verify the certificate of {other}; replace that certificate, or correct the CA file",
	},
	{
		[]string{"tls: client didn't provide a certificate"},
		"{other} has no certificate from a CA that {self} trusts; issue one, or add its CA to the CA file",
	},
	{
		[]string{"remote error: tls: expired certificate"},
		"the certificate of {self}, or its CA, has expired or is not yet valid; renew it, or check for clock skew",
	},
	{
		[]string{"remote error: tls: certificate required", "remote error: tls: unknown certificate authority"},
		"{self} has no certificate from a CA that {other} trusts; issue one, or add its CA to the CA file",
	},
	{
		// Go sends this alert for most faults of a certificate.
		[]string{
			"remote error: tls: bad certificate", "remote error: tls: unknown certificate",
			"remote error: tls: unsupported certificate", "remote error: tls: revoked certificate",
		},
		"{other} has rejected the certificate of {self}, and logs the exact cause; " +
			"check the certificate's dates, CA, subject alternative names and key usages",
	},
	{
		[]string{
			"remote error: tls: protocol version not supported", "tls: client offered only unsupported versions",
			"tls: server selected unsupported protocol version", "tls: no cipher suite supported by both",
		},
		"{self} and {other} have no TLS version or cipher suite in common; enable TLS 1.3 on both",
	},
	{
		[]string{notTLS, "server gave HTTP response to HTTPS client"},
		"{self} uses TLS, and {other} does not; configure TLS on both or on neither",
	},
	{
		[]string{"the member uses TLS, and this side does not", "Client sent an HTTP request to an HTTPS server"},
		"{other} uses TLS, and {self} does not; configure TLS on both or on neither",
	},
}

// notTLS is the error of either side if the other one speaks another protocol.
const notTLS = "tls: first record does not look like a TLS handshake"

// Explain returns "cause; remedy" for the text of an error, or "" if it is not that of a failed
// handshake with a known cause. self names the side that got the error, such as "this member", and
// other the side at the other end.
func Explain(text, self, other string) string {
	for _, f := range faults {
		for _, sign := range f.signs {
			if strings.Contains(text, sign) {
				return strings.NewReplacer("{self}", self, "{other}", other).Replace(f.advice)
			}
		}
	}
	return ""
}

// OfMember is [Explain] for the error of this member's request to another one. err may be nil.
func OfMember(err error) string {
	if err == nil {
		return ""
	}
	return Explain(err.Error(), "this member", "the other member")
}
