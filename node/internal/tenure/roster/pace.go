package roster

import (
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"
)

// Every question passes Roster.Due. A member has at most one open question for each peer, and backs
// off after each. An event may cancel the backoff, but nothing refills a limiter.
const (
	// These bound the questions to one peer, whatever has prompted them. Rates are per second.
	peerRate  = 10
	peerBurst = 64

	// These keep the work of a member from growing with the cluster. The burst grows by two for
	// each member, and the first question to a peer is free, so that a join is quick at any size.
	totalRate  = 50
	totalBurst = 512
	maxOpen    = 64

	// maxOpenLagging replaces maxOpen while the member lags. Most questions open a connection. If
	// all members of a large cluster did that at once after a pause, they would stall again.
	maxOpenLagging = 2

	// The backoff doubles from firstBackoff. It is at most a quarter of a term while keys or
	// entries wait for the answer.
	firstBackoff = 4 * time.Millisecond
)

// MaxBackoff bounds every backoff. It does not grow with the term, because a member may serve stale
// values until a question or an answer tells it of missed writes.
const MaxBackoff = 5 * time.Second

// Progress is the state of the question to a peer.
type Progress uint8

// The values of Progress.
const (
	Idle    Progress = iota // no question is open
	Asking                  // the answer has not come
	Reading                 // the answer has come, and the journal in it is being applied
)

// Pace says when a peer is asked next.
type Pace struct {
	Progress Progress
	Failed   bool // the last question got no answer

	due     time.Time     // no question is sent before
	backoff time.Duration // the last one; 0 after a reset
	limiter *rate.Limiter // nil before the first question
}

// AskAt ends the present backoff.
func (p *Pace) AskAt(now time.Time) { p.due = now }

// AskBy shortens the present backoff, so that it ends no later than a time.
func (p *Pace) AskBy(latest time.Time) {
	if latest.Before(p.due) {
		p.due = latest
	}
}

// ResetBackoff makes the next backoff the shortest one.
func (p *Pace) ResetBackoff() { p.backoff = 0 }

// AskAfresh is AskAt and ResetBackoff.
func (p *Pace) AskAfresh(now time.Time) {
	p.AskAt(now)
	p.ResetBackoff()
}

// Due returns those of some peers that are to be asked now, and when the next one will be due. That
// time is zero if it is unknown. Earlier peers have priority. Call Finish for each result.
func (r *Roster) Due(wanted []*Peer, lags bool, now time.Time) (due []*Peer, next time.Time) {
	most := maxOpen
	if lags {
		most = maxOpenLagging
	}
	for _, p := range wanted {
		switch {
		case p.due.After(now):
			if next.IsZero() || p.due.Before(next) {
				next = p.due
			}
			continue
		case r.open >= most:
			return due, time.Time{}
		case p.limiter == nil:
			p.limiter = rate.NewLimiter(peerRate, peerBurst)
		case p.limiter.TokensAt(now) < 1:
			continue
		case !r.budget.AllowN(now, 1):
			return due, time.Time{}
		}
		p.limiter.AllowN(now, 1)
		p.Progress = Asking
		r.open++
		due = append(due, p)
	}
	return due, next
}

// Finish ends the question to a process, and begins a backoff. isUrgent says that keys or entries
// wait for the process. Finish returns nil if that was forgotten meanwhile.
func (r *Roster) Finish(id ID, failed, isUrgent bool, now time.Time) *Peer {
	r.open--
	p := r.Peers[id]
	if p == nil {
		return nil
	}
	longest := MaxBackoff
	if isUrgent {
		longest = min(r.Term/4, MaxBackoff)
	}
	p.Progress = Idle
	p.Failed = failed
	p.backoff = min(max(2*p.backoff, firstBackoff), longest)
	p.due = now.Add(p.backoff - rand.N(p.backoff/4))
	return p
}
