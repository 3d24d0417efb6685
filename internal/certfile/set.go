package certfile

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"slices"
	"time"
)

// Set is the certificates that one side of a TLS connection depends on: its own chain, and the CAs
// that it trusts. It is immutable. The zero value has none, and is always valid.
type Set struct {
	chains []path // from the leaf towards a CA; one valid chain is enough
	bundle []path // each CA alone, if no chain leads to one; one valid CA is enough
}

// path is certificates that must all be valid. It is not empty.
type path []Cert

// NewSet returns the Set of a chain, which begins with the leaf, and of the trusted authorities.
// Either may be empty.
//
// If the chain leads to one of the authorities, that one must be valid. Otherwise any of them must.
func NewSet(chain, authorities File) Set {
	search := pathSearch{chain: chain, authorities: authorities}
	if len(chain.Certs) > 0 {
		search.extend(nil, chain.Certs[0], Leaf)
	}
	if len(search.trusted) > 0 {
		return Set{chains: search.trusted}
	}
	set := Set{chains: search.open}
	for _, ca := range authorities.Certs {
		set.bundle = append(set.bundle, path{Describe(ca, CA, authorities.Name)})
	}
	return set
}

// InUse returns the certificates that a handshake depends on at now, beginning with the leaf.
func (s Set) InUse(now time.Time) []Cert {
	return slices.Concat(best(s.chains, now), best(s.bundle, now))
}

// Expiry returns the certificate of InUse that expires first. ok is false if s is empty.
func (s Set) Expiry(now time.Time) (first Cert, ok bool) {
	certs := s.InUse(now)
	if len(certs) == 0 {
		return Cert{}, false
	}
	return path(certs).firstToExpire(), true
}

// Check returns the error of [Cert.Check] for a certificate of InUse that is not valid at now, or
// nil. It prefers one that has expired, since waiting does not help then.
func (s Set) Check(now time.Time) error {
	certs := path(s.InUse(now))
	if len(certs) == 0 {
		return nil
	}
	if first := certs.firstToExpire(); now.After(first.NotAfter) {
		return first.Check(now)
	}
	return certs.lastToStart().Check(now)
}

func (p path) firstToExpire() Cert {
	return slices.MinFunc(p, func(a, b Cert) int { return a.NotAfter.Compare(b.NotAfter) })
}

func (p path) lastToStart() Cert {
	return slices.MaxFunc(p, func(a, b Cert) int { return a.NotBefore.Compare(b.NotBefore) })
}

// best returns the path that expires last, among the valid ones if there are any.
func best(paths []path, now time.Time) path {
	if len(paths) == 0 {
		return nil
	}
	rank := func(p path) int {
		if now.Before(p.lastToStart().NotBefore) || now.After(p.firstToExpire().NotAfter) {
			return 0
		}
		return 1
	}
	return slices.MaxFunc(paths, func(a, b path) int {
		return cmp.Or(rank(a)-rank(b), a.firstToExpire().NotAfter.Compare(b.firstToExpire().NotAfter))
	})
}

// maxSteps bounds a pathSearch. Certificates that sign each other have very many paths.
const maxSteps = 100

// pathSearch finds the paths from a leaf through its issuers, whatever their dates.
// x509.Certificate.Verify finds only those that are valid at one time.
type pathSearch struct {
	chain, authorities File

	visiting []*x509.Certificate // the current path
	steps    int
	trusted  []path // end at one of the authorities
	open     []path // end where the issuer is unknown
}

// extend adds cert to a path, and finds the paths that begin with the result.
func (s *pathSearch) extend(p path, cert *x509.Certificate, kind Kind) {
	p = append(slices.Clip(p), Describe(cert, kind, s.chain.Name))
	s.steps++
	s.visiting = append(s.visiting, cert)
	defer func() { s.visiting = s.visiting[:len(s.visiting)-1] }()

	for _, ca := range s.authorities.Certs {
		if ca.Equal(cert) || isIssuer(ca, cert) {
			s.trusted = append(s.trusted, append(slices.Clip(p), Describe(ca, CA, s.authorities.Name)))
		}
	}
	issuers := s.issuersInChain(cert)
	if len(issuers) == 0 || s.steps > maxSteps || s.endsAtSystemCA(cert, kind) {
		s.open = append(s.open, p)
		return
	}
	for _, issuer := range issuers {
		s.extend(p, issuer, Intermediate)
	}
}

// issuersInChain leaves out roots. The other side ignores them, and uses its own copies.
func (s *pathSearch) issuersInChain(cert *x509.Certificate) (issuers []*x509.Certificate) {
	for _, other := range s.chain.Certs[1:] {
		if isIssuer(other, cert) && !isIssuer(other, other) && !slices.ContainsFunc(s.visiting, other.Equal) {
			issuers = append(issuers, other)
		}
	}
	return issuers
}

// endsAtSystemCA reports whether the rest of the chain is needless, because the system trusts the
// issuer of an intermediate. Public CAs append a cross-signed root for old clients.
func (s *pathSearch) endsAtSystemCA(cert *x509.Certificate, kind Kind) bool {
	if kind != Intermediate || len(s.authorities.Certs) > 0 {
		return false
	}
	_, err := cert.Verify(x509.VerifyOptions{KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	return err == nil
}

func isIssuer(issuer, cert *x509.Certificate) bool {
	return bytes.Equal(issuer.RawSubject, cert.RawIssuer) && cert.CheckSignatureFrom(issuer) == nil
}
