package wire

import (
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// MaxLife limits Request.Life and Response.Life, in bytes. A longer one is not passed on.
const MaxLife = 64

// A Set with Stale has no usable TTL, so it has a form of its own: another operation in frames, and
// a TTL that is no number in plain HTTP.
const (
	opSetStale = 8
	staleTTL   = "stale"
)

// These are directives of Cache-Control, which is signed: see partDirective.
const (
	lifeDirective    = "gocache-life="
	staleDirective   = "gocache-stale"
	expiresDirective = "gocache-expires="
)

// frameOp returns the number of a request's operation in a frame.
func frameOp(r *Request) uint64 {
	if r.Stale && r.Op == Set {
		return opSetStale
	}
	return uint64(r.Op)
}

// validLife returns life, or nothing if it is too long.
func validLife[T string | []byte](life T) T {
	if len(life) > MaxLife {
		return life[:0]
	}
	return life
}

// decodeLife returns the Life in a header field, or nothing if that is invalid.
func decodeLife(text string) string {
	life, err := hex.DecodeString(text)
	if err != nil {
		return ""
	}
	return string(validLife(life))
}

// SetLife sets the header fields for the Life, Stale and Change of a member's Set.
func SetLife(h http.Header, r *Request) {
	if validLife(r.Life) != "" {
		h.Add("Cache-Control", lifeDirective+hex.EncodeToString([]byte(r.Life)))
	}
	if expires := expiresOfSet(r); expires != 0 {
		h.Add("Cache-Control", expiresDirective+strconv.FormatUint(expires, 10))
	}
	if r.Stale {
		h.Set(HeaderTTL, staleTTL)
	}
}

// ParseSet parses the header fields for the TTL, Life, Stale, Change and CachedOnly of a Set. r
// must have its Peer.
func ParseSet(h http.Header, r *Request) (err error) {
	if r.Peer {
		r.CachedOnly, r.Stale = HasDirective(h, "only-if-cached"), FirstValue(h, HeaderTTL) == staleTTL
		for directive := range directives(h) {
			if text, found := strings.CutPrefix(directive, lifeDirective); found {
				r.Life = decodeLife(text)
			}
		}
		expires, err := parseNumber(h, expiresDirective)
		if err != nil {
			return err
		}
		r.Change = changeOfSet(expires)
	}
	if !r.Stale {
		r.TTL, err = ParseTTL(h)
	}
	return err
}

// parseNumber returns the number in the directive that begins with prefix, or 0 if there is none.
func parseNumber(h http.Header, prefix string) (uint64, error) {
	for directive := range directives(h) {
		text, found := strings.CutPrefix(directive, prefix)
		if !found {
			continue
		}
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s must be an unsigned integer, got %q", strings.TrimSuffix(prefix, "="), text)
		}
		return n, nil
	}
	return 0, nil
}
