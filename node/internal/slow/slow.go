// Package slow tells for which members writes have waited long, and why.
//
// Each step of a write that waits for a member reports that itself. So a writer names the owner,
// and the owner names the member that it has waited for in turn.
//
// The steps are timed by a coarse clock, whose reading is one atomic load. So a fast write pays
// next to nothing. That clock stands still while the process is paused, so a member does not blame
// others for its own pause.
package slow

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// TickEvery is the longest time between two calls of Tick, while there are other members.
	TickEvery = 100 * time.Millisecond

	// longestTick is how much a late tick counts. A pause and the tick after it make no wait long.
	longestTick = TickEvery * 5 / 4

	// Long is the time above which a wait is reported.
	Long = 250 * time.Millisecond

	// keptMinutes is for how long a wait is remembered, and maxMembers for how many members.
	keptMinutes = 5
	maxMembers  = 64

	// In each logEvery, the log gets one line about a member, and maxLines about all.
	logEvery = 10 * time.Second
	maxLines = 10
)

// Reason says why a write needs a member.
type Reason string

// The reasons.
const (
	Owner         Reason = "the member owns the key and was slow, or waited for another member; see its log"
	SilentOwner   Reason = "the member owns the key and did not respond"
	RefusingOwner Reason = "the member owns the key and was not ready to accept writes"
	Copy          Reason = "the member was slow to drop the key from its near cache"
	Lease         Reason = "the member did not respond, so its near-cache lease on the key had to expire"
	Replica       Reason = "the member has a replica of the key"
	Told          Reason = "the member may have a stale value that must be invalidated"
	Failed        Reason = "the member failed recently, and writes are still sent to it"
	RemoveAll     Reason = "a purge or prefix invalidation must reach all members"
	Remover       Reason = "the member started a purge or prefix invalidation, which blocks writes"
	Unconfirmed   Reason = "the member has not confirmed a change of key ownership"
	StillWriting  Reason = "the member must finish its earlier writes before it confirms a change of key ownership"
	Lender        Reason = "the member is down, and the near-cache leases that it granted had to expire"
	OldValue      Reason = "the member may have the current value, which the update needs"
	Snapshot      Reason = "the restore of the group's snapshot is waiting for the member"
	Question      Reason = "the member was slow to report its groups or its release"
)

// Time is a reading of the clock of a Watch.
type Time time.Duration

// Watch has the long waits of one member. Its methods may be called concurrently, and wait for
// nothing but its mutex. A nil Watch notes nothing.
type Watch struct {
	log    zerolog.Logger
	made   time.Time
	ran    atomic.Int64 // the Time
	ticked time.Time    // only Tick uses it

	mu      sync.Mutex // guards following
	members map[string]*member
	lines   zerolog.BurstSampler
}

// member has the long waits for one member.
type member struct {
	minutes [keptMinutes]minute // by their numbers, modulo the length
	last    time.Time
	reason  Reason

	logged   time.Time
	unlogged int // waits since the last line
}

type minute struct {
	number  int // since the Watch was made
	count   int
	longest time.Duration
}

// New returns a Watch whose clock stands still until Tick is called.
func New(log zerolog.Logger) *Watch {
	now := time.Now()
	return &Watch{
		log: log, made: now, ticked: now, members: make(map[string]*member), lines: zerolog.BurstSampler{Burst: maxLines, Period: logEvery},
	}
}

// Tick advances the clock. Only one goroutine may call it.
func (w *Watch) Tick() {
	if w != nil {
		now := time.Now()
		w.ran.Add(int64(min(now.Sub(w.ticked), longestTick)))
		w.ticked = now
	}
}

// Now reads the clock.
func (w *Watch) Now() Time {
	if w == nil {
		return 0
	}
	return Time(w.ran.Load())
}

// Waited notes that a write has waited for a member from a time until now. An empty name stands for
// this member, which is never blamed.
func (w *Watch) Waited(name string, why Reason, since Time) {
	w.note(name, why, time.Duration(w.Now()-since))
}

func (w *Watch) note(name string, why Reason, took time.Duration) {
	if took <= Long || name == "" {
		return
	}
	if waits := w.count(name, why, took); waits > 0 {
		w.log.Warn().Str("member", name).Str("reason", string(why)).Int64("took_ms", took.Milliseconds()).Int("waits", waits).
			Msg("slow write: waited for another member")
	}
}

// count counts a long wait. If a line is due, it returns for how many waits that stands.
func (w *Watch) count(name string, why Reason, took time.Duration) (waits int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, m := time.Now(), w.memberLocked(name)
	number := w.minuteOf(now)
	this := &m.minutes[number%keptMinutes]
	if this.number != number {
		*this = minute{number: number}
	}
	this.count, this.longest = this.count+1, max(this.longest, took)
	m.last, m.reason = now, why
	m.unlogged++
	if now.Sub(m.logged) >= logEvery && w.lines.Sample(zerolog.WarnLevel) {
		waits, m.unlogged, m.logged = m.unlogged, 0, now
	}
	return waits
}

func (w *Watch) minuteOf(t time.Time) int { return int(t.Sub(w.made) / time.Minute) }

// memberLocked returns the member of a name. A new one may replace that with the oldest last wait.
func (w *Watch) memberLocked(name string) *member {
	if w.members[name] == nil {
		if len(w.members) == maxMembers {
			byLast := func(a, b string) int { return w.members[a].last.Compare(w.members[b].last) }
			delete(w.members, slices.MinFunc(slices.Collect(maps.Keys(w.members)), byLast))
		}
		w.members[name] = new(member)
	}
	return w.members[name]
}

// Summary is node.SlowWrites.
type Summary struct {
	Member  string
	Count   int
	Longest time.Duration
	Last    time.Time
	Reason  string
}

// Recent returns the members that were waited for in the last minutes, sorted by name.
func (w *Watch) Recent() (all []Summary) {
	w.mu.Lock()
	defer w.mu.Unlock()
	number := w.minuteOf(time.Now())
	for name, m := range w.members {
		s := Summary{Member: name, Last: m.last, Reason: string(m.reason)}
		for _, one := range m.minutes {
			if number-one.number < keptMinutes {
				s.Count, s.Longest = s.Count+one.count, max(s.Longest, one.longest)
			}
		}
		if s.Count > 0 {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Summary) int { return strings.Compare(a.Member, b.Member) })
	return all
}

// Wait is a step of a write that waits for several members, or for one again and again. It adds up
// the time for each of them. It is for one goroutine, which must call End.
type Wait struct {
	watch *Watch
	at    Time
	lap   time.Duration

	first  share // so that a wait for one member allocates nothing
	others map[string]share
}

type share struct {
	name string
	why  Reason
	took time.Duration
}

// Begin begins a Wait.
func (w *Watch) Begin() Wait { return Wait{watch: w, at: w.Now()} }

// Lap reports whether time has passed since the last call, or since Begin.
func (w *Wait) Lap() bool {
	now := w.watch.Now()
	w.lap, w.at = time.Duration(now-w.at), now
	return w.lap > 0
}

// Blame counts the time that the last Lap has found for a member.
func (w *Wait) Blame(name string, why Reason) {
	if w.first.took == 0 || w.first.name == name {
		w.first = share{name, why, w.first.took + w.lap}
		return
	}
	if w.others == nil {
		w.others = make(map[string]share)
	}
	w.others[name] = share{name, why, w.others[name].took + w.lap}
}

// End notes the members whose time is long.
func (w *Wait) End() {
	w.watch.note(w.first.name, w.first.why, w.first.took)
	for _, s := range w.others {
		w.watch.note(s.name, s.why, s.took)
	}
}
