package journal_test

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
)

// writer adds writes to a journal, one in each second.
type writer struct {
	*journal.Probe
	now int
}

func (w *writer) write(key string, prefix bool) {
	w.now++
	w.Add(journal.Write{Key: key, Version: uint64(w.now), Prefix: prefix}, second(w.now))
}

func (w *writer) writeMany(name string, count int) {
	for i := range count {
		w.write(name+strconv.Itoa(i), false)
	}
}

// dropped returns how many of the keys of writeMany a member drops.
func dropped(drops func(string) bool, name string, count int) (n int) {
	for i := range count {
		if drops(name + strconv.Itoa(i)) {
			n++
		}
	}
	return n
}

func TestJournalDropsAreProportionalToMissedWrites(t *testing.T) {
	const sessions, product = 1000, "product:0000000000:"
	for missed, most := range map[int]int{12_000: 0, 25_000: 0, 120_000: 50, 400_000: 350, 1_200_000: 870} {
		if missed > 25_000 && !testenv.IsLong() {
			continue
		}
		w := writer{Probe: journal.NewProbe(journal.BytesFor(8<<20), born)}
		w.writeMany("long ago", 300_000)
		w.write("", true)
		w.writeMany("session", sessions)
		since := second(w.now + 1)
		w.SetAway(since, since)
		w.writeMany(product, missed)
		drops := w.Drops(since, 32<<20)
		if n := dropped(drops, product, missed); n != missed {
			t.Errorf("it drops %d of %d keys that were written", n, missed)
		}
		n := dropped(drops, "session", sessions)
		if t.Logf("%d writes cost %d of %d other keys", missed, n, sessions); n > most {
			t.Errorf("want at most %d", most)
		}
	}
}

func TestJournalLongAbsenceBarelyAffectsNextOne(t *testing.T) {
	w := writer{Probe: journal.NewProbe(journal.BytesFor(1<<20), born)}
	w.SetAway(second(1), second(1))
	w.writeMany("before", 200_000)
	since := second(w.now + 1)
	w.SetAway(second(1), since)
	w.writeMany("missed", 8000)
	if n := dropped(w.Drops(since, 32<<20), "before", 1000); n > 30 {
		t.Errorf("it drops %d of 1000 keys", n)
	}
}

func TestJournalOversizedReplyFallsBackToKeys(t *testing.T) {
	w := writer{Probe: journal.NewProbe(1<<20, born)}
	w.writeMany("missed", 10_000)
	drops := w.Drops(born, 50_000)
	if missed, others := dropped(drops, "missed", 10_000), dropped(drops, "other", 1000); missed != 10_000 || others > 30 {
		t.Errorf("it drops %d of 10000 keys that were written, and %d of 1000 others", missed, others)
	}
}

// Whatever a journal takes for the absences, and however it is resized, a member drops each key
// that was written or removed since it went away.
func FuzzJournalForgetsNoWrite(f *testing.F) {
	for seed := range testenv.Size[uint64](5, 30) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		random, most := rand.New(rand.NewPCG(seed, 0)), 16<<10
		w, keys := writer{Probe: journal.NewProbe(most, born)}, []string{""}
		prefixEvery := 20 << random.IntN(10)
		for range 10_000 {
			switch key := strconv.Itoa(w.now) + strings.Repeat("/", random.IntN(100)); {
			case random.IntN(1000) == 0:
				w.SetAway(second(random.IntN(w.now/4+1)), second(w.now))
			case random.IntN(2000) == 0:
				most = 16<<10 + random.IntN(100<<10)
				w.Resize(most)
			case random.IntN(prefixEvery) == 0:
				w.write(key, true)
				keys = append(keys, key+"removed")
			default:
				w.write(key, false)
				keys = append(keys, key)
			}
			if w.Bytes() > most {
				t.Fatalf("a journal of %d bytes takes %d", most, w.Bytes())
			}
		}
		for range 5 {
			since := 1 + random.IntN(w.now)
			drops := w.Drops(second(since), 1<<random.IntN(20))
			for _, key := range keys[since:] {
				if !drops(key) {
					t.Fatalf("a member that is away since %d keeps %q", since, key)
				}
			}
		}
	})
}

func TestJournalForgottenPurgeDropsAllKeys(t *testing.T) {
	w := writer{Probe: journal.NewProbe(16<<10, born)}
	w.SetAway(born, born)
	w.write("", true)
	w.writeMany("missed", 3000)
	if n := dropped(w.Drops(born, 1<<20), "other", 100); n != 100 {
		t.Errorf("it drops %d of 100 keys", n)
	}
}
