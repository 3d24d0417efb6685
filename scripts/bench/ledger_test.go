package bench

import (
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"unsafe"
)

// ledger knows which updates of a shop have finished. All its replicas map it from one file, so
// they learn of an update at once, and without a message that would slow them down.
type ledger struct {
	finished atomic.Uint32 // counts the updates
	_        [60]byte      // each request reads finished, so nothing else may be in its cache line

	reads, oldPages atomic.Uint64

	products   [shopCategories * listLength]lastUpdate
	categories [shopCategories]lastUpdate
}

// lastUpdate is the highest version of a row that an update has finished with. Its lower half says
// how many updates had finished then.
type lastUpdate struct{ atomic.Uint64 }

func (u *lastUpdate) raise(version int, finished uint32) {
	for next := uint64(version)<<32 | uint64(finished); ; {
		if last := u.Load(); last >= next || u.CompareAndSwap(last, next) {
			return
		}
	}
}

// outdates reports whether the update is newer than a version, and among the first finished ones.
// It forgets earlier updates of the row, so it may miss an old version. It blames no new one.
func (u *lastUpdate) outdates(version, finished uint32) bool {
	last := u.Load()
	return uint32(last>>32) > version && uint32(last) <= finished
}

// mapLedger maps a file until the process ends. It creates the file if that is missing.
func mapLedger(file string) (*ledger, error) {
	memory, err := mapFile(file, unsafe.Sizeof(ledger{}))
	return (*ledger)(memory), err
}

// finish is called when the database has a change, and the cache has confirmed its removals. If a
// shop makes none, its pages are old from the commit on.
func (l *ledger) finish(c change) {
	finished := l.finished.Add(1)
	l.products[c.product].raise(c.version, finished)
	if c.toVersion > 0 {
		l.categories[c.to].raise(c.toVersion, finished)
	}
}

// isOld reports whether a page lacks one of the first finished updates.
func (l *ledger) isOld(p page, finished uint32) bool {
	category, version := p.source(0)
	old := l.categories[category].outdates(version, finished)
	for i, n := 1, p.sources(); i < n && !old; i++ {
		id, version := p.source(i)
		old = l.products[id].outdates(version, finished)
	}
	return old
}

// isOldList is isOld for a list.
func (l *ledger) isOldList(of list, finished uint32) bool {
	if l.categories[of.Category].outdates(uint32(of.Version), finished) {
		return true
	}
	return slices.ContainsFunc(of.Products, func(p product) bool { return l.isOldRow(p, finished) })
}

// isOldRow is isOld for a row.
func (l *ledger) isOldRow(p product, finished uint32) bool {
	return l.products[p.ID].outdates(uint32(p.Version), finished)
}

func TestAPageIsOldIfItLacksAnUpdateThatHadFinished(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ledger")
	writer, err := mapLedger(file)
	if err != nil {
		t.Fatal(err)
	}
	reader, err := mapLedger(file)
	if err != nil {
		t.Fatal(err)
	}
	writer.finish(change{product: 7, version: 2, from: 3, to: 3})
	writer.finish(change{product: 7, version: 1, from: 3, to: 3}) // overtaken
	writer.finish(change{product: 8, version: 1, from: 4, to: 5, toVersion: 1})
	for name, test := range map[string]struct {
		list     list
		finished uint32
		old      bool
	}{
		"the new price":      {list{3, 0, []product{{ID: 6}, {ID: 7, Version: 2}}}, 3, false},
		"an old price":       {list{3, 0, []product{{ID: 6}, {ID: 7, Version: 1}}}, 3, true},
		"during the update":  {list{3, 0, []product{{ID: 6}, {ID: 7, Version: 1}}}, 0, false},
		"a product has left": {list{4, 0, []product{{ID: 8}}}, 3, true},
		"an arrival lacks":   {list{5, 0, nil}, 3, true},
		"it has arrived":     {list{5, 1, []product{{ID: 8, Version: 1}}}, 3, false},
	} {
		if old := reader.isOld(test.list.render(), test.finished); old != test.old {
			t.Errorf("%s: old is %t, want %t", name, old, test.old)
		}
		if old := reader.isOldList(test.list, test.finished); old != test.old {
			t.Errorf("%s, as a list: old is %t, want %t", name, old, test.old)
		}
	}
}
