package keystate

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// The owner of a key makes a write in three steps. Mostly, all of them happen under one lock:
//
//  1. The write takes the key's turn, after the earlier writes of the key.
//  2. If members have copies of the key, the caller revokes these: see directory.go.
//  3. Unless a removal of many keys holds the write back, it is stored: see holds.go.
//
// A write that cannot go on is a record in its shard. Whatever ends the wait resumes it: the
// earlier write, the answer to a revocation, the end of a hold, or the shard's alarm.

// Writes orders the writes of the keys that this member owns. Its methods may be called
// concurrently.
type Writes struct{ table *Table }

// Action is what a Write does.
type Action uint8

// The actions.
const (
	Store   Action = iota // stores Write.Entry
	Remove                // removes the key's entry
	Read                  // takes the turn, and has the next action depend on the key's State
	Check                 // changes nothing, but waits for holds, and fails if the State has changed
	Revoke                // changes nothing, but revokes the copies
	Nothing               // is of no key: the Write only lets its caller Sleep
)

// Wait is what a Write waits for.
type Wait uint8

// The reasons to wait.
const (
	ForNothing Wait = iota
	ForTurn
	ForBorrowers
	ForHold
)

// Progress tells how far a Write has got.
type Progress uint8

// The results of Advance.
const (
	Done    Progress = iota // the action was taken
	Changed                 // it was not, because the key has another State than was read
	Expired                 // it was not, because its time is up, it was cancelled, or the group is closed
	Lent                    // the caller must revoke the copies at Write.Borrowers, and call Advance again
	Waits                   // the caller must leave the Write alone until it is resumed
)

// Resumer goes on with a Write that has no goroutine.
type Resumer interface {
	// Resume must wait for nothing but mutexes. It may be called too early, and then finds that the
	// Write still has to wait. If it ends the Write, it returns the result of Writes.Leave.
	Resume() (next *Write)
}

// Write is a write of a key at its owner. Call Advance until it is done, and then End.
type Write struct {
	Hash      uint64
	Key       string
	Action    Action
	Entry     lru.Entry
	Version   uint64    // if it is 0, Advance issues one
	Expires   time.Time // zero: never
	OutOfTurn bool      // it neither waits for other writes, nor makes them wait
	Resumer   Resumer   // if it is nil, the caller waits for Resumed

	// Advance sets these.
	WaitedFor Wait   // last
	HeldBy    string // the member whose hold it has met last; the caller may clear it
	Borrowers Slots  // nil unless it has returned Lent

	from        State
	conditional bool          // the key must still have the state from
	recorded    bool          // its shard knows it
	revoked     bool          // no member serves a copy any more
	resumed     chan struct{} // made by the first wait without a Resumer

	woken     bool // Wake has come since the last Sleep; the shard's lock guards it
	cancelled atomic.Bool
}

// Resumed returns a channel that receives a value when a Write without a Resumer may go on.
func (w *Write) Resumed() <-chan struct{} { return w.resumed }

// DependOn makes a Write fail with Changed unless its key has a state.
func (w *Write) DependOn(from State) { w.from, w.conditional = from, true }

// Resume goes on with a Write that was woken, and then with those that get the turn from it. It
// does nothing for nil.
func Resume(w *Write) {
	for w != nil && w.Resumer != nil {
		w = w.Resumer.Resume()
	}
	if w != nil {
		w.resumed <- struct{}{} // it has room: a Write is resumed once for each wait
	}
}

// waitingWrites are the writes of a shard that are not done. The shard's lock guards them.
type waitingWrites struct {
	lines  map[string][]*Write  // for each key, in the order of arrival; the first has the turn
	asleep map[*Write]time.Time // when each is resumed at the latest; zero: never

	alarm   *time.Timer
	alarmAt time.Time // zero if it is not set
}

// Advance takes a Write as far as it gets without waiting.
func (ws *Writes) Advance(w *Write) Progress {
	t := ws.table
	s := t.lockShard(w.Hash)
	defer s.mu.Unlock()
	w.revoked = w.Borrowers != nil
	line := s.writes.lines[w.Key]
	switch {
	case w.HasExpired():
		return Expired
	case w.Action == Nothing:
		return Done
	case !w.OutOfTurn && len(line) > 0 && line[0] != w:
		return s.sleepLocked(w, ForTurn, time.Time{})
	case w.Action == Read:
		s.recordLocked(w)
		w.DependOn(t.stateLocked(s, w.Hash, w.Key))
		return Done
	case w.Action != Check && !w.revoked && t.Directory.beginRevokingLocked(s, w):
		s.recordLocked(w)
		return Lent
	case w.Action == Revoke:
		return Done
	}
	if h := t.Holds.covering(w.Key); h != nil {
		w.HeldBy = h.by
		return s.sleepLocked(w, ForHold, h.until)
	}
	return ws.applyLocked(s, w)
}

// HasExpired reports whether the time of a Write is up, or it was cancelled.
func (w *Write) HasExpired() bool {
	return w.cancelled.Load() || !w.Expires.IsZero() && time.Until(w.Expires) <= 0
}

// Cancel makes a Write expire now. The Write may have ended.
func (ws *Writes) Cancel(w *Write) {
	w.cancelled.Store(true)
	ws.Wake(w)
}

func (ws *Writes) applyLocked(s *shard, w *Write) Progress {
	t := ws.table
	switch {
	case t.cfg.Storing.Err() != nil:
		return Expired
	case w.conditional && t.stateLocked(s, w.Hash, w.Key) != w.from:
		return Changed
	case w.Action == Check:
		return Done
	}
	t.cfg.Clock.Observe(w.Version) // so that the next write has a higher one
	w.Version, _ = t.invalidateLocked(s, w.Hash, w.Key, w.Version, func(version uint64) {
		if w.Action == Remove {
			t.cfg.Cache.Remove(w.Key)
		} else {
			t.storeWrittenLocked(w.Key, w.Entry, version)
		}
	})
	return Done
}

// Invalidate makes a write of a key here. It calls write, which changes the store, with the version
// of the write. It issues that version itself if the given one is 0, or if this node holds a value
// that was loaded with a newer one. Flights of the key that began earlier go on for those who wait
// for them, but nobody can join them any more, and what they bring is not stored.
//
// It returns the version, and whether this node hears of it for the first time. If the group was
// purged as of a newer version, it returns a new version instead, with which the caller has to
// write again.
func (t *Table) Invalidate(hash uint64, key string, version uint64, write func(version uint64)) (uint64, bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.invalidateLocked(s, hash, key, version, write)
}

func (t *Table) invalidateLocked(s *shard, hash uint64, key string, version uint64, write func(version uint64)) (uint64, bool) {
	// What was loaded since the same write came for the first time is newer indeed.
	if version == 0 || version != s.minVersions.of(hash) && t.holdsNewerLoadLocked(key, version) {
		version = t.cfg.Clock.NowWrite()
	}
	s.underway[fetch].removeKey(hash, key)
	if f := s.underway[load].find(hash, key); f != nil && !s.isEchoLocked(f, version) {
		s.underway[load].remove(f)
	}
	s.reloads.remove(key)
	t.noteLagLocked(s, hash, version, s.minVersions.of(hash), false)
	first := version > s.minVersions.of(hash)
	t.raiseLocked(s, hash, version)
	t.noteKnownLocked(s, hash)
	s.noteWriteLocked(version)
	write(version)
	if version < max(s.minVersions.all, t.Prefixes.versionOf(key)) { // the writer has not heard of a purge yet
		return t.cfg.Clock.NowWrite(), first
	}
	return version, first
}

// isEchoLocked reports whether a write is the removal that a load has sent itself: see DropOlder.
// Members that pass it on do not know who has sent it.
func (s *shard) isEchoLocked(f *Flight, version uint64) bool {
	return version == hlc.PreviousWrite(f.version) && version == s.minVersions.of(f.hash)
}

// storeWrittenLocked stores the value of a write.
func (t *Table) storeWrittenLocked(key string, e lru.Entry, version uint64) {
	e.Version = version
	if !t.IsSealed() {
		t.cfg.Cache.SetProtected(key, e)
	}
}

// Set is Invalidate for a write that stores an entry, with a version that it issues.
func (t *Table) Set(hash uint64, key string, e lru.Entry) (version uint64, first bool) {
	return t.Invalidate(hash, key, 0, func(version uint64) { t.storeWrittenLocked(key, e, version) })
}

// End passes the turn on, and lets the key be lent again. A Write that waits for Resumed may be
// ended at any time. A second call does nothing.
func (ws *Writes) End(w *Write) { Resume(ws.Leave(w)) }

// Leave is End for a caller that first answers its write. It must then Resume the result.
func (ws *Writes) Leave(w *Write) (next *Write) {
	if !w.recorded {
		return nil
	}
	s := ws.table.lockShard(w.Hash)
	defer s.mu.Unlock()
	w.recorded = false
	delete(s.writes.asleep, w)
	ws.table.Directory.endRevokingLocked(s, w)
	if next = s.leaveLineLocked(w); next == nil || !s.wakeLocked(next) {
		return nil
	}
	return next
}

func (s *shard) recordLocked(w *Write) {
	if s.writes.lines == nil {
		s.writes.lines, s.writes.asleep = make(map[string][]*Write), make(map[*Write]time.Time)
	}
	if !w.recorded && !w.OutOfTurn {
		s.writes.lines[w.Key] = append(s.writes.lines[w.Key], w)
	}
	w.recorded = true
}

// leaveLineLocked returns the write that gets the turn, if w has had it.
func (s *shard) leaveLineLocked(w *Write) (next *Write) {
	line := s.writes.lines[w.Key]
	switch i := slices.Index(line, w); {
	case i < 0:
	case len(line) == 1:
		delete(s.writes.lines, w.Key)
	case i == 0:
		next, line[0], s.writes.lines[w.Key] = line[1], nil, line[1:]
	default:
		s.writes.lines[w.Key] = slices.Delete(line, i, i+1)
	}
	return next
}

// Sleep makes a Write wait for its borrowers, until Wake is called or a time is over. It returns
// Waits, Expired, or Lent if Wake has come first.
func (ws *Writes) Sleep(w *Write, most time.Duration) Progress {
	s := ws.table.lockShard(w.Hash)
	defer s.mu.Unlock()
	w.WaitedFor = ForBorrowers
	switch {
	case w.HasExpired():
		return Expired
	case w.woken:
		w.woken = false
		return Lent
	}
	return s.sleepLocked(w, ForBorrowers, time.Now().Add(most))
}

// Wake resumes a Write, or ends its next Sleep at once. The Write may have ended.
func (ws *Writes) Wake(w *Write) {
	s := ws.table.lockShard(w.Hash)
	resume := s.wakeLocked(w)
	w.woken = !resume
	s.mu.Unlock()
	if resume {
		Resume(w)
	}
}

func (s *shard) sleepLocked(w *Write, what Wait, until time.Time) Progress {
	s.recordLocked(w)
	if w.Resumer == nil && w.resumed == nil {
		w.resumed = make(chan struct{}, 1)
	}
	if until.IsZero() || !w.Expires.IsZero() && w.Expires.Before(until) {
		until = w.Expires
	}
	w.WaitedFor, s.writes.asleep[w] = what, until
	s.setAlarmLocked(until)
	return Waits
}

// wakeLocked reports whether a write was asleep. Then the caller must resume it, without the lock.
func (s *shard) wakeLocked(w *Write) bool {
	_, was := s.writes.asleep[w]
	delete(s.writes.asleep, w)
	return was
}

// setAlarmLocked has the alarm ring no later than at a time, unless that is zero. Most writes are
// resumed long before it rings. It is not stopped then, so it serves many of them.
func (s *shard) setAlarmLocked(at time.Time) {
	all := &s.writes
	if at.IsZero() || !all.alarmAt.IsZero() && !at.Before(all.alarmAt) {
		return
	}
	all.alarmAt = at
	if all.alarm == nil {
		all.alarm = time.AfterFunc(time.Until(at), func() { s.resumeDue(ForNothing) })
	} else {
		all.alarm.Reset(time.Until(at))
	}
}

// resumeDue resumes the writes whose time has come, and all that wait for a reason.
func (s *shard) resumeDue(also Wait) {
	var due []*Write
	s.mu.Lock()
	s.writes.alarmAt = time.Time{}
	for w, until := range s.writes.asleep {
		if w.WaitedFor == also || !until.IsZero() && time.Until(until) <= 0 {
			delete(s.writes.asleep, w)
			due = append(due, w)
		} else {
			s.setAlarmLocked(until)
		}
	}
	s.mu.Unlock()
	for _, w := range due {
		Resume(w)
	}
}
