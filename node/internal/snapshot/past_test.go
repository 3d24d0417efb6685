package snapshot

import "testing"

// A process that was empty at 100 has no value that could lack the writes of an earlier one.
func TestMergedPastLacksWhatEitherLacks(t *testing.T) {
	const id = 1
	for name, c := range map[string]struct {
		born, seen             int64
		oldKnows, reach, lacks bool
	}{
		"born before the empty one":                 {born: 50, seen: 60, oldKnows: true},
		"born before it, and only learned of later": {born: 50, seen: 150, oldKnows: true},
		"born after it":                             {born: 120, seen: 150, oldKnows: true, lacks: true},
		"born after it, and met by it":              {born: 120, seen: 150, oldKnows: true, reach: true},
		"unknown to the old values":                 {born: 50, lacks: true},
	} {
		for _, intoOld := range []bool{false, true} {
			old, reach := newPast(10), make(map[uint64]int64)
			if c.oldKnows {
				old.known[id] = known{c.born, c.seen}
			}
			if c.reach {
				reach[id] = c.seen
			}
			p, other := newPast(100), decodePast(old.encode(200), 200)
			if intoOld {
				p, other = other, p
			}
			if p.merge(other, reach); p.lacks(id, c.born) != c.lacks {
				t.Errorf("%s, merged into the old one %v: lacks is %v", name, intoOld, !c.lacks)
			}
		}
	}
}
