package meter

import "sync/atomic"

// Sizes predicts how long the values of a group are, from those that it had lately. With
// that, a node decides how many values it can have in memory at a time. The zero value predicts
// unknownSize. The methods may be called concurrently.
type Sizes struct {
	known atomic.Int64 // the average length in bytes, plus 1; 0: not known
	keys  keyLengths
}

// Note notes the length of a value that was loaded, fetched or Set. One of two concurrent calls may
// get lost.
func (s *Sizes) Note(hash uint64, length int) {
	s.keys.note(hash, length)
	was, now := s.known.Load(), int64(length)+1
	switch {
	case was == 0:
		s.known.Store(now)
	// The average does not matter while values are short. If it was updated nevertheless,
	// processors would wait for each other's writes.
	case was > smallSize || now > smallSize:
		s.known.Store(was + (now-was)/sizeWeight)
	}
}

// NoteNone notes a key without a value. That matters only if no length is known yet. Without it, a
// group whose origin has nothing would be expected to have large values for ever.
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

// IsShort reports whether the last value of a key was probably so short that its length does not
// matter.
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

	// smallSize is a length in bytes up to which it does not matter how long a value is.
	smallSize = 4 << 10

	// sizeWeight is roughly how many values the average is taken over.
	sizeWeight = 16
)

// keyLengths remembers for each key whether its last value was short, which is up to smallSize. So
// a Get of a short value does not wait for memory if other values of the group are long.
type keyLengths struct{ seen atomic.Pointer[seenLengths] }

// seenLengths is made when a group has its first short value. If all values are long, their average
// is enough. It takes 4 KiB, and 64 KiB more after the next long value.
type seenLengths struct {
	// short has a bit for each key whose last value was short. Keys share bits. If a bit is wrong,
	// a long value is taken for a short one, but only once: then the key is in long.
	short [512]atomic.Uint64

	// long has the keys whose last value was long, by half of their hash. It is nil as long as
	// there are none.
	long atomic.Pointer[[longSlots]atomic.Uint32]
}

const longSlots = 1 << 14

// note notes the length of a key's value.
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
	// Writing the same bit again would make processors wait for each other.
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
