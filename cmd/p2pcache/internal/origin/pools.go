package origin

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/url"
	"sync/atomic"
)

// pools are the connections of a transport until it replaces them. A client certificate and a
// server name belong to a connection, so requests that differ in them never share a pool.
type pools struct {
	content *tlsContent // of the TLS files when the pools were made
	homeID  string      // the hostID of the origin

	origin    *pool
	returning *pool // for redirects back from another host, which get no client certificate
	other     *pool // for other hosts, which get no server name either
}

// pool is the connections to one kind of peer.
type pool struct {
	*http.Transport
	peer    peer
	content *tlsContent

	certificateRequest atomic.Pointer[tls.CertificateRequestInfo] // the last one; nil if there was none
	hasReplied         atomic.Bool
}

// newPools returns the pools of a transport for a content of its files.
func (t *transport) newPools(content *tlsContent) *pools {
	// Other hosts and proxies may have a certificate of a public CA, or of the origin's.
	foreign := &tls.Config{RootCAs: withAuthorities(t.roots, content.authorities)}
	other := &pool{Transport: newTransport(t.proxy), peer: otherPeer, content: content}
	other.TLSClientConfig = foreign.Clone()
	p := &pools{content: content, origin: other, returning: other, other: other}
	if home := t.tls.home; home != nil && home.Scheme == "https" {
		p.homeID = hostID(home)
		p.origin = t.newOriginPool(originPeer, content, foreign)
		p.returning = t.newOriginPool(returningPeer, content, foreign)
	}
	return p
}

// newOriginPool returns a pool for the origin's own host. An HTTPS proxy on the way gets ofProxy.
func (t *transport) newOriginPool(to peer, content *tlsContent, ofProxy *tls.Config) *pool {
	p := &pool{Transport: newTransport(t.proxy), peer: to, content: content}
	config := &tls.Config{RootCAs: t.roots, ServerName: t.tls.serverName, GetClientCertificate: p.clientCertificate}
	if content.authorities != nil {
		config.RootCAs = withAuthorities(x509.NewCertPool(), content.authorities)
	}
	if t.tls.fromHeader {
		config.InsecureSkipVerify = true // VerifyConnection does all that this turns off
		config.VerifyConnection = verifyEither(config.RootCAs, t.tls.serverName, t.tls.home.Hostname())
	}
	if p.certificate() != nil {
		// With TLS 1.2, IIS and Apache ask for the certificate once they have seen the path.
		config.Renegotiation = tls.RenegotiateFreelyAsClient
	}
	p.TLSClientConfig = config
	// net/http would use config for the proxy too. It calls DialTLSContext only for the first hop.
	if t.hasHTTPSProxy(t.tls.home) {
		dialer := tls.Dialer{NetDialer: newDialer(), Config: ofProxy}
		p.DialTLSContext = dialer.DialContext
	}
	return p
}

func (t *transport) hasHTTPSProxy(target *url.URL) bool {
	if t.proxy == nil {
		return false
	}
	proxy, _ := t.proxy(&http.Request{URL: target}) // each request reports the error
	return proxy != nil && proxy.Scheme == "https"
}

// withAuthorities returns roots with more CAs. For both, nil means those of the system.
func withAuthorities(roots *x509.CertPool, authorities []*x509.Certificate) *x509.CertPool {
	if len(authorities) == 0 {
		return roots
	}
	if roots == nil {
		roots = systemRoots()
	} else {
		roots = roots.Clone()
	}
	for _, authority := range authorities {
		roots.AddCert(authority)
	}
	return roots
}

// systemRoots returns a copy of the system's CAs, which is empty if they cannot be read.
func systemRoots() *x509.CertPool {
	roots, err := x509.SystemCertPool()
	if err != nil {
		return x509.NewCertPool()
	}
	return roots
}

// verifyEither returns the verification of crypto/tls for a server that may have one of two names.
func verifyEither(roots *x509.CertPool, name, address string) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		chain := state.PeerCertificates // never empty for a client
		options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), DNSName: name}
		for _, intermediate := range chain[1:] {
			options.Intermediates.AddCert(intermediate)
		}
		if chain[0].VerifyHostname(address) == nil {
			options.DNSName = address
		}
		if _, err := chain[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
		return nil
	}
}

// poolFor returns the pool for a request. Its rule for the client certificate is that of
// checkRedirect for other credentials.
func (p *pools) poolFor(r *http.Request) *pool {
	if p.homeID == "" || hostID(r.URL) != p.homeID {
		return p.other
	}
	for redirect := r.Response; redirect != nil; redirect = redirect.Request.Response {
		if hostID(redirect.Request.URL) != p.homeID {
			return p.returning
		}
	}
	return p.origin
}

func (p *pools) closeIdleConnections() {
	p.origin.CloseIdleConnections()
	p.returning.CloseIdleConnections()
	p.other.CloseIdleConnections()
}

// send sends a request, and explains a failure that TLS may have caused.
func (p *pool) send(r *http.Request) (*http.Response, error) {
	reply, err := p.RoundTrip(r)
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	if err != nil {
		return nil, p.explain(err)
	}
	p.hasReplied.Store(true)
	p.explainStatus(reply)
	return reply, nil
}

// certificate returns the client certificate for the peer, or nil.
func (p *pool) certificate() *tls.Certificate {
	if p.peer != originPeer {
		return nil
	}
	return p.content.certificate
}

// clientCertificate implements tls.Config.GetClientCertificate. Like curl and nginx, it presents
// the certificate even if the server does not list its issuer: such lists are often incomplete.
func (p *pool) clientCertificate(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	p.certificateRequest.Store(request)
	if certificate := p.certificate(); certificate != nil {
		return certificate, nil
	}
	return &tls.Certificate{}, nil
}
