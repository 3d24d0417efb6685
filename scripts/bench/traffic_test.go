package bench

import (
	"bytes"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
)

// Traffic describes the requests to a cache. Package rpc needs it exported.
type Traffic struct {
	Name string
	// These are the weights of the kinds of requests. A Swap is two operations: gets, then cas.
	Get, Set, Delete, Add, Swap int

	KeyBytes, ValueBytes int
	TTL                  time.Duration
	Alpha                float64 // the exponent in Zipf's law
	Keys                 int
	Round                int // is part of each key, so that each round has another placement

	Reads shopLayer // what a Get asks a shop for
}

const day = 24 * time.Hour

// productionTraffic has the figures of five cache clusters at Twitter, by their numbers. They are
// from stat/2020Mar.md of github.com/twitter/cache-trace, by Juncheng Yang, Yao Yue and
// K. V. Rashmi (OSDI 2020), under CC-BY 4.0.
var productionTraffic = []Traffic{
	{Name: "52", Get: 91, Add: 4, Swap: 2, KeyBytes: 20, ValueBytes: 273, TTL: day, Alpha: 1.21},
	{Name: "29", Get: 86, Set: 13, KeyBytes: 36, ValueBytes: 799, TTL: time.Hour, Alpha: 1.23},
	{Name: "14", Get: 65, Delete: 22, Set: 13, KeyBytes: 96, ValueBytes: 414, TTL: day, Alpha: 1.30},
	{Name: "37", Get: 63, Set: 37, KeyBytes: 72, ValueBytes: 20_134, TTL: 20 * time.Second, Alpha: 0.43},
	{Name: "12", Get: 20, Set: 80, KeyBytes: 44, ValueBytes: 1030, TTL: 300 * time.Second, Alpha: 0.30},
	{Name: readsOnly, Get: 100, KeyBytes: 20, ValueBytes: 273, TTL: day, Alpha: 1.21},
}

// readsOnly is the read part of cluster 52. groupcache has no writes, so it can run nothing else.
const readsOnly = "52-reads"

const (
	stampBytes = 8 // begin a value, and hold the number of its write: see writeHistory

	// These bound all values of a workload together.
	usualDataBytes = 32 << 20
	maxDataBytes   = 1 << 30 // if -keys is given: each system holds them in this machine's memory
)

// withKeys sets the round, and the number of keys. That is lower for large values, which take long
// to store.
func (t Traffic) withKeys() Traffic {
	t.Round = *roundFlag
	t.Keys = max(1, min(*keysFlag, usualDataBytes/t.ValueBytes))
	if isGiven("keys") {
		if t.Keys = max(1, min(*keysFlag, maxDataBytes/t.ValueBytes)); t.Keys < *keysFlag {
			fmt.Fprintf(os.Stderr, "bench: workload %s has room for only %d keys\n", t.Name, t.Keys)
		}
	}
	if testing.Short() {
		t.Keys = min(t.Keys, 300)
	}
	return t
}

func isGiven(name string) (given bool) {
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	return given
}

// usualMemberBytes is the size of each member's group, unless the workloads need more.
const usualMemberBytes = 256 << 20

// memberBytes returns a size of each member's group into which the keys of all workloads fit. It
// leaves as much again for copies, and for uneven shares of the ring.
func memberBytes(workloads []Traffic, members int) int64 {
	const entryBytes = 200 // at most, besides the key and the value
	var sum int64
	for _, t := range workloads {
		sum += int64(t.Keys) * int64(t.KeyBytes+t.ValueBytes+entryBytes)
	}
	return max(usualMemberBytes, 2*sum/int64(members))
}

// generator makes the keys and values of some Traffic. They are the same in each process.
type generator struct {
	Traffic
	keys  []string  // from the most to the least popular
	sums  []float64 // of the weights of the keys up to each one
	noise []byte    // the value of key i has the bytes from i on
}

func newGenerator(t Traffic) *generator {
	g, sum := &generator{Traffic: t, noise: make([]byte, t.Keys+t.ValueBytes)}, 0.0
	rand.NewChaCha8([32]byte{}).Read(g.noise)
	for i := range t.Keys {
		sum += math.Pow(float64(i+1), -t.Alpha)
		g.keys, g.sums = append(g.keys, g.key(uint64(i))), append(g.sums, sum)
	}
	return g
}

// key has the workload's name, because the workloads use one cluster.
func (g *generator) key(number uint64) string {
	key := fmt.Sprintf("%s:%x:%d", g.Name, number, g.Round)
	return key + strings.Repeat("k", max(0, g.KeyBytes-len(key)))
}

// draw returns the number of a key. Package rand has no Zipf's law for exponents up to 1.
func (g *generator) draw() int {
	i, _ := slices.BinarySearch(g.sums, rand.Float64()*g.sums[g.Keys-1])
	return i
}

// body is what follows the stamp in each value of key i.
func (g *generator) body(i int) []byte { return g.noise[i : i+g.ValueBytes-stampBytes] }

// verify fails unless a value is one of key i.
func (g *generator) verify(i int, value []byte) error {
	if len(value) != g.ValueBytes || !bytes.Equal(value[stampBytes:], g.body(i)) {
		return fmt.Errorf("key %s has a wrong value of %d bytes", g.keys[i], len(value))
	}
	return nil
}

func TestOnlyTheValuesOfAKeyAreRight(t *testing.T) {
	g := newGenerator(Traffic{Keys: 2, ValueBytes: 100})
	value := slices.Concat(make([]byte, stampBytes), g.body(1))
	if err := g.verify(1, value); err != nil {
		t.Error(err)
	}
	if g.verify(0, value) == nil || g.verify(1, value[:99]) == nil {
		t.Error("the value of another key or a short value passes")
	}
}

func TestKeysAreDrawnByZipfsLaw(t *testing.T) {
	g, first := newGenerator(Traffic{Keys: 2, Alpha: 0.5}), 0
	for range 100_000 {
		first += 1 - g.draw()
	}
	if want := 100_000 / (1 + math.Sqrt(0.5)); math.Abs(float64(first)-want) > 1500 {
		t.Errorf("the first key was drawn %d times, want about %.0f", first, want)
	}
}

func TestPlacementDependsOnlyOnTheRound(t *testing.T) {
	// placement returns the owners of the hottest keys in a new cluster.
	placement := func(round int) string {
		members := make([]hashring.Member, 3)
		for i := range members {
			c, err := newNodeClient(Setup{Name: memberName(i), IP: "127.0.0.1"})
			must(t, err)
			members[i].Name = c.node.Self().Name
			must(t, c.node.Close())
		}
		ring := hashring.New(members...)
		var owners []int
		for _, key := range newGenerator(Traffic{Name: "14", Keys: 10, Round: round}).keys {
			owners = append(owners, ring.Owner(hashring.Hash(remoteGroup, key)))
		}
		return fmt.Sprint(owners)
	}
	first := placement(1)
	if again := placement(1); again != first {
		t.Errorf("two clusters of one round have the placements %s and %s", first, again)
	}
	if placement(2) == first {
		t.Errorf("two rounds have the placement %s", first)
	}
}
