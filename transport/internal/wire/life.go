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

// Members without Life ignore a Life, and would serve a stale value as fresh. So a Set with Stale
// has a form that they refuse: another operation in frames, and a TTL that is no number in plain
// HTTP.
const (
	opSetStale = 8
	staleTTL   = "stale"
)

// These are directives of Cache-Control, which all releases sign: see partDirective.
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
	if expires := expiryOfSet(r); expires != 0 {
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
			if text, found := strings.CutPrefix(directive, expiresDirective); found {
				expires, err := strconv.ParseUint(text, 10, 64)
				if err != nil {
					return fmt.Errorf("gocache-expires must be an unsigned integer, got %q", text)
				}
				r.Change = changeOfSet(expires)
			}
		}
	}
	if !r.Stale {
		r.TTL, err = ParseTTL(h)
	}
	return err
}
