package pgmemo

import (
	"sync/atomic"
	"time"
)

// The results of sqlcache need no follower. So that of a program without Loads is suspended while
// no member has values with cluster tags, and the database has no problem to report. It still polls
// for the members that ask it, and when its instance has seen something that it must report.

const (
	// suspendedInterval is the pause after which a suspended follower looks for work.
	suspendedInterval = 250 * time.Millisecond

	// suspendedPollEvery keeps the list of lost triggers current while the instance is in use.
	suspendedPollEvery = time.Minute
)

// suspension is safe for concurrent use, except for noteNews.
type suspension struct {
	isAllowed atomic.Bool
	isPollDue atomic.Bool

	requestedAt time.Time // by noteNews
}

// noteNews takes those of an instance's poll, and the epoch of the follower's last one.
func (s *suspension) noteNews(n *news, epoch string) {
	isNotable := n.HasTagged || n.DDL != "" || n.Reset != "" || n.Epoch != epoch
	if isNotable || time.Since(s.requestedAt) >= suspendedPollEvery {
		s.requestedAt = time.Now()
		s.isPollDue.Store(true)
	}
}

// suspendIfIdle reports whether the follower needs no regular polls. It has no lag then, because no
// value depends on them.
func (f *follower) suspendIfIdle(isNewLeader bool) bool {
	if !f.suspension.isAllowed.Load() {
		return false
	}
	hasProblem := f.readStats().LastError != "" || len(f.poller.triggers.report.Load().Tables) > 0
	if f.poller.hasTagged || hasProblem {
		return false
	}
	if isNewLeader { // others may rely on it
		f.suspension.isPollDue.Store(true)
	}
	f.noteCaughtUp(time.Now())
	return true
}

// resumeLeader has the leader poll, so that it learns of the first values with cluster tags. With a
// long Poll, this member's own polls are enough.
func (f *follower) resumeLeader() {
	if f.cfg.Poll < f.idle() && !f.poller.cursors.isOwner() {
		f.requestRound(quickPoll)
	}
}
