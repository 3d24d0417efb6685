package memo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// head is what the group holds of a value besides its encoding.
type head struct {
	flags  flags
	cause  meter.Cause   // of the load, as far as its member could tell
	shape  uint32        // see introspect.Fingerprint; 0 in values of release 4
	life   time.Duration // when it was loaded; 0: it does not expire
	stamps []stamp
}

type flags uint8

// Release 4 knows only the first two flags.
const (
	absent   flags = 1 << iota // the Load has not found the key
	unkept                     // the group does not keep the value, so its TTL means nothing
	uncached                   // no node keeps it, nor what is made of it
	textTags                   // keys in it have two tags: see keyTexts
)

func (h *head) is(f flags) bool { return h.flags&f != 0 }

// The group's value is format, the flags, the life, the length of the stamps, each stamp's tag and
// what that was, and then the encoded value. Numbers are varints, and each string has its length in
// a byte before it. The cause and the shape are in the bits above the flags. Snapshots and other
// members depend on this.
const (
	format     = "\x00m1"
	causeShift = 8
	shapeShift = 16
)

var errFormat = errors.New("it was not loaded by package memo: does a plain group have the same name?")

func (h *head) encode(value []byte) []byte {
	length := 0
	for _, s := range h.stamps {
		length += 2 + len(s.Key) + len(s.Value)
	}
	b := make([]byte, 0, len(format)+3*binary.MaxVarintLen64+length+len(value))
	b = append(b, format...)
	b = protowire.AppendVarint(b, uint64(h.shape)<<shapeShift|uint64(h.cause)<<causeShift|uint64(h.flags))
	b = protowire.AppendVarint(b, uint64(h.life))
	b = protowire.AppendVarint(b, uint64(length))
	for _, s := range h.stamps {
		b = appendText(b, s.Key)
		b = appendText(b, s.Value)
	}
	return append(b, value...)
}

func appendText(b []byte, text string) []byte { return append(append(b, byte(len(text))), text...) }

// countTexts returns how many strings with a length before each begin in encoded.
func countTexts(encoded string) (count int) {
	for at := 0; at < len(encoded); at += 1 + int(encoded[at]) {
		count++
	}
	return count
}

// cutHead is the inverse of encode. All stamps lie in one string.
func cutHead(b []byte) (h head, value []byte, err error) {
	b, ok := bytes.CutPrefix(b, []byte(format))
	skip := func(n int) { b, ok = b[max(n, 0):], ok && n >= 0 }
	bits, n := protowire.ConsumeVarint(b)
	skip(n)
	life, n := protowire.ConsumeVarint(b)
	skip(n)
	stamps, n := protowire.ConsumeString(b)
	skip(n)
	next := func() (text string) {
		if ok = ok && stamps != "" && int(stamps[0]) < len(stamps); ok {
			text, stamps = stamps[1:1+int(stamps[0])], stamps[1+int(stamps[0]):]
		}
		return text
	}
	h = head{flags: flags(bits), cause: meter.Cause(bits >> causeShift), shape: uint32(bits >> shapeShift), life: time.Duration(life)}
	h.stamps = slices.Grow(h.stamps, countTexts(stamps)/2)
	for ok && stamps != "" {
		h.stamps = append(h.stamps, stamp{Key: next(), Value: next()})
	}
	if !ok || h.life < 0 {
		return head{}, nil, errFormat
	}
	return h, b, nil
}

// entry is a decoded value. Only its atomic fields change once others may see it.
type entry[V any] struct {
	head
	value V
	err   error  // why it could not be decoded
	name  string // the key as text
	cas   uint64 // of the group's value
	bytes int64  // on the heap

	expires time.Duration // by the clock of the watches; 0: never

	// isForeign says that a program with another type has loaded the value, so it was not decoded.
	isForeign bool

	// ownUntil is zero unless the value was loaded for this node alone. Then it is served in place
	// of the group's value until that time. replacesForeign says that the group's value was
	// foreign.
	ownUntil        time.Time
	replacesForeign bool

	// While both watches hold, the entry is served without a lookup. Either may be nil.
	valueWatch atomic.Pointer[visibility.VersionWatch] // the group has this value
	tagsWatch  atomic.Pointer[visibility.Watch]        // its stamps are current

	used atomic.Bool // since the last eviction
}
