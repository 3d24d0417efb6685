package journal

import (
	"math"
	"slices"
	"time"
)

// A journal that is full forgets its oldest writes in steps. So what a member must drop grows with
// what it has missed:
//
//  1. A chunk keeps only a hash of each key. The member drops these keys, whatever their versions.
//  2. If a member is away that needs the chunk, the hashes go into a bitmap. The fuller that is,
//     the more other keys the member drops.
//  3. Else the chunk is lost. A member that needs it all the same drops all its older values.
//
// The chunk in which an absence begins keeps its records, and a new bitmap begins after it. So the
// writes from before the absence cost the member nothing.

const (
	// The hashes take one part in hashShare of a journal, and each bitmap one in bitmapShare.
	hashShare   = 8
	bitmapShare = 4

	// nobody is the beginning of an absence if no member is away.
	nobody = time.Duration(math.MaxInt64)
)

// Absences says when the first and the latest of the present absences began, counted from
// Journal.Born. A wrong time costs entries, but never keeps a stale one.
type Absences struct{ first, latest time.Duration }

// NoAbsences returns the Absences if no member is away.
func NoAbsences() Absences { return Absences{nobody, nobody} }

// Add adds an absence that began at a time.
func (a *Absences) Add(since time.Duration) {
	if a.first == nobody {
		*a = Absences{since, since}
	}
	*a = Absences{min(a.first, since), max(a.latest, since)}
}

// forgetLocked takes the step that costs absent members least. The journal must have two chunks.
func (j *Journal) forgetLocked(away Absences) {
	old, hashes := j.chunks[:len(j.chunks)-1], 0
	hashed, recorded, pinned, bitmap := -1, -1, -1, -1 // the oldest chunks that each step applies to
	for i, c := range slices.Backward(old) {
		hashes += len(c.keys.hashes)
		switch {
		case len(c.keys.hashes) > 0:
			hashed = i
		case c.keys.bitmap != nil:
			isTooLarge := len(c.keys.bitmap) > j.bitmapBytesLocked()
			if isTooLarge || c.last < away.first || j.followsBitmapLocked(i) {
				bitmap = i
			}
		case j.spansLocked(i, away.first) || j.spansLocked(i, away.latest):
			pinned = i
		default:
			recorded = i
		}
	}
	switch {
	case bitmap >= 0:
		j.compressLocked(bitmap, away)
	case hashed >= 0 && (recorded < 0 || hashes*hashBytes > j.most/hashShare):
		j.compressLocked(hashed, away)
	case recorded >= 0:
		j.hashLocked(recorded)
	case pinned >= 0:
		j.hashLocked(pinned)
	default:
		j.loseLocked(1)
	}
}

func (j *Journal) bitmapBytesLocked() int { return max(j.most/bitmapShare, 1) }

func (j *Journal) followsBitmapLocked(i int) bool { return i > 0 && j.chunks[i-1].keys.bitmap != nil }

// spansLocked reports whether chunk i is the first one with writes from a time on.
func (j *Journal) spansLocked(i int, at time.Duration) bool {
	before := j.lost.last
	if i > 0 {
		before = j.chunks[i-1].last
	}
	return before < at && at <= j.chunks[i].last
}

// hashLocked replaces the records of chunk i with the hashes of their keys.
func (j *Journal) hashLocked(i int) {
	c, count := &j.chunks[i], 0
	for range c.since(math.MinInt64) {
		count++
	}
	j.bytes -= c.bytes()
	c.keys.hashes = make([]uint32, 0, count)
	for r := range c.since(math.MinInt64) {
		c.keys.add(r)
	}
	c.records = nil
	j.bytes += c.bytes()
	if count == 0 { // see endChunkLocked
		j.chunks = slices.Delete(j.chunks, i, i+1)
	}
}

// compressLocked moves the keys of chunk i into a bitmap, or loses them if nobody needs them.
func (j *Journal) compressLocked(i int, away Absences) {
	c := &j.chunks[i]
	if c.last < away.first {
		j.loseLocked(i + 1)
		return
	}
	j.bytes -= c.bytes()
	if j.followsBitmapLocked(i) {
		before := &j.chunks[i-1]
		j.bytes -= before.bytes()
		before.keys.join(&c.keys)
		before.absorb(c.extent)
		j.chunks = slices.Delete(j.chunks, i, i+1)
		c = before
	}
	c.keys.compress(j.bitmapBytesLocked())
	j.bytes += c.bytes()
}

// loseLocked loses the oldest chunks.
func (j *Journal) loseLocked(count int) {
	for _, c := range j.chunks[:count] {
		j.bytes -= c.bytes()
		j.lost.absorb(c.extent)
	}
	j.chunks = slices.Delete(j.chunks, 0, count)
}
