package hashring

import "github.com/cespare/xxhash/v2"

// Namespace hashes the keys of one group. It stores the hash of the group's name, so each lookup
// only has to hash the key. Create one with [NewNamespace]. It is safe for concurrent use.
type Namespace struct {
	seed   uint64
	prefix *xxhash.Digest // nil unless it is from WithPrefix; never changed
}

// NewNamespace returns the namespace of the group called name.
func NewNamespace(name string) Namespace {
	// Without mix, swapping the names of group and key would give the same hash.
	return Namespace{seed: mix(xxhash.Sum64String(name) + increment)}
}

// WithPrefix returns a namespace in which each key has the hash that prefix+key has in n. Related
// keys of two groups thus get the same owner.
func (n Namespace) WithPrefix(prefix string) Namespace {
	digest := xxhash.New()
	if n.prefix != nil {
		*digest = *n.prefix
	}
	_, _ = digest.WriteString(prefix) // it never fails
	return Namespace{seed: n.seed, prefix: digest}
}

// Hash returns the hash of key in the namespace. It does not allocate.
//
// The result is the key's xxhash64, mixed with that of the group's name, so the same key has
// unrelated positions in different groups. The group and key ("ab", "c") hash differently from
// ("a", "bc"), as do ("a", "b") and ("b", "a"). All 64 bits are uniformly distributed; a [Ring]
// uses the upper 32.
func (n Namespace) Hash(key string) uint64 {
	if n.prefix == nil {
		return mix(xxhash.Sum64String(key) ^ n.seed)
	}
	digest := *n.prefix
	_, _ = digest.WriteString(key) // it never fails
	return mix(digest.Sum64() ^ n.seed)
}

// Hash returns the hash of a group's key. It is the same as NewNamespace(group).Hash(key).
func Hash(group, key string) uint64 {
	return NewNamespace(group).Hash(key)
}

// increment and mix are the step and the output function of SplitMix64 (Steele, Lea and Flood,
// "Fast splittable pseudorandom number generators", OOPSLA 2014). mix is a bijection, so it adds no
// collisions.
const increment = 0x9e3779b97f4a7c15

func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
