package auth

import (
	"encoding/binary"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxSessions limits the sessions that are remembered from one memorySpan, and so their memory
	// to about 16 MiB.
	maxSessions = 1 << 16

	// maxWrites limits the writes that are remembered one by one, and so their memory to about 24
	// MiB.
	maxWrites = 1 << 20

	// fewWrites is how many writes of a session are remembered one by one. Most signers, such as
	// commands, write once or twice and end. A session for each would take ten times the memory.
	fewWrites = 8

	// maxMissing limits the numbers of a session that may still arrive. It is four times as many as
	// a Client has connections.
	maxMissing = 1024

	// replaySpan is how long after its time a signature can be valid. If a body arrives slowly, its
	// signature is verified late.
	replaySpan = 2 * authWindow

	// memorySpan is how long a signature can be valid after it was seen. Its time may be ahead of
	// this clock.
	memorySpan = replaySpan + authWindow

	// writesSpanMillis is the span of signature times that are forgotten together, in ms.
	writesSpanMillis = int64(10 * time.Second / time.Millisecond)
)

var (
	errReplay     = errors.New("rejected a replay of a signed request")
	errManyWrites = errors.New("request signature is too old for replay protection at the current write rate; retry with a new signature, and check for clock skew")
)

// replays remembers which signed writes were seen, in bounded memory.
type replays struct {
	seed maphash.Seed

	mu            sync.Mutex          // guards all fields below
	recent, older map[string]*numbers // sessions used since rotatedAt, and those used before
	rotatedAt     time.Time           // when recent became a new map

	// singles are writes that no session remembers, by the span of their signatures' times.
	singles map[int64]*writes
	count   int // of all writes in singles

	// Signatures from spans before minSpan are refused, because their writes were forgotten while
	// they were still valid. This ends a memorySpan after minSpanAt.
	minSpan   int64
	minSpanAt time.Time // when minSpan was set
}

// writes are the hashes of single writes.
type writes struct {
	seen map[writeHash]struct{}
	last time.Time // when one was last added
}

func newReplays() *replays {
	return &replays{
		seed: maphash.MakeSeed(), recent: map[string]*numbers{}, older: map[string]*numbers{}, rotatedAt: time.Now(), singles: map[int64]*writes{},
	}
}

// check records a signed write. It fails if the write was seen before, or if that is no longer
// known. at is the time of its signature. A replayed write has the same time, because the signature
// covers it.
func (r *replays) check(session string, number uint64, at time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	span, now := at.UnixMilli()/writesSpanMillis, time.Now()
	hash := r.hash(session, number)
	if span < r.minSpan && now.Sub(r.minSpanAt) <= memorySpan {
		return errManyWrites
	}
	if w := r.singles[span]; w != nil {
		if _, seen := w.seen[hash]; seen {
			return errReplay
		}
	}
	if number >= fewWrites {
		remembers, err := r.inSessionLocked(session, number, now)
		if err != nil || remembers {
			return err
		}
	}
	return r.addLocked(span, hash, now)
}

// writeHash identifies a write. It is an array of bytes because a map with keys of type uint64 and
// empty values would be twice as large.
type writeHash [8]byte

func (r *replays) hash(session string, number uint64) (sum writeHash) {
	binary.NativeEndian.PutUint64(sum[:], maphash.Comparable(r.seed, session)^maphash.Comparable(r.seed, number))
	return sum
}

// inSessionLocked records a write in its session. It reports whether the session will be remembered
// for long enough, which it is not if there is no room. Sessions that were not used for a
// memorySpan are forgotten, because their signatures are no longer valid.
func (r *replays) inSessionLocked(id string, number uint64, now time.Time) (remembers bool, err error) {
	if now.Sub(r.rotatedAt) > memorySpan {
		r.older, r.recent, r.rotatedAt = r.recent, map[string]*numbers{}, now
	}
	s := r.recent[id]
	if s == nil {
		s = r.older[id]
		switch {
		case len(r.recent) >= maxSessions && s == nil:
			return false, nil
		case len(r.recent) >= maxSessions:
			return false, s.add(number)
		case s == nil:
			s = &numbers{}
		}
		delete(r.older, id)
		r.recent[strings.Clone(id)] = s // a copy, because id is part of a longer string
	}
	return true, s.add(number)
}

// addLocked records a single write. If there are too many, it forgets those with the oldest
// signatures, and such signatures are refused from then on.
func (r *replays) addLocked(span int64, hash writeHash, now time.Time) error {
	if r.count >= maxWrites {
		oldest := slices.Min(slices.Collect(maps.Keys(r.singles)))
		r.dropLocked(oldest)
		r.minSpan, r.minSpanAt = oldest+1, now
		if span <= oldest {
			return errManyWrites
		}
	}
	w := r.singles[span]
	if w == nil {
		r.expireLocked(now)
		w = &writes{seen: map[writeHash]struct{}{}}
		r.singles[span] = w
	}
	w.seen[hash], w.last = struct{}{}, now
	r.count++
	return nil
}

// expireLocked forgets writes whose signatures are no longer valid.
func (r *replays) expireLocked(now time.Time) {
	for span, w := range r.singles {
		if now.Sub(w.last) > memorySpan {
			r.dropLocked(span)
		}
	}
}

func (r *replays) dropLocked(span int64) {
	r.count -= len(r.singles[span].seen)
	delete(r.singles, span)
}

// numbers records which writes of one signer were seen. They arrive nearly in order, because
// requests can overtake each other.
type numbers struct {
	next    uint64   // the highest number that was seen, plus one
	missing []uint64 // lower numbers that may still arrive, in ascending order
}

// add records n, and fails if n was seen before.
func (s *numbers) add(n uint64) error {
	if n < s.next {
		i, found := slices.BinarySearch(s.missing, n)
		if !found {
			return errReplay
		}
		s.missing = slices.Delete(s.missing, i, i+1)
		return nil
	}
	for skipped := max(s.next, n-min(n, maxMissing)); skipped < n; skipped++ {
		s.missing = append(s.missing, skipped)
	}
	s.missing = slices.Delete(s.missing, 0, max(0, len(s.missing)-maxMissing))
	s.next = n + 1
	return nil
}
