package lru_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/lru"
)

const (
	members     = 4
	memberBytes = 512 << 10
	// memberKeys is about how many entries a member holds.
	memberKeys = 5500
)

// skews returns exponents of Zipf's law. With 0, all keys are equally popular.
func skews() []float64 { return testenv.First(1, []float64{1, 0, 0.7, 1.2}) }

// A cluster has a cache for each member. Key i belongs to member i%members, and is the i-th most
// popular. Any member reads any key.
type cluster struct {
	caches [members]*lru.Cache
	copies bool // whether members keep copies
	keys   []string
	sums   []float64 // of the probabilities of the keys up to each one
	random *rand.Rand
}

// A tally counts reads by what became of them.
type tally struct {
	reads, local, loads float64
	fetches, copied     float64 // reads that went to another member, and those that left a copy
}

func (t tally) localPercent() float64  { return 100 * t.local / t.reads }
func (t tally) hitPercent() float64    { return 100 - 100*t.loads/t.reads }
func (t tally) copiedPercent() float64 { return 100 * t.copied / t.fetches }

func newCluster(t *testing.T, count int, skew float64, copies bool) *cluster {
	c := &cluster{copies: copies, keys: keys(count), random: rand.New(rand.NewPCG(1, 2))}
	for i := range c.caches {
		c.caches[i] = newCache(t, lru.Config{MaxBytes: memberBytes, HotFillsFree: true})
		// So small a cache chooses its policy from a hundred keys. That alone would make the hit
		// ratios of two runs differ by up to a point.
		c.caches[i].KeepFirstPolicy()
		c.caches[i].LetCopiesCompete(func() bool { return true })
	}
	sum := 0.0
	for i := range count {
		sum += math.Pow(float64(i+1), -skew)
		c.sums = append(c.sums, sum)
	}
	for i := range c.sums {
		c.sums[i] /= sum
	}
	return c
}

// run makes some reads of random keys at random members.
func (c *cluster) run(reads int) (t tally) {
	for range reads {
		key, _ := slices.BinarySearch(c.sums, c.random.Float64())
		c.read(c.caches[c.random.IntN(members)], key, &t)
	}
	return t
}

// settled returns what becomes of reads after each owner has loaded its keys, and the caches have
// adapted to the reads.
func (c *cluster) settled() tally {
	for number := range c.keys {
		c.read(c.caches[number%members], number, new(tally))
	}
	c.run(200_000)
	return c.run(200_000)
}

func (c *cluster) read(reader *lru.Cache, number int, t *tally) {
	var value [60]byte
	key, owner := c.keys[number], c.caches[number%members]
	t.reads++
	if _, ok := reader.Get(key); ok {
		t.local++
		return
	}
	if _, ok := owner.Get(key); !ok {
		t.loads++
		owner.Set(key, lru.Entry{Value: value[:]})
	}
	if reader == owner {
		return
	}
	t.fetches++
	if c.copies && reader.WantsCopy(key) {
		t.copied++
		reader.Set(key, lru.Entry{Value: value[:], Kind: lru.Hot, Tag: 1})
	}
}

// bestLocalPercent returns how many reads would be local if each member held as many copies as
// now, but those of the most popular keys.
func (c *cluster) bestLocalPercent(t tally) float64 {
	copied := c.sums[c.caches[0].Stats().Hot.Entries*members/(members-1)]
	return 100 * (copied + max(0, t.hitPercent()/100-copied)/members)
}

func TestEveryKeyIsCopiedAtItsFirstMissIfAllFit(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	const count = memberKeys * 2 / 3
	for _, skew := range skews() {
		c := newCluster(t, count, skew, true)
		first, later := c.run(300_000), c.run(100_000)
		t.Logf("skew %.1f: %.1f %% local", skew, later.localPercent())
		if first.copied != first.fetches || first.fetches+later.fetches > count*(members-1) {
			t.Errorf("skew %.1f: %+v, and later %+v", skew, first, later)
		}
		if later.localPercent() < 98.5 { // the others are first reads of a key at a member
			t.Errorf("skew %.1f: only %.1f %% of the reads are local", skew, later.localPercent())
		}
	}
}

func TestCopiesCompeteByUseIfOnlyOwnedKeysFit(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	const count = memberKeys * members / 2
	for _, skew := range skews() {
		c := newCluster(t, count, skew, true)
		got := c.settled()
		best := c.bestLocalPercent(got)
		t.Logf("skew %.1f: %.1f %% local of %.1f %% at best, %.1f %% of fetches copied",
			skew, got.localPercent(), best, got.copiedPercent())
		if got.localPercent() < 0.9*best {
			t.Errorf("skew %.1f: too few reads are local", skew)
		}
		for _, cache := range c.caches {
			if s := cache.Stats(); s.Owned.Entries != count/members || s.Hot.Bytes < memberBytes/3 {
				t.Errorf("skew %.1f: %+v, want all owned keys, and copies in the rest", skew, s)
			}
		}
	}
}

// Even the owned keys do not fit. Copies may cost less than one percentage point.
func TestCopiesBarelyLowerHitRatioInFullCache(t *testing.T) {
	testenv.Long(t)
	testenv.SkipUnderRace(t, "it has one goroutine")
	for _, excess := range []float64{1.1, 4} {
		for _, skew := range skews() {
			t.Run(fmt.Sprintf("%v times the room, skew %v", excess, skew), func(t *testing.T) {
				count := int(excess * memberKeys * members)
				c := newCluster(t, count, skew, true)
				got, without := c.settled(), newCluster(t, count, skew, false).settled()
				best := c.bestLocalPercent(got)
				t.Logf("%.2f %% hits, %.2f %% without copies",
					got.hitPercent(), without.hitPercent())
				t.Logf("%.1f %% local of %.1f %% at best; %.1f %% of fetches copied",
					got.localPercent(), best, got.copiedPercent())
				if got.hitPercent() <= without.hitPercent()-1 {
					t.Error("copies cost too many hits")
				}
				if got.localPercent() < 0.85*best {
					t.Error("the most popular keys are not copied")
				}
				if skew >= 1 && got.localPercent() < without.localPercent()+22 {
					t.Error("popular copies get too little memory")
				}
				if got.copiedPercent() > 10 {
					t.Error("cold keys are copied")
				}
			})
		}
	}
}
