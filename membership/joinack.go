package membership

import (
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// Gossip alone spreads a new member slowly, and never tells a member that the others reject its
// name. So a member asks the others to acknowledge it. Each does once its Config.OnSnapshot has
// returned for a snapshot that contains the member.

// standing describes whether the other members have acknowledged this one.
type standing struct {
	round   uint64 // the number of the current round of acknowledgements
	isKnown bool   // another member knows this one

	// isSettled is set once all members asked have acknowledged this one, or if there are no
	// others. Members that do not answer within maxUnackedTime are skipped.
	isSettled bool
}

func (t *table) standing() standing {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acks.standing
}

// settled returns a channel that is closed once the current round is settled.
func (t *table) settled() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acks.settled
}

// patience returns the minimum time that a member must be unresponsive before the others declare it
// dead.
func (c *Cluster) patience() time.Duration {
	return time.Duration(c.cfg.Profile.SuspicionMult) * c.cfg.Profile.ProbeInterval
}

const (
	// A member asks the others for acknowledgements again and again. The first pause is
	// minAckPause. It doubles up to maxAckPause during the first quickAttempts, within which
	// members that know this one answer. Others may first have to notice that its previous run is
	// dead, so steadyAttempts more follow with the same pause. Then the pause grows up to
	// Profile.PushPullInterval, at which memberlist exchanges the full state anyway.
	minAckPause    = 3 * time.Millisecond
	maxAckPause    = 100 * time.Millisecond
	quickAttempts  = 6
	steadyAttempts = 20

	// The budget for repeated requests holds ackRepeatBurst, and gains ackRepeatRate a second. It
	// is enough for the quickAttempts with maxAckers members. A member keeps a request until it can
	// answer, so a repetition matters only if a packet was lost.
	ackRepeatBurst = 512
	ackRepeatRate  = 20

	// maxUnackedTime is how long to ask members that do not answer. Such members are alive:
	// dead ones would have been removed by then.
	maxUnackedTime = 30 * time.Second

	// yieldAttempts is how many attempts without any acknowledgement make a member give up its
	// name, if another live member has it. Before that, the one with the older boot ID keeps the
	// name.
	yieldAttempts = quickAttempts + 30

	// During the quickAttempts, a member does a push-pull with pushPullsPerAttempt of those that
	// have not acknowledged it. Later it does one at a time. maxAnnouncePushPulls limits those
	// under way. In a cluster of more than smallCluster members, gossip reaches most of them
	// without that.
	pushPullsPerAttempt  = 3
	maxAnnouncePushPulls = maxPushPulls / 2
	smallCluster         = 32
)

// announceLoop asks the others to acknowledge this member whenever a round starts, until Close. It
// also does push-pulls with members that do not answer. Gossip alone may not reach them: it spreads
// through the members that heard of this one first, and they may die, or be just as unknown.
//
// If the others know another member by this name, it is usually the previous run, killed at another
// address a moment ago. They soon notice that it is dead, but do not tell a member that they do not
// know, so this one must keep asking. If the other member is alive, they keep it. This member then
// gives up the name, but still keeps asking, because the name becomes free when the other member is
// gone.
func (c *Cluster) announceLoop() {
	repeats := rate.NewLimiter(ackRepeatRate, ackRepeatBurst)
	for c.await(c.table.newRound) {
		announcement{
			c: c, repeats: repeats, startedAt: time.Now(), asked: make(map[string]bool),
			pushPulling: make(map[string]bool), pushPulled: make(chan string, maxAnnouncePushPulls),
		}.run()
	}
}

// announcement asks for acknowledgements until the round has settled.
type announcement struct {
	c           *Cluster
	repeats     *rate.Limiter // the budget for requests that are sent again
	startedAt   time.Time
	asked       map[string]bool // members that were asked in this round, by name
	pushPulling map[string]bool // members with which a push-pull is under way, by name
	pushPulled  chan string     // names of those with which it has ended
}

func (a announcement) run() {
	current := a.c.table.standing().round
	var due time.Time // of the next attempt, without the lag
	for attempt, pause, wait := 0, minAckPause, time.Duration(0); a.awaitAcks(wait); {
		round, unacked := a.c.table.standing().round, a.c.table.unacked()
		if round != current { // a new round has started
			current, a.startedAt, attempt, pause = round, time.Now(), 0, minAckPause
			clear(a.asked)
		}
		if a.isDone(unacked) && a.finish(round) {
			return
		}
		wait = a.c.lag.Until(due)
		if attempt > 0 && wait > 0 {
			a.askNew(unacked, round)
			continue
		}
		a.askAll(unacked, round, attempt)
		a.pushPullUnacked(unacked, attempt)
		if attempt >= quickAttempts {
			_ = a.c.yieldName(attempt >= yieldAttempts && !a.c.table.standing().isKnown)
		}
		pause = a.nextPause(pause, attempt)
		wait = jitter(pause)
		due = time.Now().Add(wait)
		attempt++
	}
}

// nextPause returns the pause after an attempt, given the one before it.
func (a announcement) nextPause(pause time.Duration, attempt int) time.Duration {
	switch {
	case attempt < quickAttempts:
		return min(2*pause, maxAckPause)
	case attempt >= quickAttempts+steadyAttempts:
		return min(pause*5/4, a.c.cfg.Profile.PushPullInterval)
	}
	return pause
}

// askNew asks those of the members that were not asked in this round yet.
func (a announcement) askNew(unacked []Member, round uint64) {
	for _, m := range unacked {
		if !a.asked[m.Name] {
			a.asked[m.Name] = true
			a.c.requestAck(m, round)
		}
	}
}

// askAll asks the members. It asks again only as far as the budget allows.
func (a announcement) askAll(unacked []Member, round uint64, attempt int) {
	for _, m := range unacked {
		if !a.asked[m.Name] || !a.repeats.Allow() {
			continue
		}
		mayBeCutOff := attempt > quickAttempts && !a.c.lag.IsHigh()
		if mayBeCutOff {
			a.c.tunnelTo(m)
		}
		a.c.requestAck(m, round)
		if mayBeCutOff {
			a.c.requestAckIndirectly(m, round)
		}
	}
	a.askNew(unacked, round)
}

// awaitAcks waits for d, or until all members asked have answered, maxUnackedTime is over or a new
// round starts. It returns false if the cluster is closed.
func (a announcement) awaitAcks(d time.Duration) bool {
	if left := maxUnackedTime - time.Since(a.startedAt); left > 0 {
		d = min(d, left)
	}
	timeout := time.After(d)
	for {
		select {
		case <-a.c.ctx.Done():
			return false
		case <-timeout:
			return true
		case <-a.c.table.newRound:
			return true
		case <-a.c.table.acked:
			if len(a.c.table.unacked()) == 0 {
				return true
			}
		}
	}
}

// isDone reports whether all members asked have acknowledged this one, or it has asked for long
// enough. If there are no others on the ring, only an older live member with the same name is in
// the way.
func (a announcement) isDone(unacked []Member) bool {
	claimant, open, taken := a.c.table.nameConflict()
	switch {
	case !taken && a.c.table.mayEnterRing():
		return false
	case a.c.isAlone():
		return !open || !a.c.isNewerThan(claimant) || !a.c.isAlive(claimant)
	}
	return len(unacked) == 0 || (!taken && a.c.table.standing().isKnown && time.Since(a.startedAt) >= maxUnackedTime)
}

// finish settles the round: the name is this member's. It returns false if a new round has started
// meanwhile.
func (a announcement) finish(round uint64) bool {
	if a.c.flush(a.c.ctx) != nil { // once the round is settled, the snapshot must have the others
		return false
	}
	_, _, taken := a.c.table.nameConflict()
	settled := a.c.table.settle(round)
	if taken && settled {
		const text = "name conflict resolved: the other member with this name has left or failed"
		name := a.c.cfg.Name
		a.c.log.line(zerolog.InfoLevel, text, fewLines, func(e *zerolog.Event) { e.Str("member", name).Msg(text) })
	}
	return settled
}

// pushPullUnacked starts push-pulls with some of the members that have not acknowledged this one.
// It does not wait for them.
func (a announcement) pushPullUnacked(unacked []Member, attempt int) {
	for len(a.pushPulled) > 0 {
		delete(a.pushPulling, <-a.pushPulled)
	}
	shuffle(unacked)
	left := a.pushPullCount(attempt)
	for _, m := range unacked {
		if a.pushPulling[m.Name] {
			continue
		}
		if left == 0 || len(a.pushPulling) == maxAnnouncePushPulls {
			return
		}
		left--
		a.pushPulling[m.Name] = true
		results := a.c.pushPull(a.c.ctx, knownMember, m.addr())
		// If the cluster is closed, the announcement ends soon, so the error does not matter.
		_ = a.c.spawn(func() {
			a.c.awaitPushPulls(results, 1)
			a.pushPulled <- m.Name
		})
	}
}

// pushPullCount returns with how many members to do a push-pull at an attempt.
func (a announcement) pushPullCount(attempt int) int {
	_, contested, _ := a.c.table.nameConflict()
	isSmall := a.c.table.size() <= smallCluster
	switch {
	case isSmall && attempt < quickAttempts:
		return pushPullsPerAttempt
	case isSmall, contested, !a.c.table.standing().isKnown, attempt%10 == 9:
		return 1
	}
	return 0
}

// maxAckers is how many other members must acknowledge this one. In a larger cluster, they are
// picked at random. The rest hear of this member at about the same time.
const maxAckers = 64

// joinAcks records which other members have acknowledged this one, which means that they know it.
// This takes place in rounds. A new round starts when this member meets others, when another member
// is announced under its name, and when it enters or leaves the ring. Guarded by table.mu.
type joinAcks struct {
	standing               // of the current round
	settled  chan struct{} // closed once isSettled is set

	// ackers has the members that are asked, by name. The value is the boot ID of the run that has
	// acknowledged this member, or 0.
	ackers map[string]uint64
}

// newJoinAcks returns the state of a member alone, which is settled.
func newJoinAcks() joinAcks {
	a := joinAcks{standing: standing{isKnown: true, isSettled: true}, settled: make(chan struct{}), ackers: make(map[string]uint64)}
	close(a.settled)
	return a
}

// startRoundLocked forgets all acknowledgements and makes announceLoop ask for new ones.
func (t *table) startRoundLocked() {
	a := &t.acks
	if a.isSettled {
		a.settled = make(chan struct{})
	}
	a.standing = standing{round: a.round + 1}
	clear(a.ackers)
	signal(t.newRound)
}

// unacked returns the members that are asked and have not acknowledged this one. It first replaces
// those that are gone.
func (t *table) unacked() []Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	ackers := t.acks.ackers
	for name := range ackers {
		if m, there := t.others[name]; !there || !t.needsAckLocked(m) {
			delete(ackers, name)
		}
	}
	for name, m := range t.others { // in random order
		if len(ackers) == maxAckers {
			break
		}
		if _, asked := ackers[name]; !asked && t.needsAckLocked(m) {
			ackers[name] = 0
		}
	}
	var unacked []Member
	for name, boot := range ackers {
		if m := t.others[name]; m.Boot != boot {
			unacked = append(unacked, m)
		}
	}
	return unacked
}

// needsAckLocked reports whether m must acknowledge this member. It must if it is on the ring,
// because it may own keys then. Members off the ring send their writes to those on the ring.
func (t *table) needsAckLocked(m Member) bool { return m.onRing() && !t.isSupersededLocked(m) }

// handleAck handles an acknowledgement. Those of earlier rounds and runs are ignored.
func (t *table) handleAck(ack *pb.Answer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := string(ack.GetName())
	if _, asked := t.acks.ackers[name]; !asked || ack.GetKnows() != t.self.Boot || ack.GetNumber() != t.acks.round {
		return
	}
	t.acks.ackers[name] = ack.GetBoot()
	t.acks.isKnown = true
	signal(t.acked)
}

// noteKnown records that another member knows this one: it has sent this member's own announcement.
func (t *table) noteKnown() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.acks.isKnown = true
}

// settle ends the round: the others know this member, and the name is its own. It does nothing and
// returns false if a newer round has started.
func (t *table) settle(round uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acks.round != round {
		return false
	}
	if t.nameTaken {
		signal(t.changed)
	}
	t.claimant, t.nameTaken = Member{}, false
	if !t.acks.isSettled {
		t.acks.isSettled = true
		close(t.acks.settled)
	}
	return true
}
