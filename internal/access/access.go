// Package access tells where a connection comes from: this machine, a proxy, or a member's host. It
// also decides who may see a node's pages: programs on the same machine, and clients that prove
// that they know the cluster's secret.
package access

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// scheme begins the Authorization header of a signed request: "P2pcache <Unix time in ms>
	// <HMAC-SHA256 in hex>".
	scheme = "P2pcache"

	// maxClockSkew is how much the clocks of client and server may differ. For that time a request
	// can be replayed. That is harmless, because pages change nothing but the list of lost members.
	maxClockSkew = 5 * time.Minute

	// Challenge is the WWW-Authenticate header that asks for a signature (RFC 9110, section
	// 11.6.1).
	Challenge = scheme + ` realm="p2pcache"`

	// TokenChallenge asks for the token of outside clients instead (RFC 6750, section 3).
	TokenChallenge = `Bearer realm="p2pcache"`

	// purpose makes this key different from all others that are derived from the secret. Package
	// node derives the same key.
	purpose = "p2pcache pages 1"
)

// Reasons to refuse a request. The client gets their texts.
var (
	errUnsigned = errors.New("admin endpoints require authentication for remote requests; run p2pcache with --secret-file, " +
		"or connect from the member's machine without a proxy, for example through ssh -L")
	errLocalUnsigned = errors.New("admin endpoints require authentication; " +
		"send the client token, or run p2pcache with --token-file or --secret-file")
	errSignature = errors.New("invalid request signature: the secrets differ, or a proxy has altered the request")
	errClock     = errors.New("request signature has expired or is dated in the future; check for clock skew")
)

// Keys sign and verify requests. They are derived from the cluster's secrets and do not reveal
// them. Nil Keys sign nothing and allow every request. Keys are safe for concurrent use.
type Keys struct {
	current atomic.Pointer[[][]byte] // the first signs, all are accepted
	source  func() [][]byte          // used instead of current, unless it is nil

	transport atomic.Pointer[http.RoundTripper] // see SendThrough
}

// Follow returns Keys that are always those that source returns, which must be derived from the
// secrets already. There must be at least one.
func Follow(source func() [][]byte) *Keys { return &Keys{source: source} }

// all returns the keys of the moment.
func (k *Keys) all() [][]byte {
	if k.source != nil {
		return k.source()
	}
	return *k.current.Load()
}

// NewKeys derives Keys from the cluster's secrets. The first secret signs, and all are accepted.
// Without secrets it returns nil.
func NewKeys(secrets ...[]byte) (*Keys, error) {
	if len(secrets) == 0 {
		return nil, nil
	}
	k := &Keys{}
	return k, k.Set(secrets...)
}

// Set replaces the secrets. There must be at least one.
func (k *Keys) Set(secrets ...[]byte) error {
	var keys [][]byte
	for _, secret := range secrets {
		key, err := hkdf.Key(sha256.New, secret, nil, purpose, sha256.Size)
		if err != nil {
			return err
		}
		keys = append(keys, key)
	}
	k.current.Store(&keys)
	return nil
}

// Sign signs r for a node with the same secret.
func (k *Keys) Sign(r *http.Request) {
	if k != nil {
		now := strconv.FormatInt(time.Now().UnixMilli(), 10)
		r.Header.Set("Authorization", scheme+" "+now+" "+hex.EncodeToString(mac(k.all()[0], now, r)))
	}
}

// mac covers the time, the method, and the path with its query.
func mac(key []byte, now string, r *http.Request) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(now + "\n" + r.Method + "\n" + r.URL.RequestURI() + "\n"))
	return h.Sum(nil)
}

// signedWith reports whether a request was signed with key.
func (k *Keys) signedWith(key []byte, r *http.Request) bool {
	given, _ := signature(r)
	now, sum, _ := strings.Cut(given, " ")
	got, err := hex.DecodeString(sum)
	return err == nil && hmac.Equal(got, mac(key, now, r))
}

// verify reports whether sum is a signature by one of the keys.
func (k *Keys) verify(sum []byte, now string, r *http.Request) bool {
	return slices.ContainsFunc(k.all(), func(key []byte) bool { return hmac.Equal(sum, mac(key, now, r)) })
}

// Allow returns nil if r may be answered, and otherwise the reason to refuse it. If r is local, it
// needs no signature, but a wrong signature is still refused.
func (k *Keys) Allow(r *http.Request, local bool) error {
	if k == nil {
		return nil
	}
	given, signed := signature(r)
	switch {
	case !signed && local:
		return nil
	case !signed && IsLocal(Ends(r)) && !IsForwarded(r.Header):
		return errLocalUnsigned
	case !signed:
		return errUnsigned
	}
	now, sum, _ := strings.Cut(given, " ")
	got, err := hex.DecodeString(sum)
	if err != nil || !k.verify(got, now, r) {
		return errSignature
	}
	ms, err := strconv.ParseInt(now, 10, 64)
	if err != nil || time.Since(time.UnixMilli(ms)).Abs() > maxClockSkew {
		return errClock
	}
	return nil
}

// IsSigned reports whether r claims to be signed for a page.
func IsSigned(r *http.Request) bool {
	_, signed := signature(r)
	return signed
}

// signature returns the Authorization header without the scheme, and whether the scheme is ours.
// The scheme is not case-sensitive (RFC 9110, section 11.1).
func signature(r *http.Request) (string, bool) {
	name, given, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.TrimLeft(given, " "), strings.EqualFold(name, scheme)
}
