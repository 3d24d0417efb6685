package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

const (
	// maxIdle is the longest pause between the full polls of a member.
	maxIdle = 2 * time.Second

	// A comparison of the catalog takes longer the more tables and partitions queries use. The leader
	// spends a twentieth of its time on that, or more if the others would otherwise do it too.
	minComparisonPause = 250 * time.Millisecond
	comparisonShare    = 20

	retryPause = 100 * time.Millisecond
	warnEvery  = 10 * time.Second
)

// follower schedules the polls for cluster tags; sqlcache has its own in instance.go. They run on
// one goroutine, so a caller of sync that gives up does not disturb the others.
//
// The leader polls often: see leader.go. A member has caught up only once a poll of its own has
// succeeded, which shows that it follows the same database.
type follower struct {
	cfg    Config
	node   *node.Node
	tags   *memo.Tags
	names  tagNames
	poller *poller

	startedAt time.Time

	// isForDriver says that the program has no DB. So it needs quick polls only for Loads that use
	// sqlcache.
	isForDriver atomic.Bool
	suspension  suspension

	life     context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
	close    func() error
	wake     chan struct{} // has a signal if a round may be waiting
	warnings rate.Sometimes

	// These limit what a load on another server causes.
	mismatches, serverWarnings rate.Sometimes

	mu       sync.Mutex // guards following
	waiting  *round     // nil unless callers wait for a poll to begin
	caughtUp time.Time  // all commits before it have been invalidated
	stats    Stats      // without Lag
	remedy   string     // for stats.LastError, or empty
}

// round is a poll that callers wait for.
type round struct {
	kind pollKind // the least that it must do
	done chan struct{}

	progress progress
	err      error
}

func startFollower(n *node.Node, tags *memo.Tags, pool *pgxpool.Pool, names tagNames, cfg Config) (*follower, error) {
	f := &follower{
		cfg: cfg, node: n, tags: tags, names: names, startedAt: time.Now(),
		wake: make(chan struct{}, 1), warnings: rate.Sometimes{Interval: warnEvery},
		mismatches: rate.Sometimes{Interval: reconnectEvery}, serverWarnings: rate.Sometimes{Interval: warnEvery},
	}
	f.life, f.stop = context.WithCancel(context.Background())
	p, err := newPoller(n, tags, pool, names, cfg, f.pollForPeer)
	if err != nil {
		f.stop()
		return nil, err
	}
	f.poller = p
	f.close = sync.OnceValue(func() error {
		f.stop()
		f.running.Wait()
		return p.close()
	})
	f.running.Go(f.run)
	return f, nil
}

// pollForPeer waits for one poll that begins after the call.
func (f *follower) pollForPeer(ctx context.Context, kind pollKind) progress {
	r := f.requestRound(kind)
	select {
	case <-r.done:
		return r.progress
	case <-ctx.Done():
	case <-f.life.Done():
	}
	return progress{}
}

// sync waits for a syncPoll that begins after the call, and succeeds. It fails without a quorum.
func (f *follower) sync(ctx context.Context) error {
	_, err := f.await(ctx, syncPoll)
	return err
}

// await is sync for any kind of poll, and returns what that has covered.
func (f *follower) await(ctx context.Context, kind pollKind) (progress, error) {
	var last error
	for f.life.Err() == nil {
		r := f.requestRound(kind)
		select {
		case <-r.done:
			if r.err == nil || errors.Is(r.err, errNoQuorum) {
				return r.progress, r.err
			}
			last = r.err
		case <-ctx.Done():
			if last == nil {
				return progress{}, ctx.Err()
			}
			return progress{}, fmt.Errorf("%w: %w", ctx.Err(), last)
		case <-f.life.Done():
		}
	}
	return progress{}, node.ErrClosed
}

func (f *follower) requestRound(kind pollKind) *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.waiting == nil {
		f.waiting = &round{done: make(chan struct{})}
	}
	f.waiting.kind = max(f.waiting.kind, kind)
	f.signal()
	return f.waiting
}

func (f *follower) signal() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *follower) takeRound() *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.waiting
	f.waiting = nil
	return r
}

// admitLoad reports whether the value of a load on some server may be cached. If polls go to
// another one, either they or the pool have missed a switchover, so they reconnect.
func (f *follower) admitLoad(server string) bool {
	if f.poller.server.admit(server) {
		return true
	}
	f.mismatches.Do(func() {
		f.poller.conn.suspect()
		f.requestRound(syncPoll)
	})
	f.serverWarnings.Do(func() {
		log := f.node.Logger()
		log.Warn().Msg("query result not cached: the query ran on a different PostgreSQL server than the one polled for changes; if this persists after a switchover, call pool.Reset")
	})
	return false
}

// schedule is what decides the kind of the next poll.
type schedule struct {
	polledAt       time.Time     // when the last poll ended
	fullAt         time.Time     // when the last successful full poll began
	comparedAt     time.Time     // when the last one began in which this member had to compare
	comparisonTook time.Duration // in the database
	isSuspended    bool
	wasLeader      bool
}

func (f *follower) idle() time.Duration { return min(maxIdle, f.cfg.MaxLag/3) }

// nextPoll returns the kind of poll that is due, or noPoll.
func (f *follower) nextPoll(s schedule, isLeader bool) pollKind {
	pause := max(minComparisonPause, comparisonShare*s.comparisonTook)
	pause = min(pause, f.cfg.maxComparisonAge()*3/4)
	isLeaderDue := isLeader && time.Since(s.polledAt) >= min(f.cfg.Poll, f.cfg.MaxLag/3)
	switch {
	case s.isSuspended && f.suspension.isPollDue.Swap(false):
		return fullPoll
	case s.isSuspended:
		return noPoll
	case isLeaderDue && time.Since(s.comparedAt) >= pause:
		return comparingPoll
	case time.Since(s.fullAt) >= f.idle():
		return fullPoll
	case isLeaderDue && (f.poller.hasTagged || !f.isForDriver.Load()):
		return quickPoll
	}
	return noPoll
}

func (f *follower) run() {
	var s schedule
	for f.pause(f.interval(s), f.wake) {
		if f.restIfUnneeded() {
			s.isSuspended = true
			continue
		}
		if n := hook.Of(f.node); !n.AwaitCluster(f.life) && n.LackedQuorum(time.Now()) {
			f.skipPoll()
			continue
		}
		r, isLeader := f.takeRound(), f.poller.cursors.isOwner()
		s.isSuspended = f.suspendIfIdle(isLeader && !s.wasLeader)
		s.wasLeader = isLeader
		kind := f.nextPoll(s, isLeader)
		var err error
		switch {
		case r != nil:
			err = f.serve(r, &s, kind)
		case kind != noPoll:
			err = f.poll(&s, kind)
		}
		f.poller.cursors.shareIfDue(f.life)
		if err != nil {
			f.pauseAfterFailure(isLeader)
		} else if f.readStats().LastError == "" {
			f.poller.triggers.updateIfDue(f.life)
		}
	}
}

// serve completes a round, together with the poll that is due.
func (f *follower) serve(r *round, s *schedule, due pollKind) error {
	defer close(r.done)
	if due != noPoll || !f.poller.pollByLeader(f.life, r.kind == syncPoll) {
		r.err = f.poll(s, max(due, r.kind))
	}
	if r.err == nil {
		r.progress = f.poller.progress()
	}
	return r.err
}

// interval is the pause before the follower looks for work again.
func (f *follower) interval(s schedule) time.Duration {
	interval := min(f.cfg.Poll, f.cfg.MaxLag/3)
	if s.isSuspended {
		interval = min(suspendedInterval, f.cfg.MaxLag/3)
	}
	if f.poller.cursors.isUnshared {
		return min(interval, minSharePause)
	}
	return interval
}

// poll polls, and notes the outcome.
func (f *follower) poll(s *schedule, kind pollKind) error {
	began := time.Now()
	outcome, err := f.poller.poll(f.life, kind)
	s.polledAt = time.Now()
	if err == nil && kind >= fullPoll {
		s.fullAt = began
		f.noteCaughtUp(began.Add(-outcome.comparisonAge))
	}
	if err == nil && kind >= comparingPoll {
		s.comparedAt, s.comparisonTook = began, outcome.comparisonTook
	}
	if errors.Is(err, node.ErrClosed) { // the node was closed before the DB
		f.stop()
	}
	f.record(outcome, err)
	return err
}

// pauseAfterFailure keeps the members from storming a database that is in trouble. Only the leader
// and the callers of sync retry soon.
func (f *follower) pauseAfterFailure(isLeader bool) {
	f.pause(retryPause, nil)
	if !isLeader && f.pause(f.idle()/2-retryPause, f.wake) && !f.suspension.mayRest.Load() {
		f.requestRound(syncPoll)
	}
}

// pause waits for some time or for a signal, and reports whether the follower is still running.
func (f *follower) pause(d time.Duration, signal <-chan struct{}) bool {
	select {
	case <-f.life.Done():
	case <-signal:
	case <-time.After(d):
	}
	return f.life.Err() == nil
}

func (f *follower) noteCaughtUp(at time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if at.After(f.caughtUp) {
		f.caughtUp = at
		f.tags.Require(f.names.all(), at.Add(f.cfg.MaxLag))
	}
}

// record counts and logs the outcome of a poll.
func (f *follower) record(o outcome, err error) {
	if f.life.Err() != nil {
		return
	}
	log := f.node.Logger()
	if o.reset != "" {
		level := zerolog.InfoLevel
		if o.reset == resetAtFirstPoll {
			level = zerolog.DebugLevel
		}
		log.WithLevel(level).Str("reason", o.reset).Msg("invalidated all cached values that depend on the database")
	} else if o.ddl != "" {
		log.Info().Str("object", o.ddl).Msg("schema change detected; invalidated the affected queries")
	}
	var failure, remedy string
	if err != nil {
		failure = f.poller.conn.describeError(err)
		remedy = remedyFor(err)
		f.warnings.Do(func() {
			log.Warn().Str(zerolog.ErrorFieldName, failure).Msg("failed to poll the database for changes; retrying")
		})
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.stats.Polls++
	f.stats.Invalidations += uint64(o.tags)
	f.stats.LastError = failure
	f.remedy = remedy
	if err != nil {
		f.stats.FailedPolls++
	}
	if o.reset != "" {
		f.stats.Resets++
		f.stats.LastReset, f.stats.LastResetAt = o.reset, time.Now()
	}
}

func (f *follower) readStats() Stats {
	s, _ := f.readStatsAndRemedy()
	return s
}

func (f *follower) readStatsAndRemedy() (_ Stats, remedy string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.stats
	s.Lag = time.Since(cmp.Or(f.caughtUp, f.startedAt))
	return s, f.remedy
}

// The results of sqlcache need no follower. So that of a program without Loads is suspended while
// no member has values with cluster tags, and the database has no problem to report. It still polls
// for the members that ask it, and when its instance has seen something that it must report.
//
// While the program has no connection, the follower even rests: it closes its connection, and polls
// only for the members that ask it.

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

	mayRest, isResting atomic.Bool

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

// restIfUnneeded reports whether the follower rests, and has no round to serve.
func (f *follower) restIfUnneeded() bool {
	servesOthers := func() bool { return f.poller.hasTagged && len(f.node.Members()) > 1 }
	isResting := f.suspension.mayRest.Load() && !servesOthers()
	f.suspension.isResting.Store(isResting)
	if !isResting {
		return false
	}
	f.mu.Lock()
	hasRound := f.waiting != nil
	f.mu.Unlock()
	if hasRound {
		return false
	}
	f.poller.conn.disconnect()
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
