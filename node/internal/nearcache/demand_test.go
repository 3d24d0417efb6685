package nearcache_test

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// borrowedShare reads and writes a key in a random order. It returns the share of the fetches that
// have borrowed it.
func borrowedShare(owner, b *member, reads, writes int) float64 {
	random := rand.New(rand.NewPCG(1, 2))
	var fetches, borrowed float64
	var version uint64
	for range 5000 {
		switch {
		case random.IntN(reads+writes) < writes:
			owner.write("k")
			version++
		case b.serves("k"):
		case b.IsWorthBorrowing("k"):
			b.borrow(owner, "k")
			borrowed++
			fetches++
		default:
			b.NoteUnlent("k", version)
			fetches++
		}
	}
	return borrowed / fetches
}

func TestDemandBorrowsReadHeavyKey(t *testing.T) {
	for _, test := range []struct {
		reads, writes int
		least, most   float64
	}{{1, 10, 0.02, 0.15}, {1, 2, 0.02, 0.25}, {2, 1, 0.75, 1}, {10, 1, 1, 1}} {
		inPair(t, func(_ *cluster, owner, b *member) {
			got := borrowedShare(owner, b, test.reads, test.writes)
			if t.Logf("%+v: %.2f", test, got); got < test.least || got > test.most {
				t.Errorf("%+v: %.2f of the fetches borrow the key", test, got)
			}
		})
	}
}

func TestDemandBorrowsAKeyAgainSoonAfterItsWritesHaveEnded(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		borrowedShare(owner, b, 1, 10)
		time.Sleep(nearcache.ScoreFor + time.Second)
		for range 100 {
			if !b.IsWorthBorrowing("k") {
				t.Fatal("the key still counts as written too often")
			}
		}
	})
}

// dropUnused has a member drop a copy of each key that it has never served.
func dropUnused(b *member, keys int) {
	for i := range keys {
		b.NoteDropped(strconv.Itoa(i), false)
	}
}

// newKeysBorrowed returns how many of 1,000 keys that it has never met a member would borrow.
func newKeysBorrowed(b *member) (count int) {
	for i := range 1000 {
		if b.IsWorthBorrowing("new" + strconv.Itoa(i)) {
			count++
		}
	}
	return count
}

func TestDemandBacksOffAfterUnusedCopies(t *testing.T) {
	inPair(t, func(_ *cluster, _, b *member) {
		if dropUnused(b, 30); newKeysBorrowed(b) > 200 {
			t.Errorf("%d of 1,000 new keys are borrowed", newKeysBorrowed(b))
		}
	})
}

func TestDemandIsNotSuppressedByAFewKeysWithManyWrites(t *testing.T) {
	inPair(t, func(_ *cluster, _, b *member) {
		for range 100 {
			dropUnused(b, 3)
		}
		if got := newKeysBorrowed(b); got < 950 {
			t.Errorf("%d of 1,000 new keys are borrowed", got)
		}
	})
}

func TestDemandBorrowsKeysAgainAsSoonAsTheirFetchesRepeat(t *testing.T) {
	inPair(t, func(_ *cluster, _, b *member) {
		dropUnused(b, 30)
		for i := range 40 {
			b.NoteUnlent("read"+strconv.Itoa(i), 1)
			b.NoteUnlent("read"+strconv.Itoa(i), 1)
		}
		if got := newKeysBorrowed(b); got < 900 {
			t.Errorf("%d of 1,000 new keys are borrowed", got)
		}
	})
}
