package nearcache

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file encodes and parses the Message of lend.proto. Most writes of a popular key send one, so
// it builds no generated message, and allocates nothing. Tests compare it with the generated code.

var errMalformed = errors.New("malformed message")

// kind is the Kind of lend.proto.
type kind int32

const (
	kindRevoke kind = 1 + iota
	kindRenew
	kindReturn
)

// tag is the number and the wire type of a field. All tags of lend.proto take one byte.
type tag uint64

const (
	varint    = tag(protowire.VarintType)
	fixed64   = tag(protowire.Fixed64Type)
	delimited = tag(protowire.BytesType)

	tagFrom       = 1<<3 | fixed64
	tagKind       = 2<<3 | varint
	tagGeneration = 3<<3 | varint
	tagRevoked    = 4<<3 | delimited
	tagLast       = 5<<3 | varint
	tagRenewed    = 6<<3 | varint
	tagHits       = 7<<3 | delimited

	tagGroup = 1<<3 | fixed64
	tagName  = 2<<3 | delimited
	tagAll   = 3<<3 | varint
)

// message is the Message of lend.proto.
type message struct {
	from             ID
	kind             kind
	generation, last uint64
	renewed          bool
	revoked, hits    keys
}

func (m *message) appendTo(b []byte) []byte {
	b = appendNumber(b, tagFrom, uint64(m.from))
	b = appendNumber(b, tagKind, uint64(m.kind))
	b = append(appendNumber(b, tagGeneration, m.generation), m.revoked.fields...)
	b = appendNumber(b, tagLast, m.last)
	return append(appendNumber(b, tagRenewed, protowire.EncodeBool(m.renewed)), m.hits.fields...)
}

// parse returns a message whose keys are parts of b.
func parse(b []byte) (message, error) {
	m := message{revoked: keys{fields: b}, hits: keys{fields: b}}
	for len(b) > 0 {
		f, rest, ok := cutField(b)
		switch b = rest; f.tag {
		case tagFrom:
			m.from = ID(f.number)
		case tagKind:
			m.kind = kind(f.number)
		case tagGeneration:
			m.generation = f.number
		case tagLast:
			m.last = f.number
		case tagRenewed:
			m.renewed = f.number != 0
		case tagRevoked:
			m.revoked.count++
			_, ok = parseKey(f.bytes)
		case tagHits:
			m.hits.count++
			_, ok = parseKey(f.bytes)
		}
		if !ok {
			return message{}, errMalformed
		}
	}
	return m, nil
}

// groupKey is the Key of lend.proto.
type groupKey struct {
	group uint64
	name  []byte
	all   bool
}

func parseKey(b []byte) (k groupKey, ok bool) {
	for ok = true; ok && len(b) > 0; {
		var f field
		switch f, b, ok = cutField(b); f.tag {
		case tagGroup:
			k.group = f.number
		case tagName:
			k.name = f.bytes
		case tagAll:
			k.all = f.number != 0
		}
	}
	return k, ok
}

// keys is a repeated field of a message. It stays encoded.
type keys struct {
	fields []byte // after parse, those of the whole message
	count  int
}

// keyBytes is what a key counts for besides its encoding. It limits the number of short keys.
const keyBytes = 80

// size is what the keys count for in a bound.
func (ks *keys) size() int { return len(ks.fields) + ks.count*keyBytes }

// add appends a key of a group, or all of its keys.
func (ks *keys) add(t tag, group uint64, name string, all bool) {
	var before, after [2 * 10]byte
	head, tail := appendNumber(before[:0], tagGroup, group), appendNumber(after[:0], tagAll, protowire.EncodeBool(all))
	head = appendNumber(head, tagName, uint64(len(name)))
	b := protowire.AppendVarint(append(ks.fields, byte(t)), uint64(len(head)+len(name)+len(tail)))
	ks.fields = append(append(append(b, head...), name...), tail...)
	ks.count++
}

// keepLast removes the oldest keys that add has appended, until at most count are left.
func (ks *keys) keepLast(count uint64) {
	rest := ks.fields
	for ; uint64(ks.count) > count; ks.count-- {
		_, rest, _ = cutField(rest)
	}
	ks.fields = append(ks.fields[:0], rest...)
}

// each calls do with the keys that have a tag, in their order.
func (ks *keys) each(t tag, do func(groupKey)) {
	for rest := ks.fields; len(rest) > 0; {
		var f field
		if f, rest, _ = cutField(rest); f.tag == t {
			k, _ := parseKey(f.bytes) // parse has checked it
			do(k)
		}
	}
}

// field is a field of a protobuf message. Its wire type says whether number or bytes is set.
type field struct {
	tag    tag
	number uint64
	bytes  []byte
}

// cutField splits the first field off b. If that is malformed, all results are zero.
func cutField(b []byte) (f field, rest []byte, ok bool) {
	number, wireType, n := protowire.ConsumeTag(b)
	if n < 0 || number > protowire.MaxValidNumber {
		return field{}, nil, false
	}
	switch f.tag, b = tag(protowire.EncodeTag(number, wireType)), b[n:]; wireType {
	case protowire.VarintType:
		f.number, n = protowire.ConsumeVarint(b)
	case protowire.Fixed64Type:
		f.number, n = protowire.ConsumeFixed64(b)
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(b)
	default:
		n = protowire.ConsumeFieldValue(number, wireType, b)
	}
	if n < 0 {
		return field{}, nil, false
	}
	return f, b[n:], true
}

// appendNumber appends a number, or the length of a delimited field. It leaves out 0.
func appendNumber(b []byte, t tag, n uint64) []byte {
	switch {
	case n == 0:
		return b
	case t&7 == fixed64:
		return protowire.AppendFixed64(append(b, byte(t)), n)
	}
	return protowire.AppendVarint(append(b, byte(t)), n)
}
