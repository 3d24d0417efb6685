package lru

import (
	"encoding/binary"
	"math"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// A record is an encoded entry. It consists of:
//
//   - one byte of flags,
//   - the length of the key and the length of the value, each in one byte or in four,
//   - the mark in eight bytes, if there is one,
//   - the time of expiry and the version, if there are any, each in seven bytes or in eight. A
//     record with a mark always has a time of expiry, which is 0 if it never expires. If there is a
//     user tag, it takes eight bytes between the two, and the version takes eight too.
//   - the key and the value.
//
// The flags tell which forms are used. A record does not depend on its position, so it is moved by
// copying. It has at least minRecord bytes.
const (
	flagHot = 1 << iota
	flagAbsent
	flagLongKey
	flagLongValue
	flagExpires
	flagLongExpiry // more than 2 years after the start of Cache.clock
	flagVersion
	flagLongVersion // more than a year before or after Cache.versionBase
)

// anyExpiry is set if the record expires or has a mark. If only flagLongExpiry is, it has a mark.
const anyExpiry = flagExpires | flagLongExpiry

// anyVersion is set if the record has a version or a user tag, which is Entry.Tag. If only
// flagLongVersion is, it has both.
const anyVersion = flagVersion | flagLongVersion

// taggedLength is how many bytes a user tag and the version behind it take.
const taggedLength = 8 + 8

const (
	shortLength = math.MaxUint8
	maxHeader   = 1 + 4 + 4 + 8 + 8 + 8 // without a user tag
	// Readers load the first 8 bytes of a record at once. If a record were shorter, they would also
	// read bytes that another goroutine may be writing.
	minRecord    = 8
	maxRecord    = math.MaxInt32 - 1<<20
	maxShortTime = 1<<56 - 1
	timeShift    = 64 - 56
)

// A header holds the flags of a record and the offsets of its parts in the chunk.
type header struct {
	flags byte
	key   uint32 // offset of the key
	value uint32 // offset of the value, which is also the end of the key
	end   uint32
}

// headerLengths holds the length of everything before the key, for each combination of flags.
var headerLengths = func() (lengths [1 << 8]uint8) {
	for flags := range lengths {
		d := draft{flags: byte(flags)}
		lengths[flags] = uint8(d.size())
	}
	return lengths
}()

// A prefix is the first 8 bytes of a record. It includes the lengths of key and value, unless the
// key is long.
type prefix uint64

func (s prefix) flags() byte { return byte(s) }

func (s prefix) kind() Kind { return Kind(s & flagHot) }

// headerLength returns the length of everything before the key.
func (s prefix) headerLength() uint32 { return uint32(headerLengths[byte(s)]) }

// hasShortKey reports whether the record has a short key of this length.
func (s prefix) hasShortKey(length int) bool {
	return s&(shortLength<<8|flagLongKey) == prefix(length)<<8
}

func (s prefix) keyLength() uint32 { return uint32(s >> 8 & shortLength) }

func (s prefix) valueLength() uint32 {
	if s&flagLongValue == 0 {
		return uint32(s >> 16 & shortLength)
	}
	return uint32(s >> 16)
}

// prefixAt returns the first bytes of the record at an offset.
func (ch *chunk) prefixAt(off uint32) prefix { return prefix(ch.load(off)) }

// headerAt returns the header of the record at an offset.
func (ch *chunk) headerAt(off uint32) header {
	s := ch.prefixAt(off)
	h := header{flags: s.flags(), key: off + s.headerLength()}
	if h.flags&flagLongKey == 0 {
		h.value = h.key + s.keyLength()
		h.end = h.value + s.valueLength()
		return h
	}
	lengths := ch.data[off+1:]
	h.value = h.key + binary.LittleEndian.Uint32(lengths)
	if h.flags&flagLongValue == 0 {
		h.end = h.value + uint32(lengths[4])
	} else {
		h.end = h.value + binary.LittleEndian.Uint32(lengths[4:])
	}
	return h
}

// bytes returns a part of ch without checking bounds. The arguments must come from a record of ch.
func (ch *chunk) bytes(off, length uint32) []byte {
	if length == 0 {
		return ch.data[:0:0] // a pointer behind the end of data would point to another object
	}
	return (*[maxRecord]byte)(unsafe.Add(unsafe.Pointer(unsafe.SliceData(ch.data)), off))[:length:length]
}

// load returns the 8 bytes at an offset as a number.
func (ch *chunk) load(off uint32) uint64 { return binary.LittleEndian.Uint64(ch.bytes(off, 8)) }

// A recordRef points to a record in its chunk.
type recordRef struct {
	chunk *chunk
	header
}

func (h header) kind() Kind { return Kind(h.flags & flagHot) }

func (s recordRef) keyBytes() []byte { return s.chunk.bytes(s.key, s.value-s.key) }

func (s recordRef) valueBytes() []byte { return s.chunk.bytes(s.value, s.end-s.value) }

// expire returns when the record expires, on the clock of the cache, or 0 if it never does.
func (s recordRef) expire() int64 {
	switch s.flags & anyExpiry {
	case 0:
		return 0
	case flagExpires:
		return s.chunk.shortExpiry(s.expiryEnd())
	}
	return int64(s.chunk.load(s.expiryEnd() - 8))
}

// shortExpiry returns the seven-byte time of expiry that ends at an offset.
func (ch *chunk) shortExpiry(end uint32) int64 { return int64(ch.load(end-8) >> timeShift) }

// mark returns the entry's Mark.
func (s recordRef) mark() uint64 {
	if s.flags&anyExpiry != flagLongExpiry {
		return 0
	}
	return s.chunk.load(s.expiryEnd() - 16)
}

// userTag returns the entry's Tag.
func (s recordRef) userTag() uint64 {
	if s.flags&anyVersion != flagLongVersion {
		return 0
	}
	return s.chunk.load(s.key - taggedLength)
}

// expiryEnd returns the offset behind the time of expiry.
func (s recordRef) expiryEnd() uint32 {
	switch s.flags & anyVersion {
	case 0:
		return s.key
	case flagLongVersion:
		return s.key - taggedLength
	}
	return s.key - timeLength(s.flags&flagLongVersion != 0)
}

func (s recordRef) expired(now int64) bool {
	at := s.expire()
	return at != 0 && at <= now
}

// version returns the version of the entry. base is Cache.versionBase.
func (s recordRef) version(base uint64) uint64 {
	switch {
	case s.flags&anyVersion == 0:
		return 0
	case s.flags&flagLongVersion != 0:
		return s.chunk.load(s.key - 8)
	}
	return base + s.chunk.shortVersion(s.key)
}

// shortVersion returns the seven-byte version that precedes a key, relative to Cache.versionBase.
func (ch *chunk) shortVersion(key uint32) uint64 { return uint64(int64(ch.load(key-8)) >> timeShift) }

// A draft is an entry that is about to be written as a record.
type draft struct {
	flags     byte
	protected bool // for protectedQueue; not stored in the record
	replica   bool // for replicaQueue; not stored in the record
	popular   bool // for popularQueue; not stored in the record
	length    int  // of the record
	key       string
	value     []byte
	mark      uint64
	userTag   uint64
	expire    int64
	version   int64 // relative to Cache.versionBase, unless flagLongVersion is set
}

// init fills in a zero draft. To return one would take longer: the processor would have to finish
// the writes of its fields before it could copy them.
func (d *draft) init(key string, e *Entry, now int64, base uint64) {
	d.key, d.value, d.flags, d.expire = key, e.Value, byte(e.Kind)&flagHot, expiry(e.TTL, now)
	if e.Absent {
		d.flags |= flagAbsent
		d.value = nil
	}
	if len(d.key) > shortLength {
		d.flags |= flagLongKey
	}
	if len(d.value) > shortLength {
		d.flags |= flagLongValue
	}
	switch {
	case e.Mark != 0:
		d.flags |= flagLongExpiry
		d.mark = e.Mark
	case d.expire == 0:
	case d.expire > maxShortTime:
		d.flags |= anyExpiry
	default:
		d.flags |= flagExpires
	}
	switch {
	case e.Tag != 0:
		d.flags |= flagLongVersion
		d.userTag, d.version = e.Tag, int64(e.Version)
	case e.Version != 0:
		d.flags |= flagVersion
		d.version = int64(e.Version - base)
		if d.version != d.version<<timeShift>>timeShift {
			d.flags |= flagLongVersion
			d.version = int64(e.Version)
		}
	}
	if d.length = d.size(); d.length < minRecord {
		d.flags |= anyVersion // a version of 0 pads the record
		d.length = d.size()
	}
}

// expiry returns the time ttl after now, or 0 if ttl is 0.
func expiry(ttl time.Duration, now int64) int64 {
	switch at := now + int64(ttl); {
	case ttl == 0:
		return 0
	case at < now:
		return math.MaxInt64 // the sum overflowed: 292 years
	default:
		return max(at, 1)
	}
}

func (d *draft) kind() Kind { return Kind(d.flags & flagHot) }

// payload returns the length of key and value in bytes.
func (d *draft) payload() int { return len(d.key) + len(d.value) }

// size returns the length of the record in bytes.
func (d *draft) size() int {
	f := int(d.flags)
	n := 3 + len(d.key) + len(d.value)
	n += 3*(f/flagLongKey&1) + 3*(f/flagLongValue&1)
	expires, long := f/flagExpires&1, f/flagLongExpiry&1
	n += 7*(expires|long) + long + 8*(long&^expires)
	version, long := f/flagVersion&1, f/flagLongVersion&1
	return n + 7*(version|long) + long + 8*(long&^version)
}

// appendTo appends the record to b.
func (d *draft) appendTo(b []byte) []byte {
	b = append(b, d.flags)
	b = appendLength(b, len(d.key), d.flags&flagLongKey != 0)
	b = appendLength(b, len(d.value), d.flags&flagLongValue != 0)
	if d.flags&anyExpiry == flagLongExpiry {
		b = binary.LittleEndian.AppendUint64(b, d.mark)
	}
	if d.flags&anyExpiry != 0 {
		b = appendTime(b, d.expire, d.flags&flagLongExpiry != 0)
	}
	if d.flags&anyVersion == flagLongVersion {
		b = binary.LittleEndian.AppendUint64(b, d.userTag)
	}
	if d.flags&anyVersion != 0 {
		b = appendTime(b, d.version, d.flags&flagLongVersion != 0)
	}
	b = append(b, d.key...)
	return append(b, d.value...)
}

func appendLength(b []byte, n int, long bool) []byte {
	if long {
		return binary.LittleEndian.AppendUint32(b, uint32(n))
	}
	return append(b, byte(n))
}

// timeLength returns how many bytes a time of expiry or a version takes.
func timeLength(long bool) uint32 {
	if long {
		return 8
	}
	return 7
}

func appendTime(b []byte, t int64, long bool) []byte {
	if long {
		return binary.LittleEndian.AppendUint64(b, uint64(t))
	}
	return append(b, byte(t), byte(t>>8), byte(t>>16), byte(t>>24), byte(t>>32), byte(t>>40), byte(t>>48))
}

// A slot is one word of the index: the address of a record, how often it was used recently, and
// some bits of its key's hash. Zero is an empty slot.
//
//	bits  0 to  1  uses that the policy has not counted yet, at most policy.MaxUses
//	bits  2 to  5  frequency: uses that the policy has counted, at most policy.MaxFrequency
//	bits  6 to 23  offset in the chunk
//	bits 24 to 47  ID of the chunk, never 0
//	bits 48 to 63  tag: the highest bits of the hash
type slot uint64

const (
	offBits = 18
	idBits  = 24

	freqShift = policy.UseBits
	offShift  = freqShift + policy.FrequencyBits
	idShift   = offShift + offBits
	tagShift  = 64 - 16

	maxChunks = 1 << idBits

	// addressMask selects the bits that identify the record: tag, chunk ID and offset.
	addressMask = ^slot(1<<offShift - 1)
)

func newSlot(hash uint64, id, off uint32) slot {
	return slot(hash>>tagShift<<tagShift | uint64(id)<<idShift | uint64(off)<<offShift)
}

func (s slot) tag() uint64       { return uint64(s) >> tagShift }
func (s slot) id() uint32        { return uint32(s>>idShift) & (1<<idBits - 1) }
func (s slot) off() uint32       { return uint32(s>>offShift) & (1<<offBits - 1) }
func (s slot) uses() uint8       { return uint8(s & policy.MaxUses) }
func (s slot) frequency() uint8  { return uint8(s>>freqShift) & policy.MaxFrequency }
func (s slot) address() slot     { return s & addressMask }
func (s slot) withoutUses() slot { return s &^ policy.MaxUses }

// wasUsed reports whether a hot copy was read since it was stored.
func (s slot) wasUsed() bool { return s.uses() > 0 || s.frequency() > 0 }

// foldUses adds the uses to the frequency, and sets the uses to left.
func (s slot) foldUses(left uint8) slot {
	f := min(s.frequency()+s.uses(), policy.MaxFrequency)
	return s.withFrequency(f).withoutUses() | slot(left)
}

func (s slot) withFrequency(f uint8) slot {
	return s&^(policy.MaxFrequency<<freqShift) | slot(f)<<freqShift
}
