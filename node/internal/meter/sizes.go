package meter

import "sync/atomic"

// Sizes predicts the lengths of a group's values from its recent ones, so that a node can decide
// how many values to have in memory at a time. The zero value predicts unknownSize. The methods may
// be called concurrently.
type Sizes struct {
	known atomic.Int64 // the average length in bytes, plus 1; 0: not known
	keys  keyLengths
}

// Note records the length of a value that was loaded, fetched or Set. Concurrent calls may lose an
// update.
func (s *Sizes) Note(hash uint64, length int) {
	s.keys.note(hash, length)
	was, now := s.known.Load(), int64(length)+1
	switch {
	case was == 0:
		s.known.Store(now)
	// The average does not matter while values are short, and updating it would cause cache-line
	// contention.
	case was > smallSize || now > smallSize:
		s.known.Store(was + (now-was)/sizeWeight)
	}
}

// NoteNone records that a key has no value, which sets the average to 0 if none is known yet.
// Otherwise a group whose origin has no values would be predicted to have large ones forever.
func (s *Sizes) NoteNone() {
	if s.known.Load() == 0 {
		s.known.CompareAndSwap(0, 1)
	}
}

// BytesOf returns the expected length of a key's value, and whether that is more than a guess.
func (s *Sizes) BytesOf(hash uint64) (expected int, known bool) {
	expected, known = s.Bytes()
	if expected <= smallSize {
		return expected, known
	}
	short, seen := s.keys.of(hash)
	if short {
		return smallSize, true
	}
	return expected, known && seen
}

// IsShort reports whether the last value of a key was probably no longer than smallSize.
func (s *Sizes) IsShort(hash uint64) bool {
	short, _ := s.keys.of(hash)
	return short
}

// Bytes returns the expected length of any value, and whether that is more than a guess.
func (s *Sizes) Bytes() (expected int, known bool) {
	if known := s.known.Load(); known > 0 {
		return int(known - 1), true
	}
	return unknownSize, false
}

const (
	// unknownSize is the expected length of a value, in bytes, if nothing is known.
	unknownSize = 4 << 20

	// smallSize is the length in bytes up to which a value is short, and its memory is negligible.
	smallSize = 4 << 10

	// sizeWeight is roughly how many values the average is taken over.
	sizeWeight = 16
)

// keyLengths remembers for each key whether its last value was short, which is up to smallSize. So
// a Get of a short value does not wait for memory if other values of the group are long.
type keyLengths struct{ seen atomic.Pointer[seenLengths] }

// seenLengths is allocated at a group's first short value; until then, the average is enough. It
// takes 4 KiB, and 64 KiB more after the next long value.
type seenLengths struct {
	// short has a bit set for each key whose last value was short. Keys share bits, so a long value
	// may be predicted to be short, but only once: its key is then added to the long table.
	short [512]atomic.Uint64

	// long has the upper 32 hash bits of the keys whose last value was long. It is nil until there
	// is such a key.
	long atomic.Pointer[[longSlots]atomic.Uint32]
}

const longSlots = 1 << 14

func (k *keyLengths) note(hash uint64, length int) {
	seen := k.seen.Load()
	if seen == nil {
		if length > smallSize {
			return
		}
		k.seen.CompareAndSwap(nil, &seenLengths{})
		seen = k.seen.Load()
	}
	if length > smallSize {
		if seen.long.Load() == nil {
			seen.long.CompareAndSwap(nil, new([longSlots]atomic.Uint32))
		}
		seen.long.Load()[hash%longSlots].Store(uint32(hash >> 32))
		return
	}
	if seen.isLong(hash) {
		seen.long.Load()[hash%longSlots].Store(0)
	}
	// Test first: rewriting a bit that is set would cause cache-line contention.
	if word, bit := seen.shortBit(hash); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// of reports whether a key's last value was short, and whether that is known.
func (k *keyLengths) of(hash uint64) (short, known bool) {
	seen := k.seen.Load()
	if seen == nil || seen.isLong(hash) {
		return false, true
	}
	word, bit := seen.shortBit(hash)
	short = word.Load()&bit != 0
	return short, short
}

func (s *seenLengths) isLong(hash uint64) bool {
	long := s.long.Load()
	return long != nil && long[hash%longSlots].Load() == uint32(hash>>32)
}

func (s *seenLengths) shortBit(hash uint64) (word *atomic.Uint64, bit uint64) {
	return &s.short[hash%512], 1 << (hash / 512 % 64)
}
