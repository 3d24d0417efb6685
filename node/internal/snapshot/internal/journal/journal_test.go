package journal_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/journal"
)

// Each byte of the input is a write, or a change of the limit.
func FuzzJournalHasEachWriteOrReportsItsLoss(f *testing.F) {
	f.Add([]byte("the same keys, and the same keys again"), uint8(3))
	f.Add([]byte(strings.Repeat("abcdefghijklmnopqrstuvwxyz\xff0123456789\xf0", 20)), uint8(200))
	f.Fuzz(func(t *testing.T, steps []byte, from uint8) {
		j := journal.New(2000)
		var all []journal.Write
		for i, step := range steps {
			if step >= 0xf0 {
				j.Resize(int(step-0xf0) * 200)
				continue
			}
			key := strings.Repeat("k", int(step/2))
			all = append(all, journal.Write{Key: key, IsPrefix: step%2 == 1, Version: uint64(i * 7 % 11), At: int64(i + 1)})
			j.Add(all[len(all)-1])
		}
		writes, lost := j.Since(int64(from))
		kept := slices.Collect(writes)
		for _, w := range all {
			covers := func(k journal.Write) bool {
				return k.Key == w.Key && k.IsPrefix == w.IsPrefix && k.Version >= w.Version && k.At >= w.At
			}
			if w.At >= int64(from) && w.At > lost && !slices.ContainsFunc(kept, covers) {
				t.Fatalf("%+v is missing, but only the writes up to %d are lost", w, lost)
			}
		}
	})
}

func TestRepeatedKeysDoNotFillAJournal(t *testing.T) {
	j := journal.New(journal.BytesFor(0))
	for i := range 10_000 {
		j.Add(journal.Write{Key: fmt.Sprint(i % 10), IsPrefix: i%20 < 10, At: int64(i + 1)})
	}
	if writes, lost := j.Since(0); lost != 0 || len(slices.Collect(writes)) != 20 {
		t.Errorf("it has %d writes, and has lost those up to %d", len(slices.Collect(writes)), lost)
	}
}

func TestJournalReservesAtMostItsLimit(t *testing.T) {
	const limit = 64 << 10
	j, reserved := journal.New(limit), 0
	for i := range 10_000 {
		reserved += j.Add(journal.Write{Key: fmt.Sprint(i), At: int64(i + 1)})
	}
	if reserved < limit/2 || reserved > limit {
		t.Errorf("it has reserved %d bytes with a limit of %d", reserved, limit)
	}
	if reserved += j.Resize(journal.BytesFor(0)); reserved != 0 {
		t.Errorf("the smallest journal has reserved %d bytes", reserved)
	}
}
