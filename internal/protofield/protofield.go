// Package protofield parses and appends single protobuf fields without allocating.
//
// The messages of each Get, write and revocation use it instead of generated code, which allocates
// and copies keys and values. BenchmarkReplies in transport/internal/wire compares the two. Fuzz
// tests beside each message check that both accept and produce the same bytes.
package protofield

import (
	"encoding/binary"
	"errors"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// ErrMalformed is for callers whose [Field.Cut] has failed.
var ErrMalformed = errors.New("malformed protobuf")

// Tag is a field's number and wire type, as they are encoded before its value: 3<<3 | Varint is
// field 3. A known number with another wire type is an unknown field, and must be skipped.
type Tag uint64

// The wire types that the messages use.
const (
	Varint    = Tag(protowire.VarintType)
	Fixed64   = Tag(protowire.Fixed64Type)
	Delimited = Tag(protowire.BytesType)

	wireTypeMask Tag = 7
)

// Field is one field of a message. Its wire type decides whether Number or Bytes is set.
type Field struct {
	Tag    Tag
	Number uint64
	Bytes  []byte // part of the message, clipped so that append does not overwrite what follows
}

// Cut splits the first field off b, and puts it into f, which must be zero. It returns false if b
// is malformed. Returning the field would be slower, because it is too large for registers.
func (f *Field) Cut(b []byte) (rest []byte, ok bool) {
	if len(b) < 2 || b[0] < 1<<3 || b[0] >= 0x80 {
		return f.cutSlow(b)
	}
	// Most tags, lengths and numbers take a single byte.
	f.Tag = Tag(b[0])
	switch wireType := f.Tag & wireTypeMask; {
	case wireType == Fixed64 && len(b) >= 9:
		f.Number = binary.LittleEndian.Uint64(b[1:])
		return b[9:], true
	case wireType == Varint && b[1] < 0x80:
		f.Number = uint64(b[1])
		return b[2:], true
	case wireType == Varint:
		number, n := binary.Uvarint(b[1:])
		f.Number = number
		return b[1+max(n, 0):], n > 0
	case wireType == Delimited && b[1] < 0x80 && len(b)-2 >= int(b[1]):
		end := 2 + int(b[1])
		f.Bytes = b[2:end:end]
		return b[end:], true
	}
	return f.cutSlow(b)
}

// cutSlow is Cut for fields of any size and type.
func (f *Field) cutSlow(b []byte) (rest []byte, ok bool) {
	number, wireType, n := protowire.ConsumeTag(b)
	if n < 0 || number > protowire.MaxValidNumber {
		return nil, false
	}
	f.Tag = Tag(protowire.EncodeTag(number, wireType))
	b = b[n:]
	switch wireType {
	case protowire.VarintType:
		f.Number, n = protowire.ConsumeVarint(b)
	case protowire.Fixed64Type:
		f.Number, n = protowire.ConsumeFixed64(b)
	case protowire.BytesType:
		f.Bytes, n = protowire.ConsumeBytes(b)
		f.Bytes = slices.Clip(f.Bytes)
	default:
		n = protowire.ConsumeFieldValue(number, wireType, b)
	}
	if n < 0 {
		return nil, false
	}
	return b[n:], true
}

// The functions below write a tag of one byte, so the field's number must be below 16. Those with
// Wide in their names take any tag.

// AppendNumber appends a varint field. Zero is omitted, as readers assume it for a missing field.
func AppendNumber(b []byte, t Tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return AppendVarint(b, t, n)
}

// AppendVarint appends a varint field, even if it is zero.
func AppendVarint(b []byte, t Tag, n uint64) []byte {
	return binary.AppendUvarint(append(b, byte(t)), n) // unlike protowire's, it is inlined
}

// AppendWideVarint is AppendVarint for any tag.
func AppendWideVarint(b []byte, t Tag, n uint64) []byte {
	return protowire.AppendVarint(protowire.AppendVarint(b, uint64(t)), n)
}

// AppendFixed appends a fixed64 field, unless it is zero.
func AppendFixed(b []byte, t Tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(append(b, byte(t)), n)
}

// AppendWideFixed is AppendFixed for any tag.
func AppendWideFixed(b []byte, t Tag, n uint64) []byte {
	if n == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, uint64(t)), n)
}

// AppendBool appends a bool field, unless it is false.
func AppendBool(b []byte, t Tag, set bool) []byte {
	if !set {
		return b
	}
	return append(b, byte(t), 1)
}

// AppendBytes appends a delimited field, unless it is empty.
func AppendBytes[T ~string | ~[]byte](b []byte, t Tag, text T) []byte {
	return append(AppendBytesHead(b, t, len(text)), text...)
}

// AppendBytesHead appends the tag and length of a delimited field of n bytes, unless n is 0.
func AppendBytesHead(b []byte, t Tag, n int) []byte {
	if n == 0 {
		return b
	}
	return AppendVarint(b, t, uint64(n))
}
