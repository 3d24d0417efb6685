package journal_test

import (
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
)

var born = time.Unix(1e9, 0)

func second(i int) time.Time { return born.Add(time.Duration(i) * time.Second) }

// filled returns a journal with a write in each second. The version of a write is its second.
func filled(most, writes int) *journal.Probe {
	l := journal.NewProbe(most, born)
	for i := 1; i <= writes; i++ {
		l.Add(journal.Write{Key: "key" + strconv.Itoa(i), Version: uint64(i)}, second(i))
	}
	return l
}

func TestJournalReturnsTheWritesFromATimeOn(t *testing.T) {
	l := filled(1<<20, 5)
	more := []journal.Write{{Version: 6, Prefix: true}, {Key: "\x00\xff", Version: 7, Prefix: true}, {Key: strings.Repeat("k", 70_000), Version: 8}}
	for _, w := range more {
		l.Add(w, second(6))
	}
	writes, lost := l.Read(second(5), second(5), 1<<20)
	if want := append([]journal.Write{{Key: "key5", Version: 5}}, more...); lost != 0 || !slices.Equal(writes, want) {
		t.Errorf("got %.100v, and the lost version %d", writes, lost)
	}
}

func TestReadingManyChunksCopiesEachWriteOnce(t *testing.T) {
	const count = 2000
	l := journal.NewProbe(1<<20, born)
	for i := range count {
		l.Add(journal.Write{Key: "key", Version: uint64(i)}, second(i))
		l.EndChunk()
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	writes, _ := l.Read(born, born, 1<<20)
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / count; len(writes) != count || each > 2000 {
		t.Errorf("%d writes, and %d bytes were allocated for each", len(writes), each)
	}
}

func TestJournalReportsLostWrites(t *testing.T) {
	const most, count = 100_000, 50_000
	l := filled(most, count)
	if l.Bytes() > most {
		t.Errorf("it takes %d bytes, want at most %d", l.Bytes(), most)
	}
	for _, room := range []int{1 << 20, most / 2} {
		writes, lost := l.Read(born, born, room)
		if len(writes) == 0 || lost != writes[0].Version-1 || writes[len(writes)-1].Version != count || len(writes) > room/20 {
			t.Errorf("room for %d bytes: %d writes after the lost version %d", room, len(writes), lost)
		}
	}
	if _, lost := l.Read(born, second(count-100), 1<<20); lost != 0 {
		t.Errorf("the version %d is lost, but it is from before the time that is needed", lost)
	}
}

func TestJournalIsNotFilledByHotKeys(t *testing.T) {
	const keys, count = 1000, 100_000
	l := journal.NewProbe(1<<20, born)
	for i := range count {
		l.Add(journal.Write{Key: "key" + strconv.Itoa(i%keys), Version: uint64(i)}, second(i))
	}
	l.Add(journal.Write{Key: "key0", Version: 1}, second(count)) // it arrives late
	writes, lost := l.Read(second(count-keys), born, 1<<20)
	if len(writes) != keys || lost != 0 || writes[0].Version != count-keys {
		t.Errorf("%d writes after the lost version %d; the first is %v", len(writes), lost, writes[0])
	}
}

// Members that pass their journals on to each other would double such records with each answer.
func TestJournalMergesWritesOfAKeyThatIsAlsoAPrefix(t *testing.T) {
	const count = 100
	l := journal.NewProbe(1<<20, born)
	for i := 1; i <= count; i++ {
		l.Add(journal.Write{Key: "user/1", Version: uint64(i), Prefix: i%2 == 0}, second(i))
	}
	writes, _ := l.Read(born, born, 1<<20)
	want := []journal.Write{
		{Key: "user/1", Version: count - 1},
		{Key: "user/1", Version: count, Prefix: true},
	}
	if !slices.Equal(writes, want) {
		t.Errorf("the journal has %d writes that begin with %v, want %v", len(writes), writes[:2], want)
	}
}

func TestJournalKeepsOwnWritesApart(t *testing.T) {
	l := journal.NewProbe(1<<20, born)
	l.Add(journal.Write{Key: "key", Version: 1, IsOwn: true}, second(1))
	l.Add(journal.Write{Key: "key", Version: 8}, second(2))
	l.Add(journal.Write{Key: "key", Version: 3, IsOwn: true}, second(3))
	l.Add(journal.Write{Key: "key", Version: 9}, second(4))
	writes, _ := l.Read(born, born, 1<<20)
	if want := []journal.Write{{Key: "key", Version: 3}, {Key: "key", Version: 9}}; !slices.Equal(writes, want) {
		t.Errorf("the journal has %v, want %v", writes, want)
	}
}

func TestJournalReservesMemoryBeyondMinimum(t *testing.T) {
	smallest := journal.BytesFor(0)
	for _, most := range []int{smallest, journal.BytesFor(1 << 20), journal.BytesFor(16 << 20)} {
		l := journal.NewProbe(most, born)
		for i := range 100_000 {
			l.Add(journal.Write{Key: "key" + strconv.Itoa(i), Version: uint64(i)}, second(i))
			want := max(l.Bytes()-smallest, 0)
			if l.Bytes() > most || l.Reserved > want || l.Reserved < want-1<<10 {
				t.Fatalf("a journal of %d bytes takes %d and reserves %d", most, l.Bytes(), l.Reserved)
			}
		}
	}
}
