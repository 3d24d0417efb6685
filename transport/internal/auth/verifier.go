package auth

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// authWindow is how far apart the clocks of a signer and a verifier may be.
const authWindow = 5 * time.Minute

// Why requests are refused. A text for a client never mentions the secret, which would let the
// client join the cluster.
var (
	ErrUnsigned    = errors.New("the request claims to be from a member, but is not signed; give all members the same secret")
	ErrBadAuth     = errors.New("invalid request signature: the secrets differ, or a proxy has altered the request")
	ErrClientsOnly = errors.New("this port serves only clients; members must use the advertised HTTP address")
	errClock       = errors.New("request signature has expired or is dated in the future; check for clock skew")
	errSlowBody    = errors.New("request signature expired before the body was received; retry the request")
	errNoMember    = errors.New("write rejected: the sender's IP address is not that of a known member; " +
		"if members connect through a proxy or NAT, give all members the same secret")

	errToken       = errors.New("invalid client token")
	errForwarded   = errors.New("authentication required for requests through a proxy; " + sendToken)
	errForeignPage = errors.New("cross-site browser request rejected; use an IP address or localhost in the URL " +
		"and in any proxy's Host header, or send the client token")
)

const sendToken = `send the client token in the header "Authorization: Bearer TOKEN"`

// Signer signs requests. The field Gocache-Auth is "<Unix time in ms> <session> <number>
// <HMAC-SHA256 in hex>". Each signer has its own session, and numbers its writes from 1. Reads have
// the number 0.
type Signer struct {
	Session string // names this signer: random, and new with each
	keyring *Keyring
	writes  atomic.Uint64
}

// NewSigner returns a Signer with a new session.
func NewSigner(k *Keyring) *Signer { return &Signer{keyring: k, Session: rand.Text()} }

// Sign signs a request. Without a key it does nothing.
func (s *Signer) Sign(r *http.Request, body []byte) {
	keys := s.keyring.Current()
	if !keys.Required() {
		return
	}
	var number uint64
	if !isRead(r) {
		number = s.writes.Add(1)
	}
	now := strconv.FormatInt(time.Now().UnixMilli(), 10)
	stamp := now + " " + s.Session + " " + strconv.FormatUint(number, 10)
	sum := sha256.Sum256(body)
	r.Header.Set(wire.HeaderAuth, stamp+" "+hex.EncodeToString(mac(keys.Use, stamp, r, sum)))
	if len(body) > 0 {
		r.Header.Set(headerDigest, formatDigest(sum))
	}
}

func isRead(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodPost
}

// mac returns the MAC of a request. It covers the method, the escaped path, the fields that change
// the request's meaning, and the body's digest. Each part ends with a line feed, which no part can
// contain. Optional fields count only if they are there.
func mac(key []byte, stamp string, r *http.Request, sum Digest) []byte {
	h := hmac.New(sha256.New, key)
	for _, part := range []string{
		stamp, r.Method, signedPath(r.URL), wire.FirstValue(r.Header, wire.HeaderPeer), wire.FirstValue(r.Header, wire.HeaderTTL),
		wire.CacheControl(r.Header), wire.FirstValue(r.Header, wire.HeaderVersion),
	} {
		io.WriteString(h, part+"\n")
	}
	if receiver := wire.FirstValue(r.Header, wire.HeaderReceiver); receiver != "" {
		io.WriteString(h, receiver+"\n")
	}
	if member := wire.FirstValue(r.Header, wire.HeaderMember); member != "" {
		io.WriteString(h, memberLine(member))
	}
	if flags := wire.FirstValue(r.Header, wire.HeaderFlags); flags != "" {
		io.WriteString(h, "flags "+flags+"\n")
	}
	if sender := wire.FirstValue(r.Header, wire.HeaderSender); sender != "" {
		io.WriteString(h, "sender "+sender+"\n")
	}
	if wants := wire.FirstValue(r.Header, wire.HeaderWants); wants != "" {
		io.WriteString(h, "wants "+wants+"\n")
	}
	if view := wire.FirstValue(r.Header, wire.HeaderView); view != "" {
		io.WriteString(h, "view "+view+"\n")
	}
	h.Write(sum[:])
	return h.Sum(nil)
}

// signedPath returns the path that a signature covers, with the query if there is one.
func signedPath(u *url.URL) string {
	path := wire.EscapedPath(u)
	if u.RawQuery != "" {
		path += "?" + u.RawQuery
	}
	return path
}

// Signature is a parsed Gocache-Auth field.
type Signature struct {
	stamp   string // what the MAC covers of the field: everything before the MAC
	at      time.Time
	session string
	number  uint64
	mac     []byte

	// tunneled says that the request came through a tunnel whose key is still accepted. Its sender
	// could sign any request, and nobody else can replay one there, so clocks do not matter.
	tunneled bool
}

func parseSignature(field string) (*Signature, error) {
	parts := strings.Split(field, " ")
	if len(parts) != 4 {
		return nil, ErrBadAuth
	}
	ms, errTime := strconv.ParseInt(parts[0], 10, 64)
	number, errNumber := strconv.ParseUint(parts[2], 10, 63)
	sum, errMAC := hex.DecodeString(parts[3])
	if errors.Join(errTime, errNumber, errMAC) != nil {
		return nil, ErrBadAuth
	}
	stamp := field[:len(field)-len(parts[3])-1]
	return &Signature{stamp: stamp, at: time.UnixMilli(ms), session: parts[1], number: number, mac: sum}, nil
}

// Verifier checks signatures that were made with one of its keys. Without a key and a token,
// everybody passes, unless LocalOnly is set. With only a token, members pass by their hosts.
//
// A signed write passes once, and only if it does not name another verifier as its receiver. A
// signed read may pass again: an attacker who recorded it has seen its reply as well. A write that
// names no receiver also passes. It can therefore be recorded and replayed at another member, or at
// a member that has restarted.
type Verifier struct {
	Keyring     *Keyring
	receiver    string // this verifier's name, new with each start
	Member      string // this server's member name, escaped as in Gocache-Member
	RequireAuth bool   // clients on this machine need a signature, even if there is no token
	LocalOnly   bool   // see transport.ServerConfig
	Encryption  Encryption
	replays     *replays
	tokens      atomic.Pointer[access.Tokens] // for outside clients

	// WireVersion is what handshakes tell clients.
	WireVersion uint32

	// Process returns the ID of this run of the member. If nil, requests for any run pass.
	Process func() uint64

	// IsMemberHost reports whether a connection comes from a member's host. If nil, none does.
	IsMemberHost func(from, to netip.Addr) bool
	GuardWrites  bool // requests must pass CheckWriter as well
	Groupcached  bool // members may run golang/groupcache, whose Gets look like those of clients
}

// NewVerifier returns a Verifier with a new name. The caller may set its other exported fields
// before the first request.
func NewVerifier(k *Keyring) *Verifier {
	v := &Verifier{Keyring: k, receiver: rand.Text(), replays: newReplays()}
	v.SetTokens(nil)
	return v
}

// SetTokens replaces the tokens of outside clients, also while requests are in flight. It ignores
// empty ones.
func (v *Verifier) SetTokens(tokens access.Tokens) {
	tokens = slices.DeleteFunc(slices.Clone(tokens), func(token string) bool { return token == "" })
	v.tokens.Store(&tokens)
}

// Tokens returns the tokens of outside clients.
func (v *Verifier) Tokens() access.Tokens { return *v.tokens.Load() }

// HasToken reports whether there is a token for outside clients.
func (v *Verifier) HasToken() bool { return len(v.Tokens()) > 0 }

// IsRevoked reports whether a caller has shown a token that was removed since.
func (v *Verifier) IsRevoked(c Caller) bool {
	return c.token != "" && !slices.Contains(v.Tokens(), c.token)
}

// Identify is the function Identify with the Verifier's tokens. It also applies LocalOnly.
func (v *Verifier) Identify(r *http.Request) (Caller, error) {
	c, err := Identify(r, v.Tokens())
	if err != nil || !v.LocalOnly || !v.AdmitsAll() || !access.IsExposed(r) {
		return c, err
	}
	if v.GuardWrites && v.isAtMemberHost(c) {
		return c, nil
	}
	return Caller{refusal: access.ErrLocalOnly}, access.ErrLocalOnly
}

// Check decides whether a request may go on before its body is read. It returns the signature to
// verify later, or nil if the request needs none.
func (v *Verifier) Check(r *http.Request) (*Signature, error) {
	field := wire.FirstValue(r.Header, wire.HeaderAuth)
	peer := wire.FirstValue(r.Header, wire.HeaderPeer) != ""
	sender, err := v.Identify(r)
	switch {
	case peer && IsClientsOnly(r):
		return nil, ErrClientsOnly
	case err != nil && !v.decidesBySignature(r, err):
		return nil, err
	case !v.Keyring.Current().Required():
		return nil, v.checkUnsigned(r, sender)
	case field == "" && !peer && v.Admits(sender):
		return nil, nil
	case field == "" && !peer:
		return nil, v.ClientError(sender)
	case field == "":
		return nil, ErrUnsigned
	case !v.isForReceiver(r):
		return nil, errOtherReceiver
	}
	sig, err := parseSignature(field)
	if err != nil {
		return nil, err
	}
	key := TunnelKey(r)
	sig.tunneled = key != nil && v.Keyring.Current().Accepts(key)
	if !sig.tunneled && time.Since(sig.at).Abs() > authWindow {
		return nil, errClock
	}
	return sig, nil
}

// Admits reports whether a client needs no signature.
func (v *Verifier) Admits(c Caller) bool { return c.token != "" || (c.Local && v.TrustsLocal()) }

// TrustsLocal reports whether clients on this machine need neither a signature nor a token.
func (v *Verifier) TrustsLocal() bool { return !v.RequireAuth && !v.HasToken() }

// ClientError returns why a client that needs a token is refused.
func (v *Verifier) ClientError(c Caller) error {
	switch {
	case c.refusal != nil:
		return c.refusal
	case !v.HasToken():
		return access.ErrTokenNotSet
	case c.forwarded && c.from.IsLoopback():
		return errForwarded
	case c.logsIn:
		return access.ErrWrongLogin
	}
	return access.ErrNoToken
}

// AdmitsAll reports whether every client is served, whatever it shows.
func (v *Verifier) AdmitsAll() bool { return !v.HasToken() && !v.Keyring.Current().Required() }

// checkUnsigned is Check for a server without a key.
func (v *Verifier) checkUnsigned(r *http.Request, sender Caller) error {
	switch {
	case wire.FirstValue(r.Header, wire.HeaderPeer) != "":
		return v.CheckUnsignedMember(sender)
	case !v.HasToken(), v.Admits(sender):
		return nil
	case v.Groupcached && r.Method == http.MethodGet && v.MayBeMember(r, sender):
		return nil
	}
	return v.ClientError(sender)
}

// CheckUnsignedMember returns why a server without a key refuses a caller that claims to be a
// member, or nil. The claim alone must not replace the token, because anybody can make it.
func (v *Verifier) CheckUnsignedMember(c Caller) error {
	if v.HasToken() && !v.isAtMemberHost(c) {
		return ErrUnsigned
	}
	return nil
}

// MayBeMember reports whether a server without a key takes the sender of r for a member: it comes
// from the host of one or, if there is no token, says that it is one.
func (v *Verifier) MayBeMember(r *http.Request, sender Caller) bool {
	isBelieved := wire.FirstValue(r.Header, wire.HeaderPeer) != "" && !v.HasToken()
	return !IsClientsOnly(r) && (isBelieved || v.isAtMemberHost(sender))
}

func (v *Verifier) isAtMemberHost(c Caller) bool {
	return v.IsMemberHost != nil && !c.forwarded && v.IsMemberHost(c.from, c.to)
}

// OnlyReads reports whether a request changes nothing. A Get with a version replaces a value.
func OnlyReads(r *wire.Request) bool {
	return (r.Op == wire.Get || r.Op == wire.GetMany) && r.Version == 0
}

// CheckWriter returns why a server with GuardWrites refuses a request that has passed the other
// checks, or nil.
func (v *Verifier) CheckWriter(c Caller, r *wire.Request) error {
	switch {
	case OnlyReads(r), c.token != "", v.Keyring.Current().Required(), v.isAtMemberHost(c):
		return nil
	case r.Peer:
		return errNoMember
	}
	return v.ClientError(c)
}

// decidesBySignature reports whether a request with a wrong token may still pass by its signature.
// Its sender may know the secret but have an old token.
func (v *Verifier) decidesBySignature(r *http.Request, wrong error) bool {
	return errors.Is(wrong, errToken) && wire.FirstValue(r.Header, wire.HeaderAuth) != "" && v.Keyring.Current().Required()
}

// isForReceiver reports whether a request is for this verifier, or names no receiver.
func (v *Verifier) isForReceiver(r *http.Request) bool {
	receiver := wire.FirstValue(r.Header, wire.HeaderReceiver)
	return receiver == "" || receiver == v.receiver
}

// NameReceiver tells members and signers the name of this verifier, for which they sign writes.
func (v *Verifier) NameReceiver(h http.Header, r *http.Request) {
	if (wire.FirstValue(r.Header, wire.HeaderPeer) != "" || wire.FirstValue(r.Header, wire.HeaderAuth) != "") && v.Keyring.Current().Required() {
		h.Set(wire.HeaderReceiver, v.receiver)
	}
}

// Verify returns why a request may not pass, or nil. sig comes from check, and sum is the digest of
// the request's body.
func (v *Verifier) Verify(sig *Signature, r *http.Request, sum Digest) error {
	switch {
	case sig == nil:
		return nil
	case v.matchingKey(sig, r, sum) == nil:
		return ErrBadAuth
	case isRead(r), sig.tunneled:
		return nil
	// The body took so long that the write's number may be forgotten already.
	case time.Since(sig.at) > replaySpan:
		return errSlowBody
	}
	return v.replays.check(sig.session, sig.number, sig.at)
}

// matchingKey returns the accepted key with which the signature was made, or nil.
func (v *Verifier) matchingKey(sig *Signature, r *http.Request, sum Digest) []byte {
	for _, key := range v.Keyring.Current().Accept {
		if hmac.Equal(sig.mac, mac(key, sig.stamp, r, sum)) {
			return key
		}
	}
	return nil
}

// Keyring holds the keys of one side. A change of the secret replaces all of them at once, while
// requests are in flight.
type Keyring struct{ keys atomic.Pointer[Keys] }

// Keys are the key that signs, and all keys whose signatures are accepted.
type Keys struct {
	Use    []byte // if empty, nothing is signed and every request is accepted
	Accept [][]byte

	certificate func() (tls.Certificate, error) // for Use
}

// NewKeyring returns a Keyring with one key. If use is empty, it has none.
func NewKeyring(use []byte) *Keyring {
	r := &Keyring{}
	r.Set(use, nil)
	return r
}

// Current returns the keys to use now.
func (r *Keyring) Current() *Keys { return r.keys.Load() }

// Set replaces the keys. use is always accepted too.
func (r *Keyring) Set(use []byte, accept [][]byte) {
	k := &Keys{Use: bytes.Clone(use)}
	k.certificate = sync.OnceValues(func() (tls.Certificate, error) { return newCertificate(k.Use) })
	if len(use) > 0 {
		k.Accept = append(k.Accept, k.Use)
	}
	for _, key := range accept {
		if len(key) > 0 {
			k.Accept = append(k.Accept, bytes.Clone(key))
		}
	}
	r.keys.Store(k)
}

// Required reports whether requests must be signed.
func (k *Keys) Required() bool { return len(k.Use) > 0 }

// Accepts reports whether key is one of the accepted keys.
func (k *Keys) Accepts(key []byte) bool {
	return slices.ContainsFunc(k.Accept, func(accepted []byte) bool { return bytes.Equal(accepted, key) })
}

// A client that knows its member's name sends it in Gocache-Member, and the proofs and signatures
// of both sides cover it. So no other member can answer instead, and nobody can forward the request
// to another member.

// ErrOtherMember means that the request is for another member. That member may have had this
// address before.
var ErrOtherMember = errors.New("the request is addressed to a different member, or to this member before its restart")

// EscapedName returns a member's name as Gocache-Member has it.
func EscapedName(name string) string { return string(wire.AppendEscaped(nil, name)) }

// memberLine is how proofs and signatures cover Gocache-Member. No other part of them begins with
// "member ".
func memberLine(member string) string { return "member " + member + "\n" }

// IsForMember reports whether a request is for this run of this member, or names none.
func (v *Verifier) IsForMember(r *http.Request) bool {
	member := wire.FirstValue(r.Header, wire.HeaderMember)
	if member != "" && member != v.Member {
		return false
	}
	process, err := wire.ParseVersion(r.Header, wire.HeaderProcess)
	return err == nil && (process == 0 || v.Process == nil || process == v.Process())
}

// errOtherReceiver means that a write was signed for another verifier: that of another member, or
// this member's before it restarted.
var errOtherReceiver = errors.New("write rejected: it was signed for a different or since restarted member; sign it again with this response's Gocache-Receiver header")

// IsMisdirected reports whether a request was refused because it is for another process. That is
// normal after a restart, until the sender has learned of it.
func IsMisdirected(err error) bool {
	return errors.Is(err, ErrOtherMember) || errors.Is(err, errOtherReceiver)
}
