package keystate

// filter is a set of hashes in a fixed amount of memory: a Bloom filter with one hash function. It
// has false positives, but no false negatives. The shard's lock guards it.
type filter []uint64

const (
	// A filter takes 1/filterDivisor of the group's MaxBytes, within these limits for each shard.
	filterDivisor  = 1024
	minFilterWords = 4
	maxFilterWords = 2048
)

func newFilter(maxBytes int64) filter {
	return make(filter, min(max(maxBytes/filterDivisor/shards/8, minFilterWords), maxFilterWords))
}

// bit returns the place of a hash. Its lowest bits have already chosen the shard.
func (f filter) bit(hash uint64) (word *uint64, mask uint64) {
	n := hash / shards
	return &f[n/64%uint64(len(f))], 1 << (n % 64)
}

func (f filter) add(hash uint64) {
	word, mask := f.bit(hash)
	*word |= mask
}

// mayHave reports whether a hash may have been added. A nil filter has none.
func (f filter) mayHave(hash uint64) bool {
	if f == nil {
		return false
	}
	word, mask := f.bit(hash)
	return *word&mask != 0
}
