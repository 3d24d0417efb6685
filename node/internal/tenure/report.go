package tenure

import (
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// Each state machine may log burstLines lines at once, and then one per second. The last
	// transition is never skipped, so the log ends with the current state.
	burstLines = 20

	// A continuing wait is logged again after firstReminder, and then at doubling intervals.
	firstReminder = 5 * time.Second

	maxNames = 10 // the most names in one field of a log line
)

// leftOut is a peer that this member has stopped waiting for.
type leftOut struct{ member, why string }

// reporter logs what the state machines do. Node.mu guards it, except for reportJournal.
type reporter struct {
	logger                                    zerolog.Logger
	ownershipLines, missedLines, journalLines *rate.Limiter
	quorumLines                               *rate.Limiter

	ownership        ownership.State     // as last logged
	quorum           quorum.State        // as last logged
	awaitsLargerSide bool                // as last logged
	transitions      []missed.Transition // queued by the rate limit; at most burstLines

	// Most waits end within milliseconds, and their transitions are logged at debug level. A wait
	// that hides entries or lasts long is notable: its remaining transitions are logged at info.
	isWaiting, isNotable bool

	changed, remindAt time.Time // when the wait began or last changed notably; the next reminder
}

func newReporter(logger zerolog.Logger) reporter {
	return reporter{
		logger:         logger,
		ownershipLines: rate.NewLimiter(1, burstLines),
		missedLines:    rate.NewLimiter(1, burstLines),
		journalLines:   rate.NewLimiter(1, burstLines),
		quorumLines:    rate.NewLimiter(1, burstLines),
		quorum:         quorum.Serving,
	}
}

// report logs what has changed since the last call.
func (r *reporter) report(s *state, now time.Time) {
	present, why := s.ownership.State()
	awaitsQuorum := !s.quorum.MayAct() && s.suspension == nil
	isWaiting := present != ownership.Settled || s.missed.State() != missed.Current || awaitsQuorum
	if isWaiting && !r.isWaiting {
		r.noteChange(now)
	}
	r.isWaiting = isWaiting

	for _, p := range s.leftOut {
		r.isNotable = true
		if r.ownershipLines.AllowN(now, 1) {
			r.logger.Info().Str("member", p.member).Str("reason", p.why).
				Msg("taking over keys without confirmation from an unresponsive member")
		}
	}
	s.leftOut = nil
	r.reportQuorum(s, now)
	r.reportMissed(s, now)
	if present != r.ownership && r.ownershipLines.AllowN(now, 1) {
		line := r.transition(zerolog.InfoLevel, now).Stringer("from", r.ownership).Stringer("to", present).Str("reason", why)
		addDelays(line, s, now).Msg("key ownership state changed")
		r.ownership = present
	}
	if isWaiting && now.After(r.remindAt) {
		line := r.logger.Info().Stringer("ownership", present).Stringer("missed_writes", s.missed.State())
		addDelays(addAbsence(addQuorum(line, s), s), s, now).Dur("for_ms", now.Sub(r.changed)).Msg("still waiting for other members to confirm a membership change")
		r.remindAt = now.Add(max(now.Sub(r.changed), firstReminder))
		r.isNotable = true
	}
	if !isWaiting && present == r.ownership && len(r.transitions) == 0 {
		r.isNotable = false
	}
}

// transition starts a log line, at the given level if the wait is notable, and else at debug.
func (r *reporter) transition(level zerolog.Level, now time.Time) *zerolog.Event {
	if !r.isNotable {
		return r.logger.Debug()
	}
	r.noteChange(now)
	return r.logger.WithLevel(level)
}

// reportJournal logs that this member has applied the writes in a peer's journal for a group.
func (r *reporter) reportJournal(member, group string, writes int) {
	if writes > 0 && r.journalLines.Allow() {
		r.logger.Info().Str("member", member).Str("group", group).Int("writes", writes).
			Msg("synced missed writes from another member and dropped the stale entries")
	}
}

func (r *reporter) noteChange(now time.Time) {
	r.changed = now
	r.remindAt = now.Add(firstReminder)
}

func (r *reporter) reportMissed(s *state, now time.Time) {
	taken := s.missed.TakeTransitions()
	if len(s.roster.Peers) == 0 && s.roster.View.Unreached {
		taken = nil // a standalone member counts as unreached once it leaves, but that is no fault
	}
	r.transitions = append(r.transitions, taken...)
	r.transitions = r.transitions[max(len(r.transitions)-burstLines, 0):]
	for len(r.transitions) > 0 && r.missedLines.AllowN(now, 1) {
		t := r.transitions[0]
		r.transitions = r.transitions[1:]
		level := zerolog.InfoLevel
		if t.To == missed.Doubting {
			level = zerolog.WarnLevel
		}
		if t.To.IsBehind() || t.To == missed.Doubting {
			r.isNotable = true
		}
		line := r.transition(level, now).Stringer("from", t.From).Stringer("to", t.To).
			Str("hides", hiddenIn(t.To)).Str("reason", t.Why)
		if t.To == s.missed.State() && t.To != missed.Current {
			line = addDelays(addAbsence(line, s), s, now)
		}
		line.Msg("sync state for missed writes changed")
	}
	awaits := s.missed.AwaitsLargerSide(now)
	if awaits == r.awaitsLargerSide || !r.missedLines.AllowN(now, 1) {
		return
	}
	r.awaitsLargerSide = awaits
	if awaits {
		addNames(r.logger.Info(), "waiting_for", s.missed.Expected(now)).
			Msg("recovering from a network partition; not serving cached entries until missed writes are synced from the larger side")
	} else {
		r.logger.Info().Msg("no longer waiting for missed writes from the larger side of a network partition")
	}
}

var quorumMessages = [...]string{
	quorum.Lost:      "no quorum: too few members are reachable; caching is disabled and writes are rejected",
	quorum.Expecting: "waiting for a quorum lease; not serving cached entries",
	quorum.Rejoining: "quorum lease acquired; not serving cached entries until other members confirm",
	quorum.Serving:   "quorum established; serving cached entries and accepting writes",
}

func (r *reporter) reportQuorum(s *state, now time.Time) {
	if len(s.excluded) > 0 && r.quorumLines.AllowN(now, 1) {
		addNames(r.logger.Info(), "members", s.excluded).Msg("excluded members from the quorum because their leases expired")
	}
	s.excluded = nil
	present := s.quorum.State()
	if present == r.quorum || s.suspension != nil || !r.quorumLines.AllowN(now, 1) {
		return
	}
	level := zerolog.InfoLevel
	if leases, _ := s.quorum.Lease(); present == quorum.Lost && leases > 0 {
		level = zerolog.WarnLevel
	}
	addQuorum(r.logger.WithLevel(level), s).Msg(quorumMessages[present])
	r.quorum = present
	r.noteChange(now)
}

// addQuorum adds the state of the quorum to a line, if this member needs one.
func addQuorum(line *zerolog.Event, s *state) *zerolog.Event {
	if !s.quorum.IsRequired() || s.suspension != nil {
		return line
	}
	line = line.Stringer("quorum", s.quorum.State()).Int("min_members", s.quorum.Size())
	return addNames(line.Int("known_members", 1+len(s.roster.View.Others)), "awaiting_exclusion", s.quorum.Bypassed())
}

// hiddenIn describes the entries that Node.publishLocked hides in the given state.
func hiddenIn(state missed.State) string {
	switch {
	case state.IsBehind():
		return "all entries"
	case state == missed.Doubting:
		return "older entries"
	}
	return "nothing"
}

// addDelays adds a field to line that lists the peers whose answers or leases are awaited.
func addDelays(line *zerolog.Event, s *state, now time.Time) *zerolog.Event {
	if !line.Enabled() {
		return line
	}
	var delays []string
	for d := range s.ownership.Delays() {
		waited := now.Sub(d.Since).Round(time.Millisecond)
		delays = append(delays, fmt.Sprintf("%s (%v for %v)", d.Peer.Label(), d.Wait, waited))
	}
	if len(delays) == 0 {
		return line
	}
	// Log the timeout: a wait continues when gossip declares a peer dead, as it may be partitioned.
	return addNames(line, "waiting_for", delays).Dur("silence_timeout_ms", roster.SilentTerms*s.roster.Term)
}

// addAbsence adds the missing journals and the start of this member's absence to line.
func addAbsence(line *zerolog.Event, s *state) *zerolog.Event {
	if !line.Enabled() || s.missed.State() == missed.Current {
		return line
	}
	journals := s.missed.Missing()
	if len(journals) > 0 {
		began, _ := s.missed.Absence()
		line = line.Time("absent_since", began)
	}
	return addNames(line, "missing_journals", journals)
}

func addNames(line *zerolog.Event, key string, names []string) *zerolog.Event {
	slices.Sort(names)
	switch {
	case len(names) == 0:
		return line
	case len(names) > maxNames:
		names = append(names[:maxNames], fmt.Sprintf("and %d more", len(names)-maxNames))
	}
	return line.Strs(key, names)
}
