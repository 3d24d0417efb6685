package auth

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Encryption says when one side encrypts its connections with the key. A connection is encrypted if
// both sides have Auto, or if either has Required.
type Encryption uint8

// The settings of Encryption.
const (
	Auto Encryption = iota
	Required
	Off
)

var encryptionNames = []string{Auto: "auto", Required: "required", Off: "off"}

// String returns "auto", "required" or "off".
func (e Encryption) String() string {
	if e > Off {
		return fmt.Sprintf("Encryption(%d)", uint8(e))
	}
	return encryptionNames[e]
}

// MarshalText implements encoding.TextMarshaler.
func (e Encryption) MarshalText() ([]byte, error) { return []byte(e.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It ignores case.
func (e *Encryption) UnmarshalText(text []byte) error {
	i := slices.Index(encryptionNames, strings.ToLower(string(text)))
	if i < 0 {
		return fmt.Errorf(`encryption must be "auto", "required" or "off", got %q`, text)
	}
	*e = Encryption(i)
	return nil
}

// The offer and its answer are parameters of the nonces, because the proofs cover those. So whoever
// removes an offer invalidates the server's proof, even that of a server that does not know offers.
const (
	paramTLS      = "tls="
	paramTunnel   = "http"
	paramLifeline = "lifeline"
	paramProcess  = "process="

	answerOn  = "on"
	answerOff = "off"
)

// param returns the rest of the nonce's parameter that begins with name.
func param(nonce, name string) (string, bool) {
	for _, p := range strings.Split(nonce, ";")[1:] {
		if value, ok := strings.CutPrefix(p, name); ok {
			return value, true
		}
	}
	return "", false
}

// Offer sets a new client nonce that offers encryption. tunnel asks for HTTP inside the encrypted
// connection, instead of frames.
func (h *Handshake) Offer(setting Encryption, tunnel bool) {
	h.ClientNonce = rand.Text() + ";" + paramTLS + setting.String()
	if tunnel {
		h.ClientNonce += ";" + paramTunnel
	}
}

// offered returns the client's setting, and whether it can encrypt at all. An unknown setting
// counts as Auto.
func (h *Handshake) offered() (Encryption, bool) {
	name, ok := param(h.ClientNonce, paramTLS)
	return Encryption(max(0, slices.Index(encryptionNames, name))), ok
}

// WantsTunnel reports whether the client asks for HTTP instead of frames.
func (h *Handshake) WantsTunnel() bool {
	value, ok := param(h.ClientNonce, paramTunnel)
	return ok && value == ""
}

// AskForLifeline adds to the client's nonce that it wants a lifeline instead of frames. The
// handshake then names no member, so that whichever process has the address answers.
func (h *Handshake) AskForLifeline() {
	h.ClientNonce += ";" + paramLifeline
	h.Member, h.Process = "", 0
}

// WantsLifeline reports whether the client asks for a lifeline.
func (h *Handshake) WantsLifeline() bool {
	value, ok := param(h.ClientNonce, paramLifeline)
	return ok && value == ""
}

// TellProcess adds the ID of the server's process to its nonce, after Answer.
func (h *Handshake) TellProcess(id uint64) {
	h.ServerNonce += ";" + paramProcess + strconv.FormatUint(id, 10)
}

// ToldProcess returns the ID from TellProcess, or 0 if there is none.
func (h *Handshake) ToldProcess() uint64 {
	text, _ := param(h.ServerNonce, paramProcess)
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0
	}
	return id
}

// Answer sets a new server nonce, which answers the client's offer if there is one. setting is the
// result of Verifier.EncryptionFor.
func (h *Handshake) Answer(setting Encryption, k *Keys) {
	h.ServerNonce = rand.Text()
	client, ok := h.offered()
	if !ok || !k.Required() {
		return
	}
	eitherRequires := client == Required || setting == Required
	bothPrefer := client == Auto && setting == Auto
	answer := answerOff
	if eitherRequires || bothPrefer {
		answer = answerOn
	}
	h.ServerNonce += ";" + paramTLS + answer
}

// Encrypts reports whether a TLS handshake follows the server's reply.
func (h *Handshake) Encrypts() bool {
	answer, _ := param(h.ServerNonce, paramTLS)
	return answer == answerOn
}

// IsAnswered reports whether the server has understood the offer.
func (h *Handshake) IsAnswered() bool {
	_, ok := param(h.ServerNonce, paramTLS)
	return ok
}

// errMustEncrypt is why a server with Required refuses a request.
var errMustEncrypt = errors.New("this member requires encryption, but the request was not encrypted; " +
	"upgrade the sender, and allow HTTP upgrades in any proxy or middleware")

// errNoOffer has no advice, because the sender may lack either. It falls back to plain HTTP, where
// the cause is clear.
var errNoOffer = errors.New("cannot upgrade the connection: the request has no valid client token and does not offer encryption")

// EncryptionFor returns the server's setting for the connection of r. If that connection is
// encrypted already, Required is met.
func (v *Verifier) EncryptionFor(r *http.Request) Encryption {
	if v.Encryption == Required && (r.TLS != nil || TunnelKey(r) != nil) {
		return Auto
	}
	return v.Encryption
}

// CheckEncrypted refuses a request in plain HTTP that should have been encrypted. That applies to
// members and to holders of the key. Clients with a token cannot encrypt.
func (v *Verifier) CheckEncrypted(r *http.Request) error {
	if v.EncryptionFor(r) != Required {
		return nil
	}
	if wire.FirstValue(r.Header, wire.HeaderAuth) != "" || wire.FirstValue(r.Header, wire.HeaderPeer) != "" || access.IsSigned(r) {
		return errMustEncrypt
	}
	return nil
}

// CheckOffer returns an error if an upgrade must be refused because it offers no encryption.
// Otherwise keyless reports that the server must neither send nor accept a proof: the client is
// served as one without the key. If it does have the key, it then gives up before it has sent a
// request, which it would send along with its proof.
func (v *Verifier) CheckOffer(r *http.Request, h *Handshake, sender Caller) (keyless bool, err error) {
	if _, ok := h.offered(); ok || v.EncryptionFor(r) != Required {
		return false, nil
	}
	switch {
	case h.Member != "":
		return false, errMustEncrypt
	case !v.Admits(sender):
		return false, errNoOffer
	}
	return true, nil
}

// tunnelKey is the key of a context value, which is a func() []byte.
type tunnelKey struct{}

// WithTunnel returns the context for the requests in a tunnel. key returns the key that its client
// has proved to know, which happens before the first request.
func WithTunnel(ctx context.Context, key func() []byte) context.Context {
	return context.WithValue(ctx, tunnelKey{}, key)
}

// TunnelKey returns the key with which the tunnel of r was opened, or nil if r came through none.
func TunnelKey(r *http.Request) []byte {
	if key, ok := r.Context().Value(tunnelKey{}).(func() []byte); ok {
		return key()
	}
	return nil
}
