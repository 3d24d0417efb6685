package wire

import (
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"iter"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// The protocol's own header fields, in canonical form.
const (
	HeaderPeer    = "Gocache-Hop"     // "1": the sender is a member
	HeaderTimeout = "Gocache-Timeout" // the time left until the deadline, in ms
	HeaderTTL     = "Gocache-Ttl"     // the time until the value expires, in ms; absent: never
	HeaderVersion = "Gocache-Version" // orders the writes of a key
	HeaderSent    = "Gocache-Sent"    // when a request was sent, as a version
	HeaderView    = "Gocache-View"    // Request.View; absent: 0
	HeaderFlags   = "Gocache-Flags"   // the flags of a value; absent: 0
	HeaderTouched = "Gocache-Touched" // how far the version is above the CAS number; absent: 0
	HeaderError   = "Gocache-Error"   // the name of a Code
	HeaderAuth    = "Gocache-Auth"    // the signature: see package auth

	HeaderMember   = "Gocache-Member"   // the member that the request is for, escaped as in a path
	HeaderProcess  = "Gocache-Process"  // the run of that member, as a number
	HeaderReceiver = "Gocache-Receiver" // the verifier that a write is signed for

	// These are for a member's reads. They are absent if they are 0.
	HeaderSender = "Gocache-Sender" // Request.Sender
	HeaderWants  = "Gocache-Wants"  // Request.Wants
	HeaderNested = "Gocache-Nested" // Request.Nested, as "1"
	HeaderCauses = "Gocache-Causes" // Response.Causes
	HeaderLoan   = "Gocache-Loan"   // Response.Loan
	HeaderWaited = "Gocache-Waited" // Request.Waited or Response.Waited, in microseconds
	HeaderWhole  = "Gocache-Whole"  // Whole.Bytes
	HeaderDigest = "Gocache-Digest" // Whole.Digest
	HeaderLife   = "Gocache-Life"   // Response.Life, in hex

	HeaderLoadAge = "Gocache-Load-Age" // Response.LoadAge, in microseconds; absent if it is 0
)

// The content types of a value, and of messages.
const (
	TypeRaw      = "application/octet-stream"
	TypeProtobuf = "application/x-protobuf"

	// TypeOrder is that of an Order and of its reply.
	TypeOrder = "application/x-gocache-order"
)

// FirstValue returns the first line of a field. name must be in canonical form. Header.Get would
// convert it on every call.
func FirstValue(h http.Header, name string) string {
	if lines := h[name]; len(lines) > 0 {
		return lines[0]
	}
	return ""
}

// CeilMillis returns d in milliseconds. It rounds up: a short rest of a life must not become 0,
// which means no expiry, and the receiver's deadline must not pass before the sender's.
func CeilMillis(d time.Duration) int64 {
	ms := d / time.Millisecond
	if d%time.Millisecond > 0 {
		ms++
	}
	return int64(ms)
}

// ParseMillis parses a header field with a positive number of milliseconds. It returns 0 if there
// is no such field.
func ParseMillis(h http.Header, field string) (time.Duration, error) {
	text := FirstValue(h, field)
	if text == "" {
		return 0, nil
	}
	d, ok := parsePositive(text, time.Millisecond)
	if !ok {
		return 0, fmt.Errorf("header %s must be a positive number of milliseconds, got %q", field, text)
	}
	return d, nil
}

// parsePositive parses a positive number of units. A number that is too large becomes the longest
// Duration (RFC 9111, section 1.2.2).
func parsePositive(text string, unit time.Duration) (time.Duration, bool) {
	// n is 0 if text is not a number, and the maximum if it is too large.
	n, _ := strconv.ParseUint(text, 10, 63)
	return time.Duration(min(int64(n), math.MaxInt64/int64(unit))) * unit, n > 0
}

// ParseTTL returns how long a PUT's value may live. Gocache-Ttl has priority over the max-age of
// Cache-Control. It returns 0 if there is neither.
func ParseTTL(h http.Header) (time.Duration, error) {
	if ttl, err := ParseMillis(h, HeaderTTL); ttl != 0 || err != nil {
		return ttl, err
	}
	for directive := range directives(h) {
		seconds, found := strings.CutPrefix(directive, "max-age=")
		if !found {
			continue
		}
		d, ok := parsePositive(strings.Trim(seconds, `"`), time.Second)
		if !ok {
			return 0, fmt.Errorf("max-age must be a positive number of seconds, got %q", seconds)
		}
		return d, nil
	}
	return 0, nil
}

// directives yields the directives of Cache-Control in lower case.
func directives(h http.Header) iter.Seq[string] {
	return func(yield func(string) bool) {
		for part := range strings.SplitSeq(CacheControl(h), ",") {
			if !yield(strings.ToLower(strings.TrimSpace(part))) {
				return
			}
		}
	}
}

// CacheControl returns the lines of Cache-Control as one.
func CacheControl(h http.Header) string { return strings.Join(h["Cache-Control"], ",") }

// ParseVersion parses a header field with a version. It returns 0 if there is no such field.
func ParseVersion(h http.Header, field string) (uint64, error) {
	text := FirstValue(h, field)
	if text == "" {
		return 0, nil
	}
	v, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("header %s must be an unsigned integer, got %q", field, text)
	}
	return v, nil
}

// ParseMarks parses the flags of a value, and how far it was touched. What is missing is 0.
func ParseMarks(h http.Header) (flags, touched uint32, err error) {
	if flags, err = parseUint32(h, HeaderFlags); err != nil {
		return 0, 0, err
	}
	touched, err = parseUint32(h, HeaderTouched)
	return flags, touched, err
}

func parseUint32(h http.Header, field string) (uint32, error) {
	text := FirstValue(h, field)
	if text == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("header %s must be an unsigned 32-bit integer, got %q", field, text)
	}
	return uint32(n), nil
}

// SetVersion sets a header field to a version, unless it is 0.
func SetVersion(h http.Header, field string, v uint64) {
	if v > 0 {
		h.Set(field, strconv.FormatUint(v, 10))
	}
}

// hintDirective begins the directive of Cache-Control with a Hint: see partDirective.
const hintDirective = "gocache-hint="

// parseHint returns the Hint of a request, or 0 if that is missing or invalid.
func parseHint(h http.Header) uint8 {
	for directive := range directives(h) {
		if text, found := strings.CutPrefix(directive, hintDirective); found {
			if hint, err := strconv.ParseUint(text, 10, 8); err == nil {
				return uint8(hint)
			}
		}
	}
	return 0
}

// SetRead sets the header fields for the Sender, Wants, Nested, Hint, Waited, Stale and Part of a
// member's read. An Order may have the first two.
func SetRead(h http.Header, r *Request) {
	SetVersion(h, HeaderSender, r.Sender)
	SetVersion(h, HeaderWants, r.Wants)
	SetVersion(h, HeaderWaited, floorMicros(r.Waited))
	if r.Nested {
		h.Set(HeaderNested, "1")
	}
	if r.Hint != 0 {
		h.Add("Cache-Control", hintDirective+strconv.Itoa(int(r.Hint)))
	}
	if r.Stale && r.Op == Get {
		h.Add("Cache-Control", staleDirective)
	}
	if r.Part != nil {
		setPart(h, r.Part)
	}
}

// ParseRead parses what SetRead sets. What is missing is zero.
func ParseRead(h http.Header, r *Request) (err error) {
	if r.Sender, err = ParseVersion(h, HeaderSender); err != nil {
		return err
	}
	micros, err := ParseVersion(h, HeaderWaited)
	if err != nil {
		return err
	}
	r.Nested, r.Hint, r.Waited = FirstValue(h, HeaderNested) == "1", parseHint(h), microsDuration(micros)
	if r.Op == Get {
		r.Part, r.Stale = parsePart(h), HasDirective(h, staleDirective) && HasDirective(h, "only-if-cached")
	}
	r.Wants, err = ParseVersion(h, HeaderWants)
	return err
}

// SetReadReply sets the header fields for the Loan, Waited, LoadAge, Causes, Whole, Life, NoStore
// and Private of the reply to a member's Get.
func SetReadReply(h http.Header, resp *Response) {
	SetVersion(h, HeaderLoan, resp.Loan)
	SetVersion(h, HeaderWaited, floorMicros(resp.Waited))
	SetVersion(h, HeaderLoadAge, ceilMicros(resp.LoadAge))
	if resp.Causes != "" {
		h.Set(HeaderCauses, cutCauses(resp.Causes))
	}
	if resp.Whole != nil {
		SetVersion(h, HeaderWhole, uint64(resp.Whole.Bytes))
		SetVersion(h, HeaderDigest, resp.Whole.Digest)
	}
	if validLife(resp.Life) != "" {
		h.Set(HeaderLife, hex.EncodeToString([]byte(resp.Life)))
	}
	if resp.NoStore {
		h.Set("Cache-Control", "no-store")
	}
	if resp.Private {
		h.Add("Cache-Control", "private")
	}
}

// ParseReadReply parses what SetReadReply sets. What is missing is zero.
func ParseReadReply(h http.Header, resp *Response) (err error) {
	if resp.Loan, err = ParseVersion(h, HeaderLoan); err != nil {
		return err
	}
	if resp.Whole, err = parseWhole(h); err != nil {
		return err
	}
	resp.NoStore = resp.Code == OK && HasDirective(h, "no-store") // each error has that directive
	resp.Private = resp.Code == OK && HasDirective(h, "private")
	resp.Life = decodeLife(FirstValue(h, HeaderLife))
	age, err := ParseVersion(h, HeaderLoadAge)
	if err != nil {
		return err
	}
	resp.LoadAge = microsDuration(age)
	micros, err := ParseVersion(h, HeaderWaited)
	resp.Waited, resp.Causes = microsDuration(micros), cutCauses(FirstValue(h, HeaderCauses))
	return err
}

// HasDirective reports whether Cache-Control has a directive.
func HasDirective(h http.Header, want string) bool {
	for d := range directives(h) {
		if d == want {
			return true
		}
	}
	return false
}

// HeaderTrace identifies the trace that a request is part of, as in W3C Trace Context.
const HeaderTrace = "Traceparent"

// maxTrace is the longest trace that is sent, in bytes. The first version of Trace Context needs
// 55.
const maxTrace = 128

// ValidTrace returns trace if a header field can hold it, and otherwise an empty string. An invalid
// trace must not make a request fail.
func ValidTrace(trace string) string {
	if len(trace) > maxTrace || strings.ContainsFunc(trace, func(c rune) bool { return c < ' ' || c > '~' }) {
		return ""
	}
	return trace
}

// HTTP1 allows HTTP/1.1 only. HTTP/2 has no Upgrade, and small replies would wait behind large ones
// on its single connection.
func HTTP1() *http.Protocols {
	p := &http.Protocols{}
	p.SetHTTP1(true)
	return p
}

// HTTP1TLS returns a copy of cfg that offers HTTP/1.1 only.
func HTTP1TLS(cfg *tls.Config) *tls.Config {
	cfg = cfg.Clone()
	cfg.NextProtos = []string{"http/1.1"}
	return cfg
}
