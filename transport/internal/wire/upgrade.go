package wire

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/internal/protofield"
)

// The header fields of an upgrade to frames, in canonical form.
const (
	UpgradeName   = "gocache"
	HeaderFrames  = "Gocache-Frames"  // the client's versions, or the one that the server chose
	HeaderSession = "Gocache-Session" // the server names a new session, the client joins it
	HeaderNonce   = "Gocache-Nonce"   // a word that this side has never used before
	HeaderHost    = "Gocache-Host"    // repeats Host, which proofs cover and proxies often replace
	HeaderProof   = "Gocache-Proof"   // the server's proof, or a reply's signature
	HeaderWire    = "Gocache-Wire"    // the server's wire version; absent if that is 1
)

// FramesVersion is the only version of frames so far. Within a version, unknown kinds and fields
// are skipped.
const FramesVersion = "1"

// LifelineAccepted is all that a server sends on a lifeline after the handshake.
const LifelineAccepted = "\n"

// proofMAC is the field of the message Proof.
const proofMAC = 1<<3 | protofield.Delimited

// VersionOf returns the wire version in the header of a reply that upgrades a connection.
func VersionOf(h http.Header) uint32 {
	version, _ := strconv.ParseUint(h.Get(HeaderWire), 10, 32) // 0 if the field is absent
	return max(uint32(version), 1)
}

// WantsUpgrade reports whether a client asks this server to upgrade the connection to frames. It
// ignores an Upgrade field from an HTTP/1.0 client, and one that Connection does not name, because
// a proxy may have forwarded it (RFC 9110, section 7.8).
func WantsUpgrade(r *http.Request) bool {
	return r.Method == http.MethodGet && r.ProtoAtLeast(1, 1) && strings.EqualFold(r.Header.Get("Upgrade"), UpgradeName) &&
		listsToken(r.Header["Connection"], "Upgrade")
}

// listsToken reports whether one of a field's lines lists word.
func listsToken(lines []string, word string) bool {
	for _, line := range lines {
		for part := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(part), word) {
				return true
			}
		}
	}
	return false
}

// AppendProof appends a frame with the client's proof.
func AppendProof(b, proof []byte) []byte {
	start := len(b)
	return endFrame(protofield.AppendBytes(beginFrame(b, KindProof), proofMAC, proof), start, 0)
}

// ParseProof parses a message Proof.
func ParseProof(b []byte) (proof []byte, err error) {
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return nil, protofield.ErrMalformed
		}
		if f.Tag == proofMAC {
			proof = f.Bytes
		}
		b = rest
	}
	return proof, nil
}

// Speaks reports whether a comma-separated list of versions contains FramesVersion.
func Speaks(versions string) bool {
	for v := range strings.SplitSeq(versions, ",") {
		if strings.TrimSpace(v) == FramesVersion {
			return true
		}
	}
	return false
}
