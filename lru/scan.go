package lru

import (
	"iter"
	"unsafe"
)

// Scan returns an iterator over the keys and versions of all entries, in no particular order. Use
// it to find a few entries among millions: it does not allocate, and is about eight times as fast
// as [Cache.All].
//
// Each key keeps a large chunk in memory, so clone it if you retain it for long. No lock is held
// while the loop body runs, so it may call any method. An entry that stays in the cache is yielded
// at least once. Duplicates and expired entries may be yielded too.
func (c *Cache) Scan() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		visit := func(r recordRef) bool {
			key := r.keyBytes() // is never written again, so it can be a string
			return yield(unsafe.String(unsafe.SliceData(key), len(key)), r.version(c.versionBase))
		}
		for done := noBanks; done != c.index.all.Load(); { // Resize may replace the banks meanwhile
			done = c.index.all.Load()
			banks := done.banks()
			for i := range banks {
				if !c.index.scan(&banks[i], visit) {
					return
				}
			}
		}
	}
}

// scan calls visit with the records of a bank until that returns false. If the table is replaced
// meanwhile, it starts again with the new one.
func (x *index) scan(bk *bank, visit func(recordRef) bool) bool {
	for {
		t := bk.table()
		if !x.scanTable(t, visit) {
			return false
		}
		if bk.table().is(t) {
			return true
		}
	}
}

// scanAhead is how many buckets before their turn the records of a bucket are prefetched. Records
// are all over the memory, and waiting for each would be most of the time.
const scanAhead = 2

func (x *index) scanTable(t table, visit func(recordRef) bool) bool {
	for b := range t.buckets {
		if next := b + scanAhead; next < len(t.buckets) {
			x.prefetchRecords(&t.buckets[next])
		}
		for i := range t.buckets[b].slots {
			word := &t.buckets[b].slots[i]
			s, r := x.read(word, slot(word.Load()).tag())
			if s != 0 && !visit(r) {
				return false
			}
		}
	}
	return true
}

func (x *index) prefetchRecords(b *bucket) {
	for i := range b.slots {
		s := slot(b.slots[i].Load())
		if ch := x.chunks.get(s.id()); ch != nil {
			ch.prefetch(s.off(), 1) // checks the offset: the ID may have passed to a shorter chunk
		}
	}
}
