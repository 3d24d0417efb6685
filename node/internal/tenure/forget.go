package tenure

import (
	"math"
	"slices"
	"time"
)

// A log that is full forgets its oldest writes in steps. So what a member must drop grows with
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
	// The hashes take one part in hashShare of a log, and each bitmap one in bitmapShare.
	hashShare   = 8
	bitmapShare = 4

	// nobody is the beginning of an absence if no member is away.
	nobody = time.Duration(math.MaxInt64)
)

// absences says when the first and the latest of the present absences began, in the time of a log.
// A wrong time costs values, but never keeps an old one.
type absences struct{ first, latest time.Duration }

// absencesAfter returns the absences for a log that was born at a time. While this member is alone,
// all others have been away from the start.
func (s *state) absencesAfter(born, now time.Time) absences {
	away := absences{nobody, nobody}
	if s.wasAlone || s.any(func(m *member) bool { return m.missed.unmet != 0 && m.awaitsLogs(now) }) {
		away = absences{}
	}
	for _, m := range s.members {
		since := m.missed.since.Sub(born)
		switch {
		case !m.awaitsLogs(now):
		case away.first == nobody:
			away = absences{since, since}
		default:
			away = absences{min(away.first, since), max(away.latest, since)}
		}
	}
	return away
}

// forgetLocked takes the step that costs absent members least. The log must have two chunks.
func (l *log) forgetLocked(away absences) {
	old, hashes := l.chunks[:len(l.chunks)-1], 0
	hashed, recorded, pinned, bitmap := -1, -1, -1, -1 // the oldest chunks that each step applies to
	for i, c := range slices.Backward(old) {
		hashes += len(c.keys.hashes)
		switch {
		case len(c.keys.hashes) > 0:
			hashed = i
		case len(c.keys.bitmap) > l.bitmapBytesLocked(), c.keys.bitmap != nil && (c.last < away.first || l.followsBitmapLocked(i)):
			bitmap = i
		case c.keys.bitmap != nil:
		case l.spansLocked(i, away.first) || l.spansLocked(i, away.latest):
			pinned = i
		default:
			recorded = i
		}
	}
	switch {
	case bitmap >= 0:
		l.compressLocked(bitmap, away)
	case hashed >= 0 && (recorded < 0 || hashes*hashBytes > l.most/hashShare):
		l.compressLocked(hashed, away)
	case recorded >= 0:
		l.hashLocked(recorded)
	case pinned >= 0:
		l.hashLocked(pinned)
	default:
		l.loseLocked(1)
	}
}

func (l *log) bitmapBytesLocked() int { return max(l.most/bitmapShare, 1) }

func (l *log) followsBitmapLocked(i int) bool { return i > 0 && l.chunks[i-1].keys.bitmap != nil }

// spansLocked reports whether chunk i is the first one with writes from a time on.
func (l *log) spansLocked(i int, at time.Duration) bool {
	before := l.lost.last
	if i > 0 {
		before = l.chunks[i-1].last
	}
	return before < at && at <= l.chunks[i].last
}

// hashLocked replaces the records of chunk i with the hashes of their keys.
func (l *log) hashLocked(i int) {
	c, count := &l.chunks[i], 0
	for range c.since(math.MinInt64) {
		count++
	}
	l.bytes -= c.bytes()
	c.keys.hashes = make([]uint32, 0, count)
	for r := range c.since(math.MinInt64) {
		c.keys.add(r)
	}
	c.records = nil
	l.bytes += c.bytes()
	if count == 0 { // see endChunkLocked
		l.chunks = slices.Delete(l.chunks, i, i+1)
	}
}

// compressLocked moves the keys of chunk i into a bitmap, or loses them if nobody needs them.
func (l *log) compressLocked(i int, away absences) {
	c := &l.chunks[i]
	if c.last < away.first {
		l.loseLocked(i + 1)
		return
	}
	l.bytes -= c.bytes()
	if l.followsBitmapLocked(i) {
		before := &l.chunks[i-1]
		l.bytes -= before.bytes()
		before.keys.join(&c.keys)
		before.absorb(c.extent)
		l.chunks, c = slices.Delete(l.chunks, i, i+1), before
	}
	c.keys.compress(l.bitmapBytesLocked())
	l.bytes += c.bytes()
}

// loseLocked loses the oldest chunks.
func (l *log) loseLocked(count int) {
	for _, c := range l.chunks[:count] {
		l.bytes -= c.bytes()
		l.lost.absorb(c.extent)
	}
	l.chunks = slices.Delete(l.chunks, 0, count)
}
