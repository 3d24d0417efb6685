package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// phase says whether this member may serve what it holds. A member that is joining or behind stays
// so until all others have sent their logs in the round, or are left out.
type phase uint8

const (
	current       phase = iota
	joining             // others may not know it, but it need not hide anything
	joiningBehind       // others may not know it, and it hides all that it holds
	behind              // it was absent, and hides all that it holds
	doubting            // a log is still missing, so it hides what it held before: see doubt.go
)

func (p phase) isJoining() bool { return p == joining || p == joiningBehind }
func (p phase) isBehind() bool  { return p == behind || p == joiningBehind }

// join is for a member that the others have not sent their writes so far.
func (p *phase) join(hides bool) {
	*p = joining
	if hides {
		*p = joiningBehind
	}
}

// fallBehind is for a member that was paused or replaced.
func (p *phase) fallBehind() {
	if p.isJoining() {
		*p = joiningBehind
	} else {
		*p = behind
	}
}

// catchUp is for a member that waits for no log any more. A doubt outlasts further absences.
func (p *phase) catchUp(d *doubt) {
	*p = current
	if !d.since.IsZero() {
		*p = doubting
	}
}

// presence says whether another member is in the view, and whether its process seems to run.
type presence uint8

const (
	away     presence = iota // outside the view; it may be running
	gone                     // outside the view; it has left, or its address refuses connections
	unheard                  // in the view; no message has come since it arrived
	present                  // in the view
	refusing                 // still in the view; its address refuses connections
)

func (p presence) inView() bool { return p != away && p != gone }
func (p presence) isGone() bool { return p == gone || p == refusing }

// These give the presence after an event. An arrival in the view always leads to unheard.
var (
	afterDeparture = [...]presence{away: away, gone: gone, unheard: away, present: away, refusing: gone}
	afterMessage   = [...]presence{away: away, gone: away, unheard: present, present: present, refusing: present}
	afterEnd       = [...]presence{away: gone, gone: gone, unheard: refusing, present: refusing, refusing: refusing}
)

// confirmation is this member's wait for another one.
type confirmation struct {
	lacks    lack
	number   uint64 // an answer counts only if its question had this number
	departed bool   // the member has left the ring, so its keys wait for it; implies isAwaited
	objects  bool   // its last answer was no confirmation, even if that was in an earlier wait

	silent, objecting time.Duration // for how long this member has waited, while it was running
}

// lack is what is missing of a confirmation.
type lack uint8

const (
	nothing       lack = iota // the member has confirmed, or is left out
	agreement                 // it has not answered, or it claims the keys or does not send its writes
	earlierWrites             // it has sent its log and sends its writes, but earlier ones still run
)

func (c *confirmation) isAwaited() bool     { return c.lacks != nothing }
func (c *confirmation) begin(number uint64) { c.lacks, c.number = agreement, number }
func (c *confirmation) end()                { c.lacks, c.departed = nothing, false }

// note notes a verdict. The caller ends the wait if that is a confirmation.
func (c *confirmation) note(verdict pb.Verdict) {
	c.objects = verdict != pb.Verdict_CONFIRMS
	switch {
	case !c.isAwaited():
	case verdict == pb.Verdict_OBJECTS:
		c.lacks = agreement
	default:
		c.lacks = earlierWrites
	}
}
