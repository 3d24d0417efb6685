package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

var errMalformed = errors.New("malformed protobuf")

// tag is a field's number and wire type, as they are encoded before its value. A known number with
// another wire type is an unknown field, and skipped.
type tag uint64

// The wire types that the messages use.
const (
	varint    tag = tag(protowire.VarintType)
	fixed64   tag = tag(protowire.Fixed64Type)
	delimited tag = tag(protowire.BytesType)

	wireType tag = 7 // the bits of a tag that hold the wire type
)

// field is one field of a protobuf message. Its wire type decides whether number or bytes is set.
type field struct {
	tag    tag
	number uint64
	bytes  []byte // part of the message, clipped so that append does not overwrite what follows
}

// cut splits the first field off b, and puts it into f, which must be zero. It returns false if b
// is malformed. To return the field is slower, because it is too large to stay in registers.
func (f *field) cut(b []byte) (rest []byte, ok bool) {
	if len(b) < 2 || b[0] < 1<<3 || b[0] >= 0x80 {
		return f.cutSlow(b)
	}
	// All tags of our messages but one are a single byte, and so are most lengths and numbers.
	switch f.tag = tag(b[0]); {
	case f.tag&wireType == fixed64 && len(b) >= 9:
		f.number = binary.LittleEndian.Uint64(b[1:])
		return b[9:], true
	case f.tag&wireType == varint && b[1] < 0x80:
		f.number = uint64(b[1])
		return b[2:], true
	case f.tag&wireType == varint:
		number, n := binary.Uvarint(b[1:])
		f.number = number
		return b[1+max(n, 0):], n > 0
	case f.tag&wireType == delimited && b[1] < 0x80 && len(b)-2 >= int(b[1]):
		end := 2 + int(b[1])
		f.bytes = b[2:end:end]
		return b[end:], true
	}
	return f.cutSlow(b)
}

// cutSlow is cut for fields of any size and type.
func (f *field) cutSlow(b []byte) (rest []byte, ok bool) {
	id, wire, n := protowire.ConsumeTag(b)
	if n < 0 {
		return nil, false
	}
	f.tag, b = tag(id)<<3|tag(wire), b[n:]
	switch wire {
	case protowire.VarintType:
		f.number, n = protowire.ConsumeVarint(b)
	case protowire.Fixed64Type:
		f.number, n = protowire.ConsumeFixed64(b)
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(b)
		f.bytes = slices.Clip(f.bytes)
	default:
		n = protowire.ConsumeFieldValue(id, wire, b)
	}
	if n < 0 {
		return nil, false
	}
	return b[n:], true
}

// appendNumber appends a number. Zero is left out, as readers assume it for a missing field.
func appendNumber(b []byte, t tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return appendVarint(b, t, n)
}

func appendVarint(b []byte, t tag, n uint64) []byte {
	return binary.AppendUvarint(append(b, byte(t)), n) // unlike protowire's, it is inlined
}

// appendFixed appends a number in eight bytes, unless it is zero.
func appendFixed(b []byte, t tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(append(b, byte(t)), n)
}

// appendWideFixed is appendFixed for a field number above 15, whose tag takes more than a byte.
// The other functions here write only one.
func appendWideFixed(b []byte, t tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, uint64(t)), n)
}

func appendBool(b []byte, t tag, set bool) []byte {
	if !set {
		return b
	}
	return append(b, byte(t), 1)
}

// appendBytes appends a field of bytes, unless it is empty.
func appendBytes[T ~string | ~[]byte](b []byte, t tag, text T) []byte {
	return append(appendBytesHead(b, t, len(text)), text...)
}

// appendBytesHead appends the tag and length of a field of n bytes, unless n is 0.
func appendBytesHead(b []byte, t tag, n int) []byte {
	if n == 0 {
		return b
	}
	return appendVarint(b, t, uint64(n))
}

// millisDuration converts milliseconds to a Duration, and caps them at the longest one.
func millisDuration(ms uint64) time.Duration {
	return time.Duration(min(ms, math.MaxInt64/uint64(time.Millisecond))) * time.Millisecond
}

// microsDuration converts microseconds to a Duration, and caps them at the longest one.
func microsDuration(us uint64) time.Duration {
	return time.Duration(min(us, math.MaxInt64/uint64(time.Microsecond))) * time.Microsecond
}

// floorMicros returns d in microseconds, or 0 if it is negative. It rounds down: an answer must not
// seem to have been current for longer than it was.
func floorMicros(d time.Duration) uint64 { return uint64(max(0, d.Microseconds())) }
