package membership

import (
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

const (
	// Requests to connect are repeated, because packets get lost: first after minReachPause, and
	// then after twice as long each time, up to maxAckPause. A member on the ring is in no hurry,
	// and repeats them after confirmPause. After udpTimeout, they are also sent through a tunnel.
	minReachPause = 5 * time.Millisecond
	confirmPause  = 200 * time.Millisecond
	udpTimeout    = 400 * time.Millisecond

	// The budget for repeated requests holds reachRepeatBurst, and gains reachRepeatRate a second.
	// It is enough for a join whose first checks get no answer.
	reachRepeatBurst = 256
	reachRepeatRate  = 10

	// timedChecks is how many checks back a report still tells how late answers are.
	timedChecks = 16

	// stallLimit is how late a timer may fire before this process counts as paused. Failures during
	// a pause say nothing about the addresses.
	stallLimit = 200 * time.Millisecond

	// unaskedTTL is how long a report is valid that this member has not asked for.
	unaskedTTL = 10 * time.Second

	maxCauseBytes = 200
)

// checkReach asks members to connect to this one. It returns when the result is clear, or after
// patience, which the lag extends.
func (w *reachWatcher) checkReach(members []Member, patience time.Duration) reachResult {
	pause, longest, onRing := minReachPause, maxAckPause, w.c.Self().onRing()
	if onRing {
		pause, longest = confirmPause, confirmPause
	}
	// The others ignore a new member until they know it, so their delay says nothing about the lag.
	number, began := w.c.reports.startCheck(onRing), time.Now()
	var result reachResult
	for due := (time.Time{}); ; {
		silent := w.c.reports.tally(members, &result)
		result.slow = result.slow || w.c.lag.IsHigh()
		left := w.c.lag.Until(began.Add(patience))
		if len(silent) == 0 || result.isEnough() || left <= 0 || w.c.ctx.Err() != nil {
			return result
		}
		if first := due.IsZero(); first || w.c.lag.Until(due) <= 0 {
			shuffle(silent)
			for _, m := range silent {
				if first || w.repeats.Allow() {
					w.requestConnect(m, number, time.Since(began), result.slow)
				}
			}
			due, pause = time.Now().Add(jitter(pause)), min(2*pause, longest)
		}
		if late := w.awaitReport(min(left, w.c.lag.Until(due))); late > stallLimit {
			result.slow = true
		}
	}
}

// requestConnect asks m to connect to this member. waited is the time since the start of the check.
// If slow is set, the silence of m does not show that packets get lost.
func (w *reachWatcher) requestConnect(m Member, number uint64, waited time.Duration, slow bool) {
	self := w.c.Self()
	if waited >= udpTimeout && !slow {
		w.c.tunnelTo(m)
	}
	w.c.sendNews(m, &pb.News{ReachRequests: []*pb.ReachRequest{{
		Name: []byte(self.Name), Boot: self.Boot, Number: number, Unanswered: waited >= w.c.connectTimeout() && !slow,
	}}})
}

// awaitReport waits for d, or until a report has arrived. It returns how much longer that took.
func (w *reachWatcher) awaitReport(d time.Duration) (late time.Duration) {
	due := time.Now().Add(d)
	select {
	case <-w.c.ctx.Done():
	case <-w.c.reports.wake:
	case <-time.After(d):
	}
	w.c.lag.Woke(due)
	return time.Since(due)
}

// connectUnasked connects to members that are off the ring as well, and reports the result to them.
// If the address of this member is wrong, their requests do not arrive here.
func (w *reachWatcher) connectUnasked(others []Member) {
	for _, m := range others {
		w.c.connectQueue.add(m.Name, connectRequest{boot: m.Boot})
	}
}

// reachResult is the result of asking others to connect to this member.
//
// Members that are off the ring count only if they succeed. If they do not answer or cannot
// connect, they may be at fault themselves. But their success must count. Otherwise, a member that
// cannot connect to anybody, but was on the ring first, would keep all others off.
type reachResult struct {
	reached int    // members that have connected to this one
	asked   int    // members that count, these included
	cause   string // why one of the others could not connect; empty if none has said so
	slow    bool   // this process was paused, or the lag was high

	reachedBy netip.AddrPort // the gossip address of one that has connected, if reached > 0
}

// isEnough reports whether this member counts as reached. That takes half of those asked. If it
// took more, a member that cannot connect to anybody could take healthy ones off the ring: with
// three members, it is one of the two that each of the others asks. If it took less, a member that
// only a few others reach would be on the ring, and most of them would wait for it.
func (r reachResult) isEnough() bool { return r.reached > 0 && 2*r.reached >= r.asked }

// reachReport is the report of another member about its attempt to connect.
type reachReport struct {
	at    time.Time
	cause string // why it failed; empty if it succeeded
}

// reachReports holds the reports of other members, by their names.
type reachReports struct {
	wake chan struct{} // has an element if a report has arrived

	// connectedAt is when another member last connected to the HTTP address, in ns since 1970.
	connectedAt atomic.Int64

	mu      sync.Mutex // guards the fields below
	number  uint64     // of the current check
	asked   map[string]reachReport
	unasked map[string]reachReport

	// timed has the last checks, by their number modulo its length, until their first success.
	timed [timedChecks]timedCheck
}

type timedCheck struct {
	number uint64
	began  time.Time
}

func newReachReports() *reachReports {
	return &reachReports{wake: make(chan struct{}, 1), asked: make(map[string]reachReport), unasked: make(map[string]reachReport)}
}

// startCheck forgets the reports of the previous check, and returns the number of the new one. If
// timed is set, takeTime tells how long its first success has taken.
func (r *reachReports) startCheck(timed bool) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.number++
	clear(r.asked)
	if timed {
		r.timed[r.number%timedChecks] = timedCheck{r.number, time.Now()}
	}
	return r.number
}

// takeTime returns how long a report has taken, if it is the first success of a timed check. That
// check may have ended. A failure does not count: its sender may have waited for a wrong address.
func (r *reachReports) takeTime(report *pb.ReachReport) (took time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	check := &r.timed[report.GetNumber()%timedChecks]
	if check.number == 0 || check.number != report.GetNumber() || len(report.GetError()) > 0 {
		return 0, false
	}
	check.number = 0
	return time.Since(check.began), true
}

// tally updates result from the reports of members, and returns the members without one.
func (r *reachReports) tally(members []Member, result *reachResult) (silent []Member) {
	result.reached, result.asked = 0, 0
	for _, m := range members {
		report, ok := r.get(m.Name)
		reached := ok && report.cause == ""
		switch {
		case reached:
			result.reached++
			result.reachedBy = m.addr()
		case !ok:
			silent = append(silent, m)
		default:
			result.cause = fmt.Sprintf("%s: %s", m.Name, report.cause)
		}
		if reached || m.onRing() {
			result.asked++
		}
	}
	return silent
}

// get returns the report of a member. If this member has not asked for it, it must be a recent
// success.
func (r *reachReports) get(name string) (reachReport, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if report, ok := r.asked[name]; ok {
		return report, true
	}
	report, ok := r.unasked[name]
	return report, ok && report.cause == "" && time.Since(report.at) < unaskedTTL
}

// add adds a report, if it belongs to the current check or was not asked for.
func (r *reachReports) add(report *pb.ReachReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	into, name := r.asked, string(report.GetName())
	switch {
	case len(name) > maxNameBytes || (report.GetNumber() != 0 && report.GetNumber() != r.number):
		return
	case report.GetNumber() == 0:
		into = r.unasked
	}
	if _, known := into[name]; !known && len(into) == maxReachAsked {
		clear(into) // it has reports of strangers; members that were asked report again
	}
	into[name] = reachReport{time.Now(), printable(string(report.GetError()), maxCauseBytes)}
	signal(r.wake)
}

// clearUnasked forgets reports that were not asked for. It is called when this member enters the
// ring.
func (r *reachReports) clearUnasked() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.unasked)
}

// isHTTPReached reports whether another member has recently connected to the HTTP address.
func (r *reachReports) isHTTPReached() bool {
	return time.Since(time.Unix(0, r.connectedAt.Load())) < unaskedTTL
}
