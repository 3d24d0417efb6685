package keystate

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// The owner of a key applies a write in three steps. Usually, all of them happen under one lock:
//
//  1. The write takes the key's turn, after the earlier writes of the key.
//  2. If members have copies of the key, the caller revokes these: see nearcache/write.go.
//  3. Unless an invalidation of many keys holds the write back, it is stored: see Holds.
//
// A write that must wait needs no goroutine: it is recorded in its shard. Whatever ends the wait
// resumes it: the earlier write, the answer to a revocation, the end of a hold, or the shard's
// alarm.

// Writes orders the writes of the keys that this member owns. Its methods may be called
// concurrently.
type Writes struct{ table *Table }

// Action is what a Write does.
type Action uint8

// The actions.
const (
	Store   Action = iota // stores Write.Entry
	Remove                // removes the key's entry
	Read                  // takes the turn; the next action fails if the key's State changes
	Check                 // changes nothing, but waits for holds, and fails if the State has changed
	Revoke                // changes nothing, but revokes the copies
	Nothing               // changes no key; RevokeAll uses it to Sleep until borrowers acknowledge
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

// Progress is the result of advancing a Write.
type Progress uint8

// The results of Advance and Sleep.
const (
	Done       Progress = iota // the action was taken
	Changed                    // not taken: the key's State has changed since it was read
	Expired                    // not taken: timeout, cancellation, or the group is closed
	MustRevoke                 // revoke the copies at Write.Borrowers, then Advance again
	Waits                      // the caller must leave the Write alone until it is resumed
	Woken                      // only from Sleep: Wake came first
)

// Resumer continues a Write that has no goroutine.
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
	WaitedFor Wait   // the reason of its last wait
	HeldBy    string // who last blocked it with Holds.Add; the caller may clear it
	Borrowers Slots  // nil unless it has returned MustRevoke

	from        State
	conditional bool          // the key's State must still equal from
	recorded    bool          // registered with its shard, so Leave must clean up
	revoked     bool          // no member serves a copy any more
	resumed     chan struct{} // made by the first wait without a Resumer

	woken     bool // Wake has come since the last Sleep; the shard's lock guards it
	cancelled atomic.Bool
}

// Resumed returns a channel that receives a value when a Write without a Resumer may continue.
func (w *Write) Resumed() <-chan struct{} { return w.resumed }

// DependOn makes a Write fail with Changed unless its key's State is still from.
func (w *Write) DependOn(from State) { w.from, w.conditional = from, true }

// Resume continues a Write that was woken, and then those that get the turn from it. It does
// nothing for nil.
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
	queues map[string][]*Write  // for each key, in the order of arrival; the first has the turn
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
	queue := s.writes.queues[w.Key]
	switch {
	case w.HasExpired():
		return Expired
	case w.Action == Nothing:
		return Done
	case !w.OutOfTurn && len(queue) > 0 && queue[0] != w:
		return s.sleepLocked(w, ForTurn, time.Time{})
	case w.Action == Read:
		s.recordLocked(w)
		w.DependOn(t.stateLocked(s, w.Hash, w.Key))
		return Done
	case w.Action != Check && !w.revoked && t.Directory.beginRevokingLocked(s, w):
		s.recordLocked(w)
		return MustRevoke
	case w.Action == Revoke:
		return Done
	}
	if h := t.Holds.covering(w.Key); h != nil {
		w.HeldBy = h.by
		return s.sleepLocked(w, ForHold, h.until)
	}
	return ws.applyLocked(s, w)
}

// HasExpired reports whether a Write has timed out or was cancelled.
func (w *Write) HasExpired() bool {
	return w.cancelled.Load() || (!w.Expires.IsZero() && time.Until(w.Expires) <= 0)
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

// Invalidate applies a write of a key on this member. It calls write, which changes the store, with
// the version of the write. It issues that version itself if the given one is 0, or if this member
// holds a value that was loaded with a newer one. It detaches the key's flights, so their results
// are not stored.
//
// It returns the version, and whether this node hears of it for the first time. If the group was
// purged as of a newer version, it returns a new version instead, with which the caller has to
// write again.
func (t *Table) Invalidate(hash uint64, key string, version uint64, write func(version uint64)) (uint64, bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.invalidateLocked(s, hash, key, version, write)
}

func (t *Table) invalidateLocked(
	s *shard, hash uint64, key string, version uint64, write func(version uint64),
) (uint64, bool) {
	// A write gets a new version if a loaded value has a higher one. A duplicate keeps its version,
	// because that value was loaded after the first delivery.
	if version == 0 || (version != s.minVersions.of(hash) && t.holdsNewerLoadLocked(key, version)) {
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

// isEchoLocked reports whether a write is the invalidation that a load has sent itself: see
// DropOlder. It can come back, because members that forward it do not know its sender.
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

// Leave is End for a caller that replies to its writer before the next write runs. It must then
// pass next to Resume.
func (ws *Writes) Leave(w *Write) (next *Write) {
	if !w.recorded {
		return nil
	}
	s := ws.table.lockShard(w.Hash)
	defer s.mu.Unlock()
	w.recorded = false
	delete(s.writes.asleep, w)
	ws.table.Directory.endRevokingLocked(s, w)
	next = s.dequeueLocked(w)
	if next == nil || !s.wakeLocked(next) {
		return nil
	}
	return next
}

func (s *shard) recordLocked(w *Write) {
	if s.writes.queues == nil {
		s.writes.queues, s.writes.asleep = make(map[string][]*Write), make(map[*Write]time.Time)
	}
	if !w.recorded && !w.OutOfTurn {
		s.writes.queues[w.Key] = append(s.writes.queues[w.Key], w)
	}
	w.recorded = true
}

// dequeueLocked returns the write that gets the turn, if w had it.
func (s *shard) dequeueLocked(w *Write) (next *Write) {
	queue := s.writes.queues[w.Key]
	switch i := slices.Index(queue, w); {
	case i < 0:
	case len(queue) == 1:
		delete(s.writes.queues, w.Key)
	case i == 0:
		next = queue[1]
		queue[0] = nil
		s.writes.queues[w.Key] = queue[1:]
	default:
		s.writes.queues[w.Key] = slices.Delete(queue, i, i+1)
	}
	return next
}

// Sleep parks a Write until Wake is called or the duration most has passed, but does not block. It
// returns Waits if the Write is parked, Expired if it has expired, or Woken if Wake came first.
func (ws *Writes) Sleep(w *Write, most time.Duration) Progress {
	s := ws.table.lockShard(w.Hash)
	defer s.mu.Unlock()
	w.WaitedFor = ForBorrowers
	switch {
	case w.HasExpired():
		return Expired
	case w.woken:
		w.woken = false
		return Woken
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
	if until.IsZero() || (!w.Expires.IsZero() && w.Expires.Before(until)) {
		until = w.Expires
	}
	w.WaitedFor = what
	s.writes.asleep[w] = until
	s.setAlarmLocked(until)
	return Waits
}

// wakeLocked unparks w. If w was parked, it returns true: the caller must unlock and resume it.
func (s *shard) wakeLocked(w *Write) bool {
	_, was := s.writes.asleep[w]
	delete(s.writes.asleep, w)
	return was
}

// setAlarmLocked makes the shard's timer fire no later than at, unless that is zero. Most writes
// are resumed long before it fires. It is not stopped then, so that one timer serves many writes.
func (s *shard) setAlarmLocked(at time.Time) {
	all := &s.writes
	if at.IsZero() || (!all.alarmAt.IsZero() && !at.Before(all.alarmAt)) {
		return
	}
	all.alarmAt = at
	if all.alarm == nil {
		all.alarm = time.AfterFunc(time.Until(at), func() { s.resumeDue(ForNothing) })
	} else {
		all.alarm.Reset(time.Until(at))
	}
}

// resumeDue resumes the writes whose wake-up time has passed, and those with WaitedFor == also.
func (s *shard) resumeDue(also Wait) {
	var due []*Write
	s.mu.Lock()
	s.writes.alarmAt = time.Time{}
	for w, until := range s.writes.asleep {
		if w.WaitedFor == also || (!until.IsZero() && time.Until(until) <= 0) {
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

// A purge, or an invalidation by prefix, removes all that is older than its version. So each owner
// must have applied all writes with a lower version before it, and none with a higher one.
// Otherwise an increment could carry an old value past the invalidation, or a new value could be
// removed.
//
// So the initiating member first asks all members to hold back the writes of these keys. Each
// replies with its current version. The invalidation gets a higher one, and releases the holds.

// MaxHold is how long a hold lasts if its initiator dies. An unresponsive member delays the
// initiator for about two seconds.
const MaxHold = 5 * time.Second

type hold struct {
	by     string
	prefix string
	id     uint64
	until  time.Time
}

// Holds has the holds of a Table. Its methods may be called concurrently.
type Holds struct {
	table *Table

	mu  sync.Mutex             // held while all is replaced
	all atomic.Pointer[[]hold] // never changed
}

// Add holds back the writes of all keys with a prefix, until Release is called with the same
// prefix and id. It returns a version above those of all earlier writes. member is the one that has
// asked for the hold, or "" for this one. The writes get it as Write.HeldBy.
func (h *Holds) Add(member, prefix string, id uint64) uint64 {
	h.change(func(all []hold) []hold {
		return append(all, hold{member, prefix, id, time.Now().Add(MaxHold)})
	})
	h.table.cfg.Recheck.Announce()
	h.table.eachShard(func(*shard) {}) // barrier: waits for writes that did not see the hold
	return h.table.cfg.Clock.NowWrite()
}

// Release ends a hold. It does nothing if there is no such hold.
func (h *Holds) Release(prefix string, id uint64) {
	h.table.cfg.Recheck.Reveal()
	h.change(func(all []hold) []hold {
		if i := slices.IndexFunc(all, func(o hold) bool { return o.id == id && o.prefix == prefix }); i >= 0 {
			return slices.Delete(all, i, i+1)
		}
		return all
	})
	for s := range h.table.usedShards {
		s.resumeDue(ForHold)
	}
}

// Covers reports whether an invalidation of many keys has been announced that includes a key.
func (h *Holds) Covers(key string) bool { return h.covering(key) != nil }

// change replaces the holds by the result of edit, which gets a copy of the unexpired ones.
func (h *Holds) change(edit func([]hold) []hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var current []hold
	now := time.Now()
	if all := h.all.Load(); all != nil {
		current = slices.DeleteFunc(slices.Clone(*all), func(old hold) bool { return !now.Before(old.until) })
	}
	h.all.Store(new(edit(current)))
}

// covering returns a hold that covers a key, or nil.
func (h *Holds) covering(key string) *hold {
	if all := h.all.Load(); all != nil {
		for i, one := range *all {
			if strings.HasPrefix(key, one.prefix) && time.Now().Before(one.until) {
				return &(*all)[i]
			}
		}
	}
	return nil
}
