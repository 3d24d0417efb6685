package auth

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
)

// headerDigest declares the digest of the body.
const headerDigest = "Content-Digest"

// ErrDigest means that the body is not the one that its sender signed.
var ErrDigest = errors.New("the Content-Digest header is missing, or does not match the request body")

// Digest is the SHA-256 of a body.
type Digest = [sha256.Size]byte

const digestStart, digestEnd = "sha-256=:", ":"

func formatDigest(sum Digest) string {
	return digestStart + base64.StdEncoding.EncodeToString(sum[:]) + digestEnd
}

// ContentDigest returns the SHA-256 that the header declares for the body. It returns false if
// there is none that it understands.
func ContentDigest(h http.Header) (sum Digest, ok bool) {
	for _, line := range h[headerDigest] {
		for part := range strings.SplitSeq(line, ",") {
			part = strings.TrimSpace(part)
			text := strings.TrimSuffix(strings.TrimPrefix(part, digestStart), digestEnd)
			b, err := base64.StdEncoding.DecodeString(text)
			if err != nil || len(b) != len(sum) {
				continue
			}
			// The decoder ignores line breaks, so only the exact spelling counts.
			if sum = Digest(b); formatDigest(sum) == part {
				return sum, true
			}
		}
	}
	return Digest{}, false
}
