package journal

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Probe is a journal with the view of its readers.
type Probe struct {
	l        *Journal
	Reserved int
}

func NewProbe(most int, now time.Time) *Probe {
	return &Probe{l: New(most, now, NoAbsences)}
}

func (l *Probe) Add(w Write, now time.Time) { grown, _ := l.l.Add(w, now); l.Reserved += grown }
func (l *Probe) Bytes() int                 { return l.l.bytes }

func (l *Probe) EndChunk() { l.l.EndChunk() }

func (l *Probe) Resize(most int) { l.Reserved += l.l.Resize(most) }

// SetAway says when the first and the latest absence began.
func (l *Probe) SetAway(first, latest time.Time) {
	l.l.away = func() Absences { return Absences{first.Sub(l.l.born), latest.Sub(l.l.born)} }
}

func (l *Probe) Read(from, needed time.Time, bytes int) (writes []Write, lost uint64) {
	part, _ := l.l.Read(Window{from, needed}, &Room{bytes, bytes})
	for _, w := range part.GetWrites() {
		writes = append(writes, Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
	}
	return writes, part.GetLost()
}

// Drops returns which old values a member drops that has been away since a time.
func (l *Probe) Drops(since time.Time, bytes int) func(key string) bool {
	part, _ := l.l.Read(Window{since, since}, &Room{bytes, bytes})
	var recorded Filter
	for _, w := range part.GetWrites() {
		if sum := xxhash.Sum64(w.Key); w.Prefix {
			recorded.hashes = append(recorded.hashes, prefixHash(sum))
			recorded.addLength(uint32(len(w.Key)))
		} else {
			recorded.hashes = append(recorded.hashes, keyHash(sum))
		}
	}
	slices.Sort(recorded.hashes)
	keys := DecodeFilter(part.GetFilter())
	return func(key string) bool {
		return recorded.Has(key) || part.GetLost() != 0 && (keys == nil || keys.Has(key))
	}
}
