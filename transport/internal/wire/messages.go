package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/internal/protofield"
)

// The fields of the message Request.
const (
	requestID         = 1<<3 | protofield.Varint
	requestOp         = 2<<3 | protofield.Varint
	requestGroup      = 3<<3 | protofield.Delimited
	requestKey        = 4<<3 | protofield.Delimited
	requestTimeout    = 5<<3 | protofield.Varint
	requestTTL        = 6<<3 | protofield.Varint
	requestPeer       = 7<<3 | protofield.Varint
	requestCachedOnly = 8<<3 | protofield.Varint
	requestVersion    = 9<<3 | protofield.Fixed64
	requestValue      = 10<<3 | protofield.Delimited
	requestTrace      = 11<<3 | protofield.Delimited
	requestSent       = 12<<3 | protofield.Fixed64
	requestFlags      = 13<<3 | protofield.Varint
	requestTouched    = 14<<3 | protofield.Varint
	requestSender     = 15<<3 | protofield.Fixed64
	requestWants      = 16<<3 | protofield.Fixed64
	requestNested     = 17<<3 | protofield.Varint
	requestPartFrom   = 18<<3 | protofield.Varint
	requestPartBytes  = 19<<3 | protofield.Varint
	requestLife       = 20<<3 | protofield.Delimited
	requestStale      = 21<<3 | protofield.Varint
	requestWaited     = 22<<3 | protofield.Varint
	requestHint       = 23<<3 | protofield.Varint
	requestExpires    = 24<<3 | protofield.Fixed64
	requestView       = 26<<3 | protofield.Fixed64
)

var errLateValue = errors.New("malformed binary protocol message: the payload is not the last field, or the fields before it are too long")

// MaxErrorText limits the text of an error, in bytes.
const MaxErrorText = 4 << 10

// MaxCauses limits Response.Causes, in bytes.
const MaxCauses = 640

// maxFailure limits the text and the causes of an error together.
const maxFailure = MaxErrorText + 64

func cutCauses[T string | []byte](causes T) T { return causes[:min(len(causes), MaxCauses)] }

// AppendRequest appends the frame of a request without its value. The caller appends the value,
// which has the given length. timeout is the time left until the deadline, or 0 if there is none.
func AppendRequest(b []byte, id uint64, r *Request, timeout time.Duration, value int) []byte {
	start := len(b)
	b = beginFrame(b, KindRequest)
	b = protofield.AppendNumber(b, requestID, id)
	b = protofield.AppendNumber(b, requestOp, frameOp(r))
	b = protofield.AppendBytes(b, requestGroup, r.Group)
	b = protofield.AppendBytes(b, requestKey, r.Key)
	b = protofield.AppendNumber(b, requestTimeout, uint64(CeilMillis(timeout)))
	b = protofield.AppendNumber(b, requestTTL, uint64(max(0, CeilMillis(r.TTL))))
	b = protofield.AppendBool(b, requestPeer, r.Peer)
	b = protofield.AppendBool(b, requestCachedOnly, r.CachedOnly)
	if r.Peer {
		b = protofield.AppendFixed(b, requestVersion, r.Version)
		b = protofield.AppendFixed(b, requestSent, r.Sent)
		b = protofield.AppendNumber(b, requestFlags, uint64(r.Flags))
		b = protofield.AppendNumber(b, requestTouched, uint64(r.Touched))
		b = protofield.AppendFixed(b, requestSender, r.Sender)
		b = protofield.AppendWideFixed(b, requestWants, r.Wants)
		b = protofield.AppendWideFixed(b, requestView, r.View)
		if r.Nested {
			b = append(protowire.AppendVarint(b, uint64(requestNested)), 1)
		}
		if r.Waited >= time.Microsecond {
			b = protofield.AppendWideVarint(b, requestWaited, floorMicros(r.Waited))
		}
		if r.Hint != 0 {
			b = protofield.AppendWideVarint(b, requestHint, uint64(r.Hint))
		}
		if r.Stale && r.Op == Get {
			b = protofield.AppendWideVarint(b, requestStale, 1)
		}
		if r.Life != "" {
			b = appendLife(b, requestLife, r.Life)
		}
		b = protofield.AppendWideFixed(b, requestExpires, expiresOfSet(r))
		if r.Part != nil {
			b = protofield.AppendWideVarint(b, requestPartFrom, protowire.EncodeZigZag(r.Part.From))
			b = protofield.AppendWideVarint(b, requestPartBytes, uint64(r.Part.Bytes))
		}
	}
	if r.Trace != "" {
		b = protofield.AppendBytes(b, requestTrace, ValidTrace(r.Trace))
	}
	return endFrame(protofield.AppendBytesHead(b, requestValue, value), start, value)
}

// appendLife appends a field with a Life, whose tag takes two bytes.
func appendLife(b []byte, t protofield.Tag, life string) []byte {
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
	View       uint64
	expires    uint64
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
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return protofield.ErrMalformed
		}
		in.set(&f)
		b = rest
	}
	if in.Op == opSetStale && in.Peer {
		in.Op, in.stale = Set, true
	}
	return nil
}

func (in *RequestFrame) set(f *protofield.Field) {
	switch f.Tag {
	case requestID:
		in.ID = f.Number
	case requestOp:
		in.Op = Op(min(f.Number, 255))
	case requestGroup:
		in.Group = f.Bytes
	case requestKey:
		in.Key = f.Bytes
	case requestTimeout:
		in.Timeout = millisDuration(f.Number)
	case requestTTL:
		in.ttl = millisDuration(f.Number)
	case requestPeer:
		in.Peer = f.Number != 0
	case requestCachedOnly:
		in.cachedOnly = f.Number != 0
	case requestVersion:
		in.version = f.Number
	case requestSent:
		in.Sent = f.Number
	case requestFlags:
		in.flags = uint32(f.Number)
	case requestTouched:
		in.touched = uint32(f.Number)
	case requestSender:
		in.Sender = f.Number
	case requestWants:
		in.Wants = f.Number
	case requestView:
		in.View = f.Number
	case requestExpires:
		in.expires = f.Number
	case requestNested:
		in.nested = f.Number != 0
	case requestWaited:
		in.waited = microsDuration(f.Number)
	case requestHint:
		if f.Number <= math.MaxUint8 {
			in.hint = uint8(f.Number)
		}
	case requestPartFrom:
		in.part.From = protowire.DecodeZigZag(f.Number)
	case requestPartBytes:
		in.hasPart, in.part.Bytes = true, int64(min(f.Number, math.MaxInt64))
	case requestLife:
		in.life = f.Bytes
	case requestStale:
		in.stale = f.Number != 0
	case requestValue:
		in.Value = f.Bytes
	case requestTrace:
		in.trace = f.Bytes
	}
}

// IsPlainPeerGet reports whether in is a member's Get that tells a Handler only group, key, Sender,
// Wants, Sent and View.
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
			r.Change = changeOfSet(in.expires)
		}
	case Order:
		if in.Peer {
			r.Sender, r.Wants = in.Sender, in.Wants
		}
	}
	if in.Peer {
		r.Version, r.Sent, r.Flags, r.Touched = in.version, in.Sent, in.flags, in.touched
		r.View = in.View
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
func splitValue(b []byte, rest int, t protofield.Tag) (head, begun []byte, length int, err error) {
	for at := 0; at < len(b); {
		num, wire, n := protowire.ConsumeTag(b[at:])
		if n < 0 {
			break
		}
		if protofield.Tag(protowire.EncodeTag(num, wire)) == t {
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
	replyCode    = 1<<3 | protofield.Varint
	replyText    = 2<<3 | protofield.Delimited
	replyTTL     = 3<<3 | protofield.Varint
	replyVersion = 4<<3 | protofield.Fixed64
	replyHit     = 6<<3 | protofield.Varint
	replySource  = 7<<3 | protofield.Delimited
	replyValue   = 8<<3 | protofield.Delimited
	replyID      = 9<<3 | protofield.Varint // in frames only
	replyFlags   = 10<<3 | protofield.Varint
	replyTouched = 11<<3 | protofield.Varint
	replyClock   = 12<<3 | protofield.Fixed64
	replyLoan    = 13<<3 | protofield.Varint
	replyWaited  = 14<<3 | protofield.Varint
	replyCauses  = 15<<3 | protofield.Delimited
	replyWhole   = 16<<3 | protofield.Varint
	replyDigest  = 17<<3 | protofield.Fixed64
	replyNoStore = 18<<3 | protofield.Varint
	replyLife    = 19<<3 | protofield.Delimited
	replyPrivate = 20<<3 | protofield.Varint
	replyLoadAge = 21<<3 | protofield.Varint
)

// AppendReplyTo appends the frame of a reply without its value. The caller appends the value, which
// has the given length.
func AppendReplyTo(b []byte, id uint64, resp *Response, peer bool, value int) []byte {
	start := len(b)
	b = protofield.AppendNumber(beginFrame(b, KindReply), replyID, id)
	b = appendReplyHead(b, resp, peer)
	return endFrame(protofield.AppendBytesHead(b, replyValue, value), start, value)
}

// MaxReplyHead is the most that a message Reply takes besides its value, in bytes.
const MaxReplyHead = itemBytes

// AppendReply appends a message Reply for a member.
func AppendReply(b []byte, resp *Response) []byte {
	return append(protofield.AppendBytesHead(appendReplyHead(b, resp, true), replyValue, len(resp.Value)), resp.Value...)
}

// appendReplyHead appends the fields of a message Reply except the value, which comes last. Clients
// and members get different fields.
func appendReplyHead(b []byte, resp *Response, peer bool) []byte {
	b = protofield.AppendNumber(b, replyCode, uint64(resp.Code))
	if resp.Text != "" {
		room := min(MaxErrorText, maxFailure-len(cutCauses(resp.Causes)))
		b = protofield.AppendBytes(b, replyText, clip.Text(resp.Text, room))
	}
	if resp.TTL > 0 {
		b = protofield.AppendVarint(b, replyTTL, uint64(CeilMillis(resp.TTL)))
	}
	b = protofield.AppendNumber(b, replyFlags, uint64(resp.Flags))
	if peer {
		b = protofield.AppendFixed(b, replyVersion, resp.Version)
		b = protofield.AppendNumber(b, replyTouched, uint64(resp.Touched))
		b = protofield.AppendFixed(b, replyClock, resp.Clock)
		b = protofield.AppendNumber(b, replyLoan, resp.Loan)
		b = protofield.AppendNumber(b, replyWaited, floorMicros(resp.Waited))
		if resp.Whole != nil {
			b = protofield.AppendWideFixed(protofield.AppendWideVarint(b, replyWhole, uint64(resp.Whole.Bytes)), replyDigest, resp.Whole.Digest)
		}
		if resp.Life != "" {
			b = appendLife(b, replyLife, resp.Life)
		}
		if resp.Hit {
			return b
		}
		if resp.NoStore {
			b = protofield.AppendWideVarint(b, replyNoStore, 1)
		}
		if resp.Private {
			b = protofield.AppendWideVarint(b, replyPrivate, 1)
		}
		if resp.LoadAge > 0 {
			b = protofield.AppendWideVarint(b, replyLoadAge, ceilMicros(resp.LoadAge))
		}
		return protofield.AppendBytes(protofield.AppendBytes(b, replySource, resp.Source), replyCauses, cutCauses(resp.Causes))
	}
	b = protofield.AppendBool(b, replyHit, resp.Hit)
	return protofield.AppendBytes(b, replySource, resp.Source)
}

// parse parses a message Reply. The Response's value is part of b.
func (r *Response) parse(b []byte) error {
	*r = Response{}
	for len(b) > 0 {
		// Most items of a GetMany have only these fields.
		if len(b) >= 9 {
			switch protofield.Tag(b[0]) {
			case replyVersion:
				r.Version = binary.LittleEndian.Uint64(b[1:])
				b = b[9:]
				continue
			case replyTTL:
				if millis, n := binary.Uvarint(b[1:]); n > 0 {
					r.TTL, b = millisDuration(millis), b[1+n:]
					continue
				}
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
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return protofield.ErrMalformed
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
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return Response{}, 0, protofield.ErrMalformed
		}
		if f.Tag == replyID {
			id = f.Number
		}
		resp.set(&f)
		b = rest
	}
	return resp, id, nil
}

// set sets what one field of a message Reply says.
func (r *Response) set(f *protofield.Field) {
	switch f.Tag {
	case replyCode:
		r.Code = codeNumber(f.Number)
	case replyText:
		r.Text = string(f.Bytes[:min(len(f.Bytes), MaxErrorText)])
	case replyTTL:
		r.TTL = millisDuration(f.Number)
	case replyVersion:
		r.Version = f.Number
	case replyHit:
		r.Hit = f.Number != 0
	case replySource:
		r.Source = string(f.Bytes)
	case replyFlags:
		r.Flags = uint32(f.Number)
	case replyTouched:
		r.Touched = uint32(f.Number)
	case replyClock:
		r.Clock = f.Number
	case replyLoan:
		r.Loan = f.Number
	case replyWaited:
		r.Waited = microsDuration(f.Number)
	case replyCauses:
		r.Causes = string(cutCauses(f.Bytes))
	case replyWhole:
		r.whole().Bytes = int64(f.Number)
	case replyDigest:
		r.whole().Digest = f.Number
	case replyNoStore:
		r.NoStore = f.Number != 0
	case replyPrivate:
		r.Private = f.Number != 0
	case replyLoadAge:
		r.LoadAge = microsDuration(f.Number)
	case replyLife:
		r.Life = string(validLife(f.Bytes))
	case replyValue:
		r.Value = f.Bytes
	}
}

// codeNumber returns the code with a number. An unknown one becomes Internal.
func codeNumber(n uint64) Code {
	if n >= uint64(numCodes) {
		return Internal
	}
	return Code(n)
}
