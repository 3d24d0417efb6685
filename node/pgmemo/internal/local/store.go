package local

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// maxRecent is how many tag changes the store remembers, to validate results that are still
	// being loaded or sent. One poll reports at most about 20,000.
	maxRecent = 1 << 16

	// maxStamps limits store.stamps. At the limit, it is cleared, and all queries are reanalyzed.
	maxStamps = 1 << 16

	// New results evict protected ones only while probation is within maxBytes/probationShare.
	probationShare = 5

	// bytesPerEntry and bytesPerTag estimate an entry's memory, excluding its key and value.
	bytesPerEntry = 256
	bytesPerTag   = 72
)

// tagID is the hash of a tag. A collision only lets one tag invalidate the results of another.
type tagID uint64

func idOf(tag string) tagID { return tagID(xxhash.Sum64String(tag)) }

// mark is the position of a store. A query that begins after it sees all commits up to its clock.
type mark struct {
	epoch string // see p2pcache.epoch
	purge string // see Cache.SetPurge
	clock uint64 // see xact.Snapshot.Clock

	drops uint64 // how often the store has dropped all results; it is not sent to others
}

// loaded is a result that is not in the store yet. It has a value or an encoding.
type loaded struct {
	key     string
	mark    mark
	tags    []tagID
	value   Value
	encoded []byte
}

// tag records when a tag last changed. It exists while an entry or a recentChange refers to it.
type tag struct {
	id        tagID
	changedAt uint64 // the clock of the last poll that found the tag changed
	users     int
}

// entry is an immutable cached result. It is valid while none of its tags changed after loadedAt.
type entry struct {
	value    Value
	encoded  []byte // in place of value, until the first use of a received result
	tags     []*tag
	loadedAt uint64 // the store's clock before the query began
	bytes    int64

	// neededPoll is the first poll that began after the entry was stored. A hit must wait for it,
	// because the result, like any answer of the database, may reveal commits after loadedAt.
	neededPoll uint64
}

// recentChange keeps a changed tag in store.tags, so that store.keep can reject an older load.
type recentChange struct {
	tag   *tag
	clock uint64
}

// shelf is an LRU list of entries, with their total size.
type shelf struct {
	entries   *simplelru.LRU[string, *entry]
	bytes     int64
	evictions uint64
}

// store holds the results, and when their tags last changed. It is safe for concurrent use.
type store struct {
	definitions atomic.Uint64 // see Cache.Definitions

	mu       sync.Mutex // guards following, and the tags
	mark     mark
	maxBytes int64

	// A result starts in probation if this instance loaded it, and otherwise in received. Its first
	// hit moves it to protected. probation and protected form a segmented LRU with one limit, so a
	// scan evicts no popular result. received has a separate limit.
	protected, probation, received shelf

	tags    map[tagID]*tag
	recent  []recentChange // the oldest first
	horizon uint64         // the field tags has all changes after this clock

	stamps    map[tagID]uint64
	lastStamp uint64
}

func newStore(maxBytes int64) *store {
	s := &store{maxBytes: maxBytes, tags: make(map[tagID]*tag), stamps: make(map[tagID]uint64)}
	for _, sh := range []*shelf{&s.protected, &s.probation, &s.received} {
		onRemoval := func(_ string, e *entry) {
			sh.bytes -= e.bytes
			for _, t := range e.tags {
				s.releaseLocked(t)
			}
		}
		sh.entries, _ = simplelru.NewLRU(math.MaxInt, onRemoval) // it fails only for a size below 1
	}
	return s
}

func (s *store) acquireLocked(id tagID) *tag {
	t := s.tags[id]
	if t == nil {
		t = &tag{id: id}
		s.tags[id] = t
	}
	t.users++
	return t
}

func (s *store) releaseLocked(t *tag) {
	t.users--
	if t.users == 0 {
		delete(s.tags, t.id)
	}
}

func (s *store) now() mark {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mark
}

// find returns the valid entry for key, decoded if necessary, or an error that is an ErrMissing.
func (s *store) find(key string, unmarshal func([]byte) (Value, error)) (*entry, error) {
	e, err := s.findAny(key)
	if err != nil || e.value != nil {
		return e, err
	}
	value, err := unmarshal(e.encoded)
	if err != nil { // the caller's load replaces it
		return nil, ErrMissing
	}
	return s.adopt(key, e, value)
}

func (s *store) findAny(key string) (*entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := s.probation.entries.Peek(key); ok && s.isCurrentLocked(e) {
		s.protectLocked(&s.probation, key, e)
	}
	return s.findLocked(key, &s.protected, &s.probation, &s.received)
}

func (s *store) findLocked(key string, shelves ...*shelf) (*entry, error) {
	err := ErrMissing
	for _, sh := range shelves {
		e, ok := sh.entries.Get(key)
		if ok && s.isCurrentLocked(e) {
			return e, nil
		}
		if ok {
			sh.entries.Remove(key)
			err = ErrInvalidated
		}
	}
	return nil, err
}

// adopt moves a received entry to the protected shelf, with its decoded value.
func (s *store) adopt(key string, received *entry, value Value) (*entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if present, _ := s.received.entries.Peek(key); present != received {
		return s.findLocked(key, &s.protected) // it was adopted or removed meanwhile
	}
	e := *received
	e.value, e.encoded = value, nil
	e.bytes += value.Size() - int64(len(received.encoded))
	s.protectLocked(&s.received, key, &e)
	return &e, nil
}

// protectLocked removes key from a shelf, and adds e, which has the same tags, to s.protected.
func (s *store) protectLocked(from *shelf, key string, e *entry) {
	for _, t := range e.tags {
		t.users++
	}
	from.entries.Remove(key)
	s.addLocked(&s.protected, key, e)
}

// areCurrent reports whether entries that find has returned are still valid, after a poll that has
// begun since they were stored.
func (s *store) areCurrent(keys []string, entries []*entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, e := range entries {
		// A removed entry counts as invalid, because its tags may no longer be updated.
		present, _ := s.protected.entries.Peek(keys[i])
		if present != e || !s.isCurrentLocked(e) || e.loadedAt > s.mark.clock {
			return false
		}
	}
	return true
}

// has reports whether key has a valid entry. It ignores received ones, which may not decode.
func (s *store) has(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasLocked(key)
}

func (s *store) hasLocked(key string) bool {
	for _, sh := range []*shelf{&s.protected, &s.probation} {
		if e, ok := sh.entries.Peek(key); ok && s.isCurrentLocked(e) && e.loadedAt <= s.mark.clock {
			return true
		}
	}
	return false
}

func (s *store) drop(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.protected.entries.Remove(key)
	s.probation.entries.Remove(key)
}

func (s *store) isCurrentLocked(e *entry) bool {
	return !slices.ContainsFunc(e.tags, func(t *tag) bool { return t.changedAt > e.loadedAt })
}

// keep stores a result and returns true, unless it may be stale or key already has a valid entry.
func (s *store) keep(r loaded, neededPoll uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isReceived := r.value == nil
	isComparable := r.mark.epoch == s.mark.epoch && r.mark.purge == s.mark.purge && (isReceived || r.mark.drops == s.mark.drops)
	hasChanged := func(id tagID) bool { return s.tags[id] != nil && s.tags[id].changedAt > r.mark.clock }
	if !isComparable || r.mark.clock < s.horizon || slices.ContainsFunc(r.tags, hasChanged) {
		return false
	}
	if s.hasLocked(r.key) { // replacing the entry would fail a hit that is waiting for a poll
		return false
	}

	e := &entry{value: r.value, encoded: r.encoded, loadedAt: r.mark.clock, neededPoll: neededPoll}
	e.bytes = int64(bytesPerEntry + len(r.key) + bytesPerTag*len(r.tags) + len(r.encoded))
	e.tags = make([]*tag, len(r.tags))
	for i, id := range r.tags {
		e.tags[i] = s.acquireLocked(id)
	}
	if isReceived {
		s.addLocked(&s.received, r.key, e)
		return true
	}
	e.bytes += r.value.Size()
	s.received.entries.Remove(r.key)
	s.protected.entries.Remove(r.key)
	s.addLocked(&s.probation, r.key, e)
	return true
}

func (s *store) addLocked(sh *shelf, key string, e *entry) {
	sh.entries.Remove(key) // Add would not release the former entry
	sh.entries.Add(key, e)
	sh.bytes += e.bytes
	s.trimLocked()
}

func (s *store) trimLocked() {
	for s.received.bytes > s.maxBytes {
		s.received.evict()
	}
	for s.protected.bytes+s.probation.bytes > s.maxBytes {
		// Let the newest result stay for a hit, even if it alone exceeds probation's share.
		isOverShare := s.probation.bytes > s.maxBytes/probationShare && s.probation.entries.Len() > 1
		if isOverShare || s.probation.bytes > s.maxBytes {
			s.probation.evict()
		} else {
			s.protected.evict()
		}
	}
}

func (sh *shelf) evict() {
	sh.entries.RemoveOldest()
	sh.evictions++
}

// advance moves the store to a later clock of the same epoch, and invalidates the changed tags.
func (s *store) advance(clock uint64, changed []tagID, hasDDL bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mark.clock = clock
	for _, id := range changed {
		t := s.acquireLocked(id)
		t.changedAt = clock
		s.recent = append(s.recent, recentChange{t, clock})
		if _, isStamped := s.stamps[id]; isStamped {
			delete(s.stamps, id)
			hasDDL = true
		}
	}
	for len(s.recent) > maxRecent {
		s.horizon = max(s.horizon, s.recent[0].clock)
		s.releaseLocked(s.recent[0].tag)
		s.recent = s.recent[1:]
	}
	if hasDDL {
		s.definitions.Add(1)
	}
}

// reset drops all results and tags, and moves the store to the given epoch and clock.
func (s *store) reset(epoch string, clock uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked()
	if s.mark.epoch != "" {
		s.definitions.Add(1)
	}
	s.mark.epoch, s.mark.clock, s.horizon = epoch, clock, clock
	s.recent = nil
	clear(s.tags)
	clear(s.stamps)
}

func (s *store) dropLocked() {
	s.protected.entries.Purge()
	s.probation.entries.Purge()
	s.received.entries.Purge()
	s.mark.drops++
}

func (s *store) setPurge(stamp string) (hasDropped bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stamp == s.mark.purge {
		return false
	}
	s.dropLocked()
	s.mark.purge = stamp
	return true
}

func (s *store) stamp(id tagID) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stamp, ok := s.stamps[id]; ok {
		return stamp
	}
	if len(s.stamps) == maxStamps {
		clear(s.stamps)
		s.definitions.Add(1)
	}
	s.lastStamp++
	s.stamps[id] = s.lastStamp
	return s.lastStamp
}

func (s *store) resize(maxBytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxBytes = maxBytes
	s.trimLocked()
}

func (s *store) usage() (own, received Usage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return usageOf(&s.protected, &s.probation), usageOf(&s.received)
}

func usageOf(shelves ...*shelf) (sum Usage) {
	for _, sh := range shelves {
		sum.Entries += sh.entries.Len()
		sum.Bytes += sh.bytes
		sum.Evictions += sh.evictions
	}
	return sum
}
