package nearcache

import (
	"github.com/p2pcache/p2pcache/internal/protofield"
)

// This file encodes and parses the Message of lend.proto. Most writes of a popular key send one, so
// it builds no generated message, and allocates nothing. Tests compare it with the generated code.

// kind is the Kind of lend.proto.
type kind int32

const (
	kindRevoke kind = 1 + iota
	kindRenew
	kindReturn
)

// The fields of Message and of Key.
const (
	tagFrom       = 1<<3 | protofield.Fixed64
	tagKind       = 2<<3 | protofield.Varint
	tagGeneration = 3<<3 | protofield.Varint
	tagRevoked    = 4<<3 | protofield.Delimited
	tagLast       = 5<<3 | protofield.Varint
	tagRenewed    = 6<<3 | protofield.Varint
	tagHits       = 7<<3 | protofield.Delimited

	tagGroup       = 1<<3 | protofield.Fixed64
	tagName        = 2<<3 | protofield.Delimited
	tagAll         = 3<<3 | protofield.Varint
	tagNextVersion = 4<<3 | protofield.Fixed64
	tagNextValue   = 5<<3 | protofield.Delimited
)

// payload is the Message of lend.proto.
type payload struct {
	from             ID
	kind             kind
	generation, last uint64
	renewed          bool
	revoked, hits    keys
}

func (m *payload) appendTo(b []byte) []byte {
	b = protofield.AppendFixed(b, tagFrom, uint64(m.from))
	b = protofield.AppendNumber(b, tagKind, uint64(m.kind))
	b = protofield.AppendNumber(b, tagGeneration, m.generation)
	b = append(b, m.revoked.fields...)
	b = protofield.AppendNumber(b, tagLast, m.last)
	b = protofield.AppendBool(b, tagRenewed, m.renewed)
	return append(b, m.hits.fields...)
}

// parse decodes a payload. The keys in the result alias b.
func parse(b []byte) (payload, error) {
	m := payload{revoked: keys{fields: b}, hits: keys{fields: b}}
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok || !m.set(&f) {
			return payload{}, protofield.ErrMalformed
		}
		b = rest
	}
	return m, nil
}

// set stores a field, and reports whether it is well-formed.
func (m *payload) set(f *protofield.Field) (ok bool) {
	ok = true
	switch f.Tag {
	case tagFrom:
		m.from = ID(f.Number)
	case tagKind:
		m.kind = kind(f.Number)
	case tagGeneration:
		m.generation = f.Number
	case tagLast:
		m.last = f.Number
	case tagRenewed:
		m.renewed = f.Number != 0
	case tagRevoked:
		m.revoked.count++
		_, ok = parseKey(f.Bytes)
	case tagHits:
		m.hits.count++
		_, ok = parseKey(f.Bytes)
	}
	return ok
}

// groupKey is the Key of lend.proto.
type groupKey struct {
	group uint64
	name  []byte
	all   bool
	next  replacement
}

// replacement is the value that a revocation offers in place of a copy, or else zero.
type replacement struct {
	version uint64
	value   []byte
}

func parseKey(b []byte) (groupKey, bool) {
	var k groupKey
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return groupKey{}, false
		}
		switch f.Tag {
		case tagGroup:
			k.group = f.Number
		case tagName:
			k.name = f.Bytes
		case tagAll:
			k.all = f.Number != 0
		case tagNextVersion:
			k.next.version = f.Number
		case tagNextValue:
			k.next.value = f.Bytes
		}
		b = rest
	}
	return k, true
}

// keys is a repeated field of a message, kept in its encoded form.
type keys struct {
	fields []byte // encoded fields; after parse, the whole message, including other fields
	count  int
}

// keyBytes is added to the size of each key, so that a limit on size also bounds the number of
// short keys.
const keyBytes = 80

// size returns the size that counts against maxOpenBytes and maxHitBytes.
func (ks *keys) size() int { return len(ks.fields) + ks.count*keyBytes }

// add appends a key of a group as a field with tag t. If all is true, it means the whole group.
func (ks *keys) add(t protofield.Tag, group uint64, name string, all bool, next replacement) {
	var before, after [4 * 10]byte
	head := protofield.AppendFixed(before[:0], tagGroup, group)
	head = protofield.AppendBytesHead(head, tagName, len(name))
	tail := protofield.AppendBool(after[:0], tagAll, all)
	tail = protofield.AppendFixed(tail, tagNextVersion, next.version)
	tail = protofield.AppendBytes(tail, tagNextValue, next.value)

	b := protofield.AppendVarint(ks.fields, t, uint64(len(head)+len(name)+len(tail)))
	b = append(b, head...)
	b = append(b, name...)
	ks.fields = append(b, tail...)
	ks.count++
}

// keepLast removes the oldest keys that add has appended, until at most count are left.
func (ks *keys) keepLast(count uint64) {
	rest := ks.fields
	for ; uint64(ks.count) > count; ks.count-- {
		var f protofield.Field
		rest, _ = f.Cut(rest)
	}
	ks.fields = append(ks.fields[:0], rest...)
}

// each calls the function do for every key whose field has the tag t, in order.
func (ks *keys) each(t protofield.Tag, do func(groupKey)) {
	for rest := ks.fields; len(rest) > 0; {
		var f protofield.Field
		rest, _ = f.Cut(rest) // parse has checked the message and its keys
		if f.Tag == t {
			k, _ := parseKey(f.Bytes)
			do(k)
		}
	}
}
