package journal

import (
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

const (
	// hashBytes is the size of an element of Filter.hashes.
	hashBytes = 4

	// maxLengths bounds the lengths of the prefixes in a filter. Each costs a hash for each key
	// that is looked up. With more lengths, the filter has all keys, so its reader drops all its
	// older entries.
	maxLengths = 64
)

// Filter is a set of written keys and invalidated prefixes. It may seem to have other keys too, the
// more so the smaller it is made. The zero value is empty. Message Filter defines the format.
type Filter struct {
	hashes  []uint32
	bitmap  []byte   // a Bloom filter with two bits for each hash; its length is 0 or a power of two
	lengths []uint32 // of the prefixes
}

func keyHash(sum uint64) uint32    { return uint32(sum) }
func prefixHash(sum uint64) uint32 { return uint32(sum >> 32) }

// bitsOf returns the two bits for a hash in a bitmap of any size.
func bitsOf(hash uint32) [2]uint32 {
	return [2]uint32{hash, uint32(uint64(hash) * 0x9E3779B97F4A7C15 >> 32)}
}

func (f *Filter) bytes() int { return hashBytes*(cap(f.hashes)+cap(f.lengths)) + len(f.bitmap) }

// add adds the write of a record.
func (f *Filter) add(r record) {
	sum := xxhash.Sum64(r.key())
	if !r.isPrefix() {
		f.hashes = append(f.hashes, keyHash(sum))
		return
	}
	f.hashes = append(f.hashes, prefixHash(sum))
	f.addLength(uint32(len(r.key())))
}

// addLength notes the length of a prefix. If there are too many, it adds the empty prefix instead.
func (f *Filter) addLength(length uint32) {
	if len(f.lengths) >= maxLengths && !slices.Contains(f.lengths, length) {
		length = 0
		f.hashes = append(f.hashes, prefixHash(xxhash.Sum64(nil)))
	}
	if !slices.Contains(f.lengths, length) {
		f.lengths = append(f.lengths, length)
	}
}

// join adds all that another filter has. It neither changes nor keeps the memory of that one.
func (f *Filter) join(other *Filter) {
	f.hashes = append(f.hashes, other.hashes...)
	for _, length := range other.lengths {
		f.addLength(length)
	}
	switch {
	case other.bitmap == nil:
	case f.bitmap == nil:
		f.bitmap = slices.Clone(other.bitmap)
	default:
		f.fold(len(other.bitmap))
		overlay(f.bitmap, other.bitmap)
	}
}

// compress moves the hashes into the bitmap, which then has from 1 to most bytes.
func (f *Filter) compress(most int) {
	size := 1 << (bits.Len(uint(max(most, 1))) - 1)
	f.fold(size)
	if f.bitmap == nil {
		f.bitmap = make([]byte, size)
	}
	for _, hash := range f.hashes {
		for _, bit := range bitsOf(hash) {
			f.bitmap[int(bit>>3)&(len(f.bitmap)-1)] |= 1 << (bit & 7)
		}
	}
	f.hashes = nil
}

// fold makes the bitmap no longer than size, which is a power of two.
func (f *Filter) fold(size int) {
	if long := f.bitmap; len(long) > size {
		f.bitmap = make([]byte, size)
		overlay(f.bitmap, long)
	}
}

// overlay sets the bits of a bitmap in one that is no longer.
func overlay(short, long []byte) {
	for i, b := range long {
		short[i&(len(short)-1)] |= b
	}
}

// Has reports whether a key may have been written or invalidated. The hashes must be sorted.
func (f *Filter) Has(key string) bool {
	return f.hasHash(keyHash(xxhash.Sum64String(key))) || slices.ContainsFunc(f.lengths, func(length uint32) bool {
		return uint64(length) <= uint64(len(key)) && f.hasHash(prefixHash(xxhash.Sum64String(key[:length])))
	})
}

func (f *Filter) hasHash(hash uint32) bool {
	if _, found := slices.BinarySearch(f.hashes, hash); found || f.bitmap == nil {
		return found
	}
	for _, bit := range bitsOf(hash) {
		if f.bitmap[int(bit>>3)&(len(f.bitmap)-1)]&(1<<(bit&7)) == 0 {
			return false
		}
	}
	return true
}

// encode returns the filter for an answer, and takes its size from room. It takes half of that at
// most, so that later filters have room too.
func (f *Filter) encode(room *int) *pb.Filter {
	if f.bytes() > *room/2 {
		f.compress(*room / 2)
	}
	*room -= f.bytes()
	return &pb.Filter{Hashes: f.hashes, Bitmap: f.bitmap, PrefixLengths: f.lengths}
}

// DecodeFilter returns the filter of an answer, or nil if it has none that is valid.
func DecodeFilter(m *pb.Filter) *Filter {
	if m == nil || bits.OnesCount(uint(len(m.Bitmap))) > 1 || len(m.PrefixLengths) > maxLengths+1 {
		return nil
	}
	slices.Sort(m.Hashes)
	f := &Filter{hashes: m.Hashes, lengths: m.PrefixLengths}
	if len(m.Bitmap) > 0 {
		f.bitmap = m.Bitmap
	}
	return f
}
