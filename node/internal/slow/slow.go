// Package slow records which members have delayed writes, and why.
//
// Each step of a write reports its own wait. So a writer's log names the owner, and the owner's log
// names the member that the owner waited for.
//
// The steps are timed by a coarse clock that takes one atomic load to read, so the overhead is
// negligible. The clock stops while the process is paused, so a member does not blame others for
// its own pause.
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

	// longestTick caps the clock's advance per Tick, so a pause plus one tick stays within Long.
	longestTick = TickEvery * 5 / 4

	// Long is the time above which a wait is reported.
	Long = 250 * time.Millisecond

	// Waits are remembered for keptMinutes minutes, and for at most maxMembers members.
	keptMinutes = 5
	maxMembers  = 64

	// Each logEvery, at most one line is logged per member, and at most maxLines in total.
	logEvery = 10 * time.Second
	maxLines = 10
)

// Reason says why a write waited for a member.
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
	RemoveAll     Reason = "a purge or prefix invalidation must reach all members"
	Remover       Reason = "the member started a purge or prefix invalidation, which blocks writes"
	FormerOwner   Reason = "the member has owned the key, and may still serve it"
	OldValue      Reason = "the member may have the current value, which the update needs"
)

// Time is a reading of the clock of a Watch.
type Time time.Duration

// Watch records the long waits of this member's writes. Its methods may be called concurrently, and
// block only on its mutex. A nil Watch records nothing.
type Watch struct {
	log    zerolog.Logger
	made   time.Time
	ran    atomic.Int64 // the clock's current reading, as a Time
	ticked time.Time    // only Tick uses it

	mu      sync.Mutex // guards following
	members map[string]*member
	lines   zerolog.BurstSampler
}

// member has the statistics of the long waits for one peer.
type member struct {
	minutes [keptMinutes]minute // a ring buffer, indexed by minute.number
	last    time.Time
	reason  Reason

	logged   time.Time
	unlogged int // waits since the last line
}

type minute struct {
	number  int // minutes since the Watch was created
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

// Waited records that a write has waited for the named member, from the given Time until now. An
// empty name means this member, which is never blamed.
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

// count records a long wait. If a log line is due, it returns the number of waits that it covers.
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

// memberLocked finds or adds the named member. A full map evicts the least recently awaited one.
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

// Summary describes the recent long waits for one member. See hook.SlowWrites for the fields.
type Summary struct {
	Member  string
	Count   int
	Longest time.Duration
	Last    time.Time
	Reason  string
}

// Recent summarizes the long waits of the last keptMinutes minutes, sorted by member name.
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

// Wait times a step of a write that waits for several members, or repeatedly for one. It sums the
// time per member. It must be used by one goroutine, which must call End.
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

// Begin starts timing a Wait.
func (w *Watch) Begin() Wait { return Wait{watch: w, at: w.Now()} }

// Lap measures the time since the last Lap or Begin, for Blame, and reports whether it is above 0.
func (w *Wait) Lap() bool {
	now := w.watch.Now()
	w.lap, w.at = time.Duration(now-w.at), now
	return w.lap > 0
}

// Blame adds the time measured by the last Lap to the total of the named member.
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

// End records a slow write for each member whose total exceeds Long.
func (w *Wait) End() {
	w.watch.note(w.first.name, w.first.why, w.first.took)
	for _, s := range w.others {
		w.watch.note(s.name, s.why, s.took)
	}
}
