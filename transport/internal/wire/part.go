package wire

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// Part selects some bytes of a value.
type Part struct {
	// From is the offset of the first byte. If negative, it counts from the value's end.
	From int64

	// Bytes is the length at most. It is 0 to learn only what Whole says.
	Bytes int64
}

// In returns where the part begins and ends in a value of a length.
func (p Part) In(length int64) (from, to int64) {
	if from = min(p.From, length); from < 0 {
		from = max(0, length+from)
	}
	return from, from + min(max(0, p.Bytes), length-from)
}

// Whole describes the value of which a Response has only a Part.
type Whole struct {
	Bytes  int64  // its length
	Digest uint64 // its XXH64, of which the ETag is made
}

// Lacks reports whether the reply has a part of a value, and that is not what p selects. p is nil
// if the whole value was asked for.
func (r *Response) Lacks(p *Part) bool {
	if r.Whole == nil {
		return false
	}
	if p == nil || r.Whole.Bytes <= 0 {
		return true
	}
	from, to := p.In(r.Whole.Bytes)
	return int64(len(r.Value)) != to-from
}

// whole returns r.Whole, which it adds if there is none.
func (r *Response) whole() *Whole {
	if r.Whole == nil {
		r.Whole = &Whole{}
	}
	return r.Whole
}

// partDirective begins the directive of Cache-Control with a Part. Unlike a new header field, it is
// signed.
const partDirective = "gocache-part="

// setPart adds a Part to the header of a request.
func setPart(h http.Header, p *Part) {
	h.Add("Cache-Control", fmt.Sprintf("%s%d:%d", partDirective, p.From, p.Bytes))
}

// parsePart parses what setPart sets. It returns nil if that is missing or invalid, because the
// whole value is always a right answer.
func parsePart(h http.Header) *Part {
	for directive := range directives(h) {
		if text, found := strings.CutPrefix(directive, partDirective); found {
			first, second, _ := strings.Cut(text, ":")
			from, badFrom := strconv.ParseInt(first, 10, 64)
			bytes, badBytes := strconv.ParseUint(second, 10, 63)
			if badFrom == nil && badBytes == nil {
				return &Part{From: from, Bytes: int64(bytes)}
			}
		}
	}
	return nil
}

// parseWhole parses the header fields for the Whole of a reply. It returns nil if there are none.
func parseWhole(h http.Header) (*Whole, error) {
	bytes, err := ParseVersion(h, HeaderWhole)
	if bytes == 0 || err != nil {
		return nil, err
	}
	digest, err := ParseVersion(h, HeaderDigest)
	return &Whole{Bytes: int64(bytes), Digest: digest}, err
}
