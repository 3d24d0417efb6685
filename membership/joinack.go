package membership

import (
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// Standing describes whether the other members have acknowledged this one.
type Standing struct {
	// Times is the number of the current round of acknowledgements. It increases with each round.
	Times uint64

	// Opened is when the current round started. It is zero if this member has always been alone.
	Opened time.Time

	// Known is set once another member knows this one.
	Known bool

	// Settled is set once all other members on the ring have acknowledged this one, or if there are
	// no others. In a larger cluster, 64 random members suffice, because the rest learn of this one
	// at about the same time.
	//
	// Until it is set, other members may omit this one from their broadcasts, even if it already
	// knows all of them.
	Settled bool

	// Since is set only in calls of OnSettled. The others have known this member continuously since
	// at least that time. It is zero if there were no others to ask.
	Since time.Time
}

// Standing reports whether the others have acknowledged this member. A member acknowledges another
// once its [Config.OnSnapshot] has returned for a snapshot that contains it, which is normally just
// after Join. It takes longer after a restart at another address, because the others ignore the new
// process until they detect that the old one is dead. Members that do not answer within 30 s are
// skipped.
func (c *Cluster) Standing() Standing { return *c.table.standing.Load() }

// IsSettled is a faster equivalent of c.Standing().Settled.
func (c *Cluster) IsSettled() bool { return c.table.standing.Load().Settled }

// Settled returns a channel that is closed once [Standing.Settled] is set. A round that starts
// after that has a new channel.
func (c *Cluster) Settled() <-chan struct{} {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	return c.table.acks.settled
}

// Ask starts a new round of acknowledgements, and returns its number. Call it when the others may
// have declared this member dead. When the round settles, [Config.OnSettled] is called with that
// number as Times, and with the time since which the others have known this member continuously. If
// there are no other members, the round settles immediately.
func (c *Cluster) Ask() (times uint64) {
	t := c.table
	t.mu.Lock()
	defer t.mu.Unlock()
	t.startRoundLocked()
	return t.acks.Times
}

// Patience returns the minimum time that a member must be unresponsive before the others declare it
// dead.
func (c *Cluster) Patience() time.Duration {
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
	current := a.c.Standing().Times
	var due time.Time // of the next attempt, without the lag
	for attempt, pause, wait := 0, minAckPause, minAckPause; a.awaitAcks(wait); {
		round, unacked := a.c.Standing().Times, a.c.table.unacked()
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
			_ = a.c.yieldName(attempt >= yieldAttempts && !a.c.Standing().Known)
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
	case a.c.IsAlone():
		return !open || !a.c.isNewerThan(claimant) || !a.c.isAlive(claimant)
	}
	return len(unacked) == 0 || (!taken && a.c.Standing().Known && time.Since(a.startedAt) >= maxUnackedTime)
}

// finish calls OnSettled and settles the round: the name is this member's. It returns false if a
// new round has started meanwhile.
func (a announcement) finish(round uint64) bool {
	if a.c.flush(a.c.ctx) != nil { // once the round is settled, the snapshot must have the others
		return false
	}
	_, _, taken := a.c.table.nameConflict()
	if a.c.cfg.OnSettled != nil {
		a.c.cfg.OnSettled(Standing{Times: round, Known: true, Settled: true, Since: a.c.table.knownSince()})
	}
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
	case isSmall, contested, !a.c.Standing().Known, attempt%10 == 9:
		return 1
	}
	return 0
}

// maxAckers is how many other members must acknowledge this one. In a larger cluster, they are
// picked at random. The rest hear of this member at about the same time.
const maxAckers = 64

// joinAcks records which other members have acknowledged this one, which means that they know it.
// This takes place in rounds. A new round starts when this member meets others, when another member
// is announced under its name, when it enters or leaves the ring, and by Ask. Guarded by table.mu.
type joinAcks struct {
	Standing                  // of the current round, without Since
	settled  chan struct{}    // closed once Settled is set
	ackers   map[string]acker // members that are asked, by name
}

// acker is another member that is asked for an acknowledgement.
type acker struct {
	boot       uint64    // boot ID of the run that has acknowledged this member; 0 if none has
	knownSince time.Time // it has known this member at least since then
}

// newJoinAcks returns the state of a member alone, which is settled.
func newJoinAcks() joinAcks {
	a := joinAcks{Standing: Standing{Known: true, Settled: true}, settled: make(chan struct{}), ackers: make(map[string]acker)}
	close(a.settled)
	return a
}

// startRoundLocked forgets all acknowledgements and makes announceLoop ask for new ones.
func (t *table) startRoundLocked() {
	a := &t.acks
	if a.Settled {
		a.settled = make(chan struct{})
	}
	a.Standing = Standing{Times: a.Times + 1, Opened: time.Now()}
	clear(a.ackers)
	t.updateStandingLocked()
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
			ackers[name] = acker{}
		}
	}
	var unacked []Member
	for name, a := range ackers {
		if m := t.others[name]; m.Boot != a.boot {
			unacked = append(unacked, m)
		}
	}
	return unacked
}

// needsAckLocked reports whether m must acknowledge this member. It must if it is on the ring,
// because it may own keys then. Members off the ring send their writes to those on the ring.
func (t *table) needsAckLocked(m Member) bool { return m.onRing() && !t.isSupersededLocked(m) }

// maxKnownForMs limits the time for which another member can claim to have known this one: a year.
const maxKnownForMs = 365 * 24 * 60 * 60 * 1000

// handleAck handles an acknowledgement. Those of earlier rounds and runs are ignored.
func (t *table) handleAck(ack *pb.Answer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := string(ack.GetName())
	if _, asked := t.acks.ackers[name]; !asked || ack.GetKnows() != t.self.Boot || ack.GetNumber() != t.acks.Times {
		return
	}
	knownFor := time.Duration(min(ack.GetForMs(), maxKnownForMs)) * time.Millisecond
	t.acks.ackers[name] = acker{ack.GetBoot(), time.Now().Add(-knownFor)}
	t.noteKnownLocked()
	signal(t.acked)
}

// noteKnown records that another member knows this one: it has sent this member's own announcement.
func (t *table) noteKnown() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.noteKnownLocked()
}

func (t *table) noteKnownLocked() {
	if !t.acks.Known {
		t.acks.Known = true
		t.updateStandingLocked()
	}
}

// knownSince returns the time since which all members asked have known this one. It is zero if none
// was asked, and now if one has not answered.
func (t *table) knownSince() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	var since time.Time
	for _, a := range t.acks.ackers {
		if a.boot == 0 {
			return time.Now()
		}
		if a.knownSince.After(since) {
			since = a.knownSince
		}
	}
	return since
}

// settle ends the round: the others know this member, and the name is its own. It does nothing and
// returns false if a newer round has started.
func (t *table) settle(round uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acks.Times != round {
		return false
	}
	if t.nameTaken {
		signal(t.changed)
	}
	t.claimant, t.nameTaken = Member{}, false
	if !t.acks.Settled {
		t.acks.Settled = true
		// Those that wait for settled read the standing next, so it must be current.
		t.updateStandingLocked()
		close(t.acks.settled)
	}
	return true
}

// updateStandingLocked updates what Cluster.Standing returns.
func (t *table) updateStandingLocked() { t.standing.Store(new(t.acks.Standing)) }
