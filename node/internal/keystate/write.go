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
//  1. The write waits for its turn, which comes when the earlier writes of the key have ended.
//  2. If members have copies of the key, the caller revokes them: see nearcache/write.go.
//  3. The write is stored, once no purge or prefix invalidation blocks it: see Holds.
//
// A write that must wait needs no goroutine: it is recorded in its shard. It is resumed by the end
// of the previous write, by the reply to a revocation, by the release of a hold, or by the shard's
// timer.

// Writes orders the writes of the keys that this member owns. Its methods may be called
// concurrently.
type Writes struct{ table *Table }

// Action is what a Write does.
type Action uint8

// The actions.
const (
	Store   Action = iota // stores Write.Entry
	Remove                // removes the key's entry
	Read                  // takes the turn; the next action fails if the State changes
	Check                 // changes nothing, but waits for holds, and fails if the State changed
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
	Waits                      // parked: the caller must not use the Write until it is resumed
	Woken                      // only from Sleep: Wake was called before Sleep
)

// Resumer continues a Write that has no goroutine.
type Resumer interface {
	// Resume must not block, except on mutexes. It may be called spuriously, while the Write still
	// has to wait. If it ends the Write, it returns the result of Writes.Leave, and otherwise nil.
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
	OutOfTurn bool      // bypass the key's queue: neither wait for nor block other writes
	Resumer   Resumer   // if nil, the caller blocks on the channel from Write.Resumed

	// KeepsBorrowers applies a Store without revoking the key's copies. The caller must then
	// replace the copies at Keepers.
	KeepsBorrowers bool

	// Advance sets these.
	Keepers   Slots  // with KeepsBorrowers, the borrowers when the Write was applied
	WaitedFor Wait   // what the Write last waited for
	HeldBy    string // the member whose hold last blocked it; the caller may clear this
	Borrowers Slots  // nil unless Advance has returned MustRevoke

	from        State
	conditional bool          // the key's State must still equal from
	recorded    bool          // registered with its shard, so Leave must clean up
	isRevoking  bool          // it keeps the key from being lent
	revoked     bool          // no member serves a copy any more
	resumed     chan struct{} // made by the first wait without a Resumer

	woken     bool // Wake was called while not parked; the shard's lock guards it
	cancelled atomic.Bool
}

// Resumed returns a channel that receives a value when a Write without a Resumer may continue.
func (w *Write) Resumed() <-chan struct{} { return w.resumed }

// Resume continues a woken Write. If that ends it, Resume continues the next Write in the key's
// queue, and so on. It does nothing if w is nil.
func Resume(w *Write) {
	for w != nil && w.Resumer != nil {
		w = w.Resumer.Resume()
	}
	if w != nil {
		w.resumed <- struct{}{} // never blocks: it is buffered, and gets one value per wait
	}
}

// waitingWrites are the writes of a shard that are not done. The shard's lock guards them.
type waitingWrites struct {
	queues map[string][]*Write  // for each key, in the order of arrival; the first has the turn
	asleep map[*Write]time.Time // when each is resumed at the latest; zero: never

	alarm   *time.Timer
	alarmAt time.Time // zero if it is not set
}

// Advance runs the steps of a Write until it is done, fails or has to wait. It does not block.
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
		w.from, w.conditional = t.stateLocked(s, w.Hash, w.Key), true
		return Done
	case w.Action != Check && !w.revoked && !w.KeepsBorrowers && t.Directory.beginRevokingLocked(s, w):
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

// Cancel makes a Write expire now. It is safe to call after the Write has ended.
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
	if w.KeepsBorrowers {
		w.Keepers = t.Directory.borrowersLocked(s, w.Key)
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

// Invalidate applies a write of a key on this member. It calls the function write, which changes
// the store, with the write's version. It issues a new version if the given one is 0, or if this
// member holds a loaded value with a newer version. It detaches the key's flights, so their results
// are not stored.
//
// It returns the version, and whether the write is new to this node. If a newer purge or prefix
// invalidation covers the key, it returns a new version, with which the caller must write again.
func (t *Table) Invalidate(hash uint64, key string, version uint64, write func(version uint64)) (uint64, bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.invalidateLocked(s, hash, key, version, write)
}

// invalidateLocked detaches the key's flights, and then calls write. Removing the entry is not
// enough, because a write races with a load:
//
//  1. Get A misses, and starts a load, which reads the old row.
//  2. The program commits a new row. Its Remove finds no entry, and returns nil.
//  3. Get B misses, joins the load of step 1, and would return the old row.
//  4. The load ends, and would store the old row until it expires.
//
// Step 2 detaches the load. So B starts another one in step 3, and endLocked stores nothing in step
// 4. A may still get the old row, which is correct, because it began before the Remove returned.
func (t *Table) invalidateLocked(
	s *shard, hash uint64, key string, version uint64, write func(version uint64),
) (uint64, bool) {
	// A write gets a new version if a loaded value has a higher one. A duplicate delivery keeps its
	// version, because the value was then loaded after the write first arrived.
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
	t.raiseLocked(s, hash, version, t.elapsed())
	t.noteKnownLocked(s, hash)
	s.noteWriteLocked(version)
	write(version)
	if version < max(s.minVersions.all, t.Prefixes.versionOf(key)) { // the writer missed a purge
		return t.cfg.Clock.NowWrite(), first
	}
	return version, first
}

// isEchoLocked reports whether version belongs to the invalidation that the load f itself sent: see
// DropOlder. It can return to this member, because members that forward it do not know its sender.
func (s *shard) isEchoLocked(f *Flight, version uint64) bool {
	return version == hlc.PreviousWrite(f.version) && version == s.minVersions.of(f.hash)
}

func (t *Table) storeWrittenLocked(key string, e lru.Entry, version uint64) {
	e.Version = version
	if !t.IsSealed() {
		t.cfg.Cache.SetProtected(key, e)
	}
}

// End removes a Write from its key's queue, resumes the next Write, and lets the key be lent again.
// A Write without a Resumer may be ended even while it is parked. A second call does nothing.
func (ws *Writes) End(w *Write) { Resume(ws.Leave(w)) }

// Leave is like End, but returns the next Write, if any, instead of resuming it, so that the caller
// can reply to its writer first. The caller must then pass the result to Resume.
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

// dequeueLocked removes w from its key's queue. If w was the head, it returns the new head or nil.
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

// Sleep parks a Write until Wake is called or the given duration has passed, but does not block. It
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

// Wake resumes a parked Write, or else makes its next Sleep return Woken. It is safe after End.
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

// setAlarmLocked makes the shard's timer fire no later than the given time, if that is not zero.
// The timer is not stopped when a write resumes early, as most do, so one timer serves many writes.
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

// A purge or prefix invalidation removes all entries older than its version. So each owner must
// apply all writes with a lower version before the invalidation, and all others after it. Otherwise
// an increment could carry an old value past the invalidation, or a new value could be removed.
//
// So the initiating member first asks all members to pause the writes of these keys (a hold). Each
// replies with a new version. The invalidation gets a higher version, and releases the holds.
//
// A value that is loaded under a hold may be newer than the invalidation, and then outlives it. So
// the origin's lag (see lag.go) counts from the hold, which the write to the origin has preceded.

// MaxHold is how long a hold lasts if its initiator dies. It exceeds the roughly two seconds for
// which an unresponsive member can delay a live initiator.
const MaxHold = 5 * time.Second

// pendingFor is how long after the end of a hold its invalidation may still arrive.
const pendingFor = 2 * time.Minute

type hold struct {
	by        string
	prefix    string
	id        uint64
	until     time.Time // when writes resume
	lagsUntil time.Time // when the origin has caught up; may be later than until
}

// Holds has the holds of a Table. Its methods may be called concurrently.
type Holds struct {
	table *Table

	mu  sync.Mutex             // serializes updates of the field all
	all atomic.Pointer[[]hold] // copy-on-write, so readers take no lock
}

// Add pauses the writes of all keys with a prefix, until Release is called with the same prefix and
// id, or MaxHold passes. It returns a version above those of all earlier writes. The parameter
// member names the requester, or is "" for this member. Blocked writes report it in Write.HeldBy.
func (h *Holds) Add(member, prefix string, id uint64) uint64 {
	h.change(func(all []hold) []hold {
		now := time.Now()
		return append(all, hold{member, prefix, id, now.Add(MaxHold), now.Add(h.table.cfg.OriginLag)})
	})
	h.table.cfg.Recheck.Announce()
	h.table.eachShard(func(*shard) {}) // barrier: waits for writes that did not see the hold
	return h.table.cfg.Clock.NowWrite()
}

// Release ends a hold. It does nothing if there is no such hold. isApplied is false if the
// invalidation has failed, and may be repeated.
func (h *Holds) Release(prefix string, id uint64, isApplied bool) {
	h.table.cfg.Recheck.Reveal()
	h.change(func(all []hold) []hold {
		switch i := slices.IndexFunc(all, func(o hold) bool { return o.id == id && o.prefix == prefix }); {
		case i < 0:
		case isApplied:
			return slices.Delete(all, i, i+1)
		default:
			all[i].until = time.Now()
		}
		return all
	})
	for s := range h.table.usedShards {
		s.resumeDue(ForHold)
	}
}

// Covers reports whether key is under a hold for a pending purge or prefix invalidation.
func (h *Holds) Covers(key string) bool { return h.covering(key) != nil }

// isPending reports whether an invalidation of key may have its version, but has not arrived.
func (h *Holds) isPending(key string) bool {
	all := h.all.Load()
	return all != nil && slices.ContainsFunc(*all, func(one hold) bool {
		return strings.HasPrefix(key, one.prefix) && time.Since(one.until) < pendingFor
	})
}

// change replaces the holds by the result of edit, which gets a copy of the unexpired ones.
func (h *Holds) change(edit func([]hold) []hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var current []hold
	now := time.Now()
	if all := h.all.Load(); all != nil {
		isOver := func(old hold) bool { return now.Sub(old.until) >= pendingFor && !now.Before(old.lagsUntil) }
		current = slices.DeleteFunc(slices.Clone(*all), isOver)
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

// lagsUntil returns when the next lag behind a hold of key ends, or zero if none is pending.
func (h *Holds) lagsUntil(key string, now time.Time) (end time.Time) {
	if all := h.all.Load(); all != nil {
		for _, one := range *all {
			if strings.HasPrefix(key, one.prefix) {
				end = first(now, ends{end}, ends{one.lagsUntil})
			}
		}
	}
	return end
}
