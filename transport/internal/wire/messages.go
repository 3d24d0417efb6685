package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// The fields of the message Request.
const (
	requestID         = 1<<3 | varint
	requestOp         = 2<<3 | varint
	requestGroup      = 3<<3 | delimited
	requestKey        = 4<<3 | delimited
	requestTimeout    = 5<<3 | varint
	requestTTL        = 6<<3 | varint
	requestPeer       = 7<<3 | varint
	requestCachedOnly = 8<<3 | varint
	requestVersion    = 9<<3 | fixed64
	requestValue      = 10<<3 | delimited
	requestTrace      = 11<<3 | delimited
	requestSent       = 12<<3 | fixed64
	requestFlags      = 13<<3 | varint
	requestTouched    = 14<<3 | varint
	requestSender     = 15<<3 | fixed64
	requestWants      = 16<<3 | fixed64
	requestNested     = 17<<3 | varint
	requestPartFrom   = 18<<3 | varint
	requestPartBytes  = 19<<3 | varint
	requestLife       = 20<<3 | delimited
	requestStale      = 21<<3 | varint
	requestWaited     = 22<<3 | varint
	requestHint       = 23<<3 | varint
)

var errLateValue = errors.New("the value of a frame is not its last field, or starts too far into it")

// MaxErrorText limits the text of an error, in bytes.
const MaxErrorText = 4 << 10

// MaxCauses limits Response.Causes, in bytes.
const MaxCauses = 64

func cutCauses[T string | []byte](causes T) T { return causes[:min(len(causes), MaxCauses)] }

// AppendRequest appends the frame of a request without its value. The caller appends the value,
// which has the given length. timeout is the time left until the deadline, or 0 if there is none.
func AppendRequest(b []byte, id uint64, r *Request, timeout time.Duration, value int) []byte {
	start := len(b)
	b = beginFrame(b, KindRequest)
	b = appendNumber(b, requestID, id)
	b = appendNumber(b, requestOp, frameOp(r))
	b = appendBytes(b, requestGroup, r.Group)
	b = appendBytes(b, requestKey, r.Key)
	b = appendNumber(b, requestTimeout, uint64(CeilMillis(timeout)))
	b = appendNumber(b, requestTTL, uint64(max(0, CeilMillis(r.TTL))))
	b = appendBool(b, requestPeer, r.Peer)
	b = appendBool(b, requestCachedOnly, r.CachedOnly)
	if r.Peer {
		b = appendFixed(b, requestVersion, r.Version)
		b = appendFixed(b, requestSent, r.Sent)
		b = appendNumber(b, requestFlags, uint64(r.Flags))
		b = appendNumber(b, requestTouched, uint64(r.Touched))
		b = appendFixed(b, requestSender, r.Sender)
		b = appendWideFixed(b, requestWants, r.Wants)
		if r.Nested {
			b = append(protowire.AppendVarint(b, uint64(requestNested)), 1)
		}
		if r.Waited >= time.Microsecond {
			b = appendWideVarint(b, requestWaited, floorMicros(r.Waited))
		}
		if r.Hint != 0 {
			b = appendWideVarint(b, requestHint, uint64(r.Hint))
		}
		if r.Stale && r.Op == Get {
			b = appendWideVarint(b, requestStale, 1)
		}
		if r.Life != "" {
			b = appendLife(b, requestLife, r.Life)
		}
		if r.Part != nil {
			b = appendWideVarint(b, requestPartFrom, protowire.EncodeZigZag(r.Part.From))
			b = appendWideVarint(b, requestPartBytes, uint64(r.Part.Bytes))
		}
	}
	if r.Trace != "" {
		b = appendBytes(b, requestTrace, ValidTrace(r.Trace))
	}
	return endFrame(appendBytesHead(b, requestValue, value), start, value)
}

// appendWideVarint appends a field whose tag takes two bytes, even if its value is 0.
func appendWideVarint(b []byte, t tag, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendVarint(b, uint64(t)), v)
}

// appendLife appends a field with a Life, whose tag takes two bytes.
func appendLife(b []byte, t tag, life string) []byte {
	return protowire.AppendString(protowire.AppendVarint(b, uint64(t)), validLife(life))
}

// RequestFrame is a parsed message Request. Its bytes are parts of the frame.
type RequestFrame struct {
	ID         uint64
	Op         Op
	Group, Key []byte
	Timeout    time.Duration // if 0, none
	ttl        time.Duration
	Peer       bool
	cachedOnly bool
	version    uint64
	Sent       uint64
	flags      uint32
	touched    uint32
	Sender     uint64
	Wants      uint64
	waited     time.Duration
	nested     bool
	hint       uint8
	stale      bool
	hasPart    bool
	part       Part
	Value      []byte
	trace      []byte
	life       []byte
}

// Parse parses a message Request.
func (in *RequestFrame) Parse(b []byte) error {
	*in = RequestFrame{}
	for len(b) > 0 {
		var f field
		rest, ok := f.cut(b)
		if !ok {
			return errMalformed
		}
		in.set(&f)
		b = rest
	}
	if in.Op == opSetStale && in.Peer {
		in.Op, in.stale = Set, true
	}
	return nil
}

func (in *RequestFrame) set(f *field) {
	switch f.tag {
	case requestID:
		in.ID = f.number
	case requestOp:
		in.Op = Op(min(f.number, 255))
	case requestGroup:
		in.Group = f.bytes
	case requestKey:
		in.Key = f.bytes
	case requestTimeout:
		in.Timeout = millisDuration(f.number)
	case requestTTL:
		in.ttl = millisDuration(f.number)
	case requestPeer:
		in.Peer = f.number != 0
	case requestCachedOnly:
		in.cachedOnly = f.number != 0
	case requestVersion:
		in.version = f.number
	case requestSent:
		in.Sent = f.number
	case requestFlags:
		in.flags = uint32(f.number)
	case requestTouched:
		in.touched = uint32(f.number)
	case requestSender:
		in.Sender = f.number
	case requestWants:
		in.Wants = f.number
	case requestNested:
		in.nested = f.number != 0
	case requestWaited:
		in.waited = microsDuration(f.number)
	case requestHint:
		if f.number <= math.MaxUint8 {
			in.hint = uint8(f.number)
		}
	case requestPartFrom:
		in.part.From = protowire.DecodeZigZag(f.number)
	case requestPartBytes:
		in.hasPart, in.part.Bytes = true, int64(min(f.number, math.MaxInt64))
	case requestLife:
		in.life = f.bytes
	case requestStale:
		in.stale = f.number != 0
	case requestValue:
		in.Value = f.bytes
	case requestTrace:
		in.trace = f.bytes
	}
}

// IsPlainPeerGet reports whether in is a member's Get that tells a Handler only group, key, Sender,
// Wants and Sent.
func (in *RequestFrame) IsPlainPeerGet() bool {
	return in.Op == Get && in.Peer && !in.cachedOnly && !in.hasPart && in.version == 0 && in.flags == 0 && len(in.trace) == 0
}

// ToRequest returns in as a Request without its value. The caller passes group and key, because it
// knows whether they must be copied.
func (in *RequestFrame) ToRequest(at time.Time, group, key string) Request {
	r := Request{Op: in.Op, Group: group, Key: key, Peer: in.Peer, At: at}
	switch in.Op {
	case Get, GetMany:
		r.CachedOnly = in.cachedOnly
		if in.Peer {
			r.Sender, r.Wants, r.Nested, r.Stale = in.Sender, in.Wants, in.nested, in.stale && in.cachedOnly && in.Op == Get
			r.Waited, r.Hint = in.waited, in.hint
		}
		if in.hasPart && in.Peer && in.Op == Get {
			r.Part = new(in.part)
		}
	case Set:
		r.TTL, r.CachedOnly = in.ttl, in.cachedOnly && in.Peer
		if in.Peer {
			r.Life, r.Stale = string(validLife(in.life)), in.stale
		}
	case Order:
		if in.Peer {
			r.Sender, r.Wants = in.Sender, in.Wants
		}
	}
	if in.Peer {
		r.Version, r.Sent, r.Flags, r.Touched = in.version, in.Sent, in.flags, in.touched
	}
	if len(in.trace) > 0 {
		r.Trace = ValidTrace(string(in.trace))
	}
	return r
}

// SplitRequest is splitValue for a message Request.
func SplitRequest(b []byte, rest int) (head, begun []byte, length int, err error) {
	return splitValue(b, rest, requestValue)
}

// SplitReply is splitValue for a message Reply.
func SplitReply(b []byte, rest int) (head, begun []byte, length int, err error) {
	return splitValue(b, rest, replyValue)
}

// splitValue splits a message before its value, which must be the last field. rest bytes of the
// message have not been read yet. It returns the fields before the value, the part of the value
// that has been read, and the value's full length.
func splitValue(b []byte, rest int, t tag) (head, begun []byte, length int, err error) {
	for at := 0; at < len(b); {
		num, wire, n := protowire.ConsumeTag(b[at:])
		if n < 0 {
			break
		}
		if tag(num)<<3|tag(wire) == t {
			size, m := protowire.ConsumeVarint(b[at+n:])
			if begun = b[at+n+max(m, 0):]; m < 0 || size != uint64(len(begun)+rest) {
				break
			}
			return b[:at], begun, int(size), nil
		}
		skipped := protowire.ConsumeFieldValue(num, wire, b[at+n:])
		if skipped < 0 {
			break
		}
		at += n + skipped
	}
	return nil, nil, 0, errLateValue
}

// The fields of the message Reply.
const (
	replyCode    = 1<<3 | varint
	replyText    = 2<<3 | delimited
	replyTTL     = 3<<3 | varint
	replyVersion = 4<<3 | fixed64
	replyQPS     = 5<<3 | fixed64
	replyHit     = 6<<3 | varint
	replySource  = 7<<3 | delimited
	replyValue   = 8<<3 | delimited
	replyID      = 9<<3 | varint // in frames only
	replyFlags   = 10<<3 | varint
	replyTouched = 11<<3 | varint
	replyClock   = 12<<3 | fixed64
	replyLoan    = 13<<3 | varint
	replyWaited  = 14<<3 | varint
	replyCauses  = 15<<3 | delimited
	replyWhole   = 16<<3 | varint
	replyDigest  = 17<<3 | fixed64
	replyNoStore = 18<<3 | varint
	replyLife    = 19<<3 | delimited
	replyPrivate = 20<<3 | varint
)

// AppendReplyTo appends the frame of a reply without its value. The caller appends the value, which
// has the given length.
func AppendReplyTo(b []byte, id uint64, resp *Response, peer bool, value int) []byte {
	start := len(b)
	b = appendNumber(beginFrame(b, KindReply), replyID, id)
	b = appendReplyHead(b, resp, peer)
	return endFrame(appendBytesHead(b, replyValue, value), start, value)
}

// MaxReplyHead is the most that a message Reply takes besides its value, in bytes.
const MaxReplyHead = itemBytes

// AppendReply appends a message Reply for a member.
func AppendReply(b []byte, resp *Response) []byte {
	return append(appendBytesHead(appendReplyHead(b, resp, true), replyValue, len(resp.Value)), resp.Value...)
}

// appendReplyHead appends the fields of a message Reply except the value, which comes last. Clients
// and members get different fields.
func appendReplyHead(b []byte, resp *Response, peer bool) []byte {
	b = appendNumber(b, replyCode, uint64(resp.Code))
	if resp.Text != "" {
		b = appendBytes(b, replyText, resp.Text[:min(len(resp.Text), MaxErrorText)])
	}
	if resp.TTL > 0 {
		b = appendVarint(b, replyTTL, uint64(CeilMillis(resp.TTL)))
	}
	b = appendFixed(b, replyQPS, math.Float64bits(resp.MinuteQPS))
	b = appendNumber(b, replyFlags, uint64(resp.Flags))
	if peer {
		b = appendFixed(b, replyVersion, resp.Version)
		b = appendNumber(b, replyTouched, uint64(resp.Touched))
		b = appendFixed(b, replyClock, resp.Clock)
		b = appendNumber(b, replyLoan, resp.Loan)
		b = appendNumber(b, replyWaited, floorMicros(resp.Waited))
		if resp.Whole != nil {
			b = appendWideFixed(appendWideVarint(b, replyWhole, uint64(resp.Whole.Bytes)), replyDigest, resp.Whole.Digest)
		}
		if resp.Life != "" {
			b = appendLife(b, replyLife, resp.Life)
		}
		if resp.Hit {
			return b
		}
		if resp.NoStore {
			b = appendWideVarint(b, replyNoStore, 1)
		}
		if resp.Private {
			b = appendWideVarint(b, replyPrivate, 1)
		}
		return appendBytes(appendBytes(b, replySource, resp.Source), replyCauses, cutCauses(resp.Causes))
	}
	b = appendBool(b, replyHit, resp.Hit)
	return appendBytes(b, replySource, resp.Source)
}

// parse parses a message Reply. The Response's value is part of b.
func (r *Response) parse(b []byte) error {
	*r = Response{}
	for len(b) > 0 {
		// Most items of a GetMany have only these fields.
		if len(b) >= 9 {
			switch tag(b[0]) {
			case replyQPS:
				r.MinuteQPS = Plausible(math.Float64frombits(binary.LittleEndian.Uint64(b[1:])))
				b = b[9:]
				continue
			case replyVersion:
				r.Version = binary.LittleEndian.Uint64(b[1:])
				b = b[9:]
				continue
			case replyLoan:
				if loan, n := binary.Uvarint(b[1:]); n > 0 {
					r.Loan, b = loan, b[1+n:]
					continue
				}
			case replyValue:
				if length, n := binary.Uvarint(b[1:]); n > 0 && length == uint64(len(b)-1-n) {
					r.Value = slices.Clip(b[1+n:])
					return nil
				}
			}
		}
		var f field
		rest, ok := f.cut(b)
		if !ok {
			return errMalformed
		}
		r.set(&f)
		b = rest
	}
	return nil
}

// ParseReplyTo parses a message Reply from a frame, and returns the id of its request as well. The
// Response's value is part of b.
func ParseReplyTo(b []byte) (resp Response, id uint64, err error) {
	for len(b) > 0 {
		var f field
		rest, ok := f.cut(b)
		if !ok {
			return Response{}, 0, errMalformed
		}
		if f.tag == replyID {
			id = f.number
		}
		resp.set(&f)
		b = rest
	}
	return resp, id, nil
}

// set sets what one field of a message Reply says.
func (r *Response) set(f *field) {
	switch f.tag {
	case replyCode:
		r.Code = codeNumber(f.number)
	case replyText:
		r.Text = string(f.bytes[:min(len(f.bytes), MaxErrorText)])
	case replyTTL:
		r.TTL = millisDuration(f.number)
	case replyVersion:
		r.Version = f.number
	case replyQPS:
		r.MinuteQPS = Plausible(math.Float64frombits(f.number))
	case replyHit:
		r.Hit = f.number != 0
	case replySource:
		r.Source = string(f.bytes)
	case replyFlags:
		r.Flags = uint32(f.number)
	case replyTouched:
		r.Touched = uint32(f.number)
	case replyClock:
		r.Clock = f.number
	case replyLoan:
		r.Loan = f.number
	case replyWaited:
		r.Waited = microsDuration(f.number)
	case replyCauses:
		r.Causes = string(cutCauses(f.bytes))
	case replyWhole:
		r.whole().Bytes = int64(f.number)
	case replyDigest:
		r.whole().Digest = f.number
	case replyNoStore:
		r.NoStore = f.number != 0
	case replyPrivate:
		r.Private = f.number != 0
	case replyLife:
		r.Life = string(validLife(f.bytes))
	case replyValue:
		r.Value = f.bytes
	}
}

// codeNumber returns the code with a number. An unknown one may come from a later release, and
// becomes Internal.
func codeNumber(n uint64) Code {
	if n >= uint64(numCodes) {
		return Internal
	}
	return Code(n)
}

// Plausible returns qps, or 0 if it is not a positive number.
func Plausible(qps float64) float64 {
	if !(qps > 0) || math.IsInf(qps, 0) {
		return 0
	}
	return qps
}
