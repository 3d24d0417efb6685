// Package policy decides which entries a cache evicts. It holds no entries, but a few bits of the
// hashes of those that were evicted, and miniature simulations of the cache without values.
package policy

// The cache counts the uses of each entry, up to MaxUses, until the policy looks at them. Then they
// are added to the entry's frequency, up to MaxFrequency.
const (
	UseBits       = 2
	FrequencyBits = 4
	MaxUses       = 1<<UseBits - 1
	MaxFrequency  = 1<<FrequencyBits - 1
)

// A Policy decides which owned entries are evicted. Every policy has a small queue for new entries,
// a main queue, and ghosts.
type Policy struct {
	// SmallShare is the share of owned entries that the small queue may take. If it takes more,
	// entries are evicted from there, otherwise from the main queue.
	SmallShare float64

	// promoteUses is how many uses in the small queue let an entry move to the main queue.
	promoteUses uint8

	// popularUses is how many uses in all, including those before an eviction, make an entry
	// popular. A popular entry moves to the main queue after one use in the small queue. If it was
	// evicted and comes back, it enters the main queue at once, however old its ghost is. If zero,
	// no entry counts as popular.
	popularUses uint8

	// ByFrequency admits an entry to the main queue only in place of an entry that was used less
	// often. Uses in the small queue are not required, and ghosts do not help.
	ByFrequency bool

	// resetUses lets an entry of the main queue stay for one more round however often it was used,
	// like CLOCK. Otherwise it stays for one more round for each use.
	resetUses bool
}

// Promotes reports whether an entry at the end of the small queue moves to the main queue. uses
// counts its uses in the small queue, and frequency those in all. The policy must not be
// ByFrequency.
func (p *Policy) Promotes(uses, frequency uint8) bool {
	return uses >= p.promoteUses || uses > 0 && p.isPopular(frequency)
}

// UsesToPromote returns with how many uses an entry moves from the small queue to the main queue.
func (p *Policy) UsesToPromote() uint8 { return p.promoteUses }

// Readmits reports whether an entry that comes back enters the main queue at once.
func (p *Policy) Readmits(frequency uint8, recent bool) bool {
	return !p.ByFrequency && (recent || p.isPopular(frequency))
}

func (p *Policy) isPopular(frequency uint8) bool {
	return p.popularUses > 0 && frequency >= p.popularUses
}

// UsesLeft returns how many uses an entry keeps when it stays for another round in the main queue.
func (p *Policy) UsesLeft(uses uint8) uint8 {
	if p.resetUses {
		return 0
	}
	return uses - 1
}

// policies are the policies from which a cache chooses. None of them is the best for every load.
var policies = [...]Policy{
	// S3-FIFO with frequencies: resists scans, good for most loads.
	{SmallShare: 0.10, promoteUses: 2, popularUses: 3},
	// By frequency: for loops that are longer than the cache.
	{SmallShare: 0.01, promoteUses: 1, ByFrequency: true},
	// For loads whose popular keys suddenly stop being popular.
	{SmallShare: 0.90, promoteUses: 1, resetUses: true},
	// Nearly LRU: for loads whose popular keys change.
	{SmallShare: 0.30, promoteUses: 1, resetUses: true},
}

// Admits reports whether a candidate takes the place of a victim under the policy by frequency. The
// arguments are their frequencies. One more use is not enough: in a loop, half of the keys always
// have one more use than the others.
func Admits(candidate, victim uint8) bool { return candidate > victim+1 }

const (
	// AgingPeriod is how many uses are counted for each entry before all frequencies are halved.
	AgingPeriod = 40

	// MaxVictims is how many victims a candidate may skip because they were used too often
	// recently.
	MaxVictims = 3
)

const (
	// MinAgingEntries is the smallest number of entries that AgingPeriod is multiplied by.
	MinAgingEntries = 16
)
