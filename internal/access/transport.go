package access

import "net/http"

// SendThrough makes all requests that are signed with k go through t, which encrypts them. It does
// nothing if k is nil.
//
// The transport belongs to the Keys and not to a [Client], so that no holder of the Keys can send
// a signed request unencrypted by mistake.
func (k *Keys) SendThrough(t http.RoundTripper) {
	if k != nil {
		k.transport.Store(&t)
	}
}

// Transport returns the transport that [Keys.SendThrough] has set, or else direct.
func (k *Keys) Transport(direct http.RoundTripper) http.RoundTripper {
	if k == nil {
		return direct
	}
	if t := k.transport.Load(); t != nil {
		return *t
	}
	return direct
}
