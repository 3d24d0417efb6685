package auth

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// ProofTimeout is how long a server waits for a client's proof.
const ProofTimeout = 5 * time.Second

// MaxNonce is the longest nonce that a client may send, in bytes.
const MaxNonce = 128

// The two sides of a handshake, as their proofs name them.
const (
	SideServer = "server"
	SideClient = "client"
)

// Handshake is what client and server have told each other when a connection is upgraded. Their
// proofs cover all of it. Each side adds its own nonce, so a proof is good for one connection only.
type Handshake struct {
	Host string // the client's name for the server
	// Member is the one that the client expects, as in Gocache-Member. It is empty if the client
	// knows only an address.
	Member                   string
	Session                  string
	ClientNonce, ServerNonce string

	// Process is the run of the member; 0: any. No proof covers it.
	Process uint64

	// WireVersion is the server's. No proof covers it.
	WireVersion uint32
}

// HandshakeOf returns the client's part of a handshake, from its request for an upgrade.
func HandshakeOf(r *http.Request) *Handshake {
	process, _ := wire.ParseVersion(r.Header, wire.HeaderProcess) // IsForMember refuses an invalid one
	return &Handshake{
		Host: cmp.Or(r.Header.Get(wire.HeaderHost), r.Host), Member: r.Header.Get(wire.HeaderMember),
		Session: r.Header.Get(wire.HeaderSession), ClientNonce: r.Header.Get(wire.HeaderNonce), Process: process,
	}
}

// Proof returns the proof that a side knows the key.
func (h *Handshake) Proof(key []byte, side string) []byte {
	mac := hmac.New(sha256.New, key)
	h.writeTranscript(mac, side)
	return mac.Sum(nil)
}

// writeTranscript writes what a proof covers. Each part ends with a line feed, which no part can
// contain.
func (h *Handshake) writeTranscript(w io.Writer, side string) {
	for _, part := range []string{"gocache frames", wire.FramesVersion, side, h.Host, h.Session, h.ClientNonce, h.ServerNonce} {
		io.WriteString(w, part+"\n")
	}
	if h.Member != "" {
		io.WriteString(w, memberLine(h.Member))
	}
}

// Proven returns the key that proof was made with, or nil if it is none of keys.
func (h *Handshake) Proven(keys [][]byte, side string, proof []byte) []byte {
	for _, key := range keys {
		if hmac.Equal(proof, h.Proof(key, side)) {
			return key
		}
	}
	return nil
}

// ProvenHex is proven for a proof in hex, as header fields have it.
func (h *Handshake) ProvenHex(keys [][]byte, side, field string) []byte {
	proof, err := hex.DecodeString(field)
	if err != nil {
		return nil
	}
	return h.Proven(keys, side, proof)
}

// Request returns the HTTP request for an upgrade to a member that is served under path. token is
// that of an outside client, or empty.
func (h *Handshake) Request(path, token string) string {
	lines := []string{
		"GET " + path + " HTTP/1.1", "Host: " + h.Host, "Connection: Upgrade", "Upgrade: " + wire.UpgradeName,
		wire.HeaderFrames + ": " + wire.FramesVersion, wire.HeaderNonce + ": " + h.ClientNonce,
	}
	if _, ok := h.offered(); ok {
		lines = append(lines, wire.HeaderHost+": "+h.Host)
	}
	if h.Member != "" {
		lines = append(lines, wire.HeaderMember+": "+h.Member)
	}
	if h.Process != 0 {
		lines = append(lines, wire.HeaderProcess+": "+strconv.FormatUint(h.Process, 10))
	}
	if h.Session != "" {
		lines = append(lines, wire.HeaderSession+": "+h.Session)
	}
	if token != "" {
		lines = append(lines, HeaderToken+": "+Bearer+token)
	}
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

// Reply returns the HTTP reply that upgrades a connection. If k has keys, the reply has the
// server's proof.
func (h *Handshake) Reply(k *Keys) []byte {
	lines := []string{
		"HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: " + wire.UpgradeName,
		wire.HeaderFrames + ": " + wire.FramesVersion, wire.HeaderSession + ": " + h.Session, wire.HeaderNonce + ": " + h.ServerNonce,
	}
	if h.WireVersion > 1 {
		lines = append(lines, wire.HeaderWire+": "+strconv.FormatUint(uint64(h.WireVersion), 10))
	}
	if k.Required() {
		lines = append(lines, wire.HeaderProof+": "+hex.EncodeToString(h.Proof(k.Use, SideServer)))
	}
	return []byte(strings.Join(lines, "\r\n") + "\r\n\r\n")
}
