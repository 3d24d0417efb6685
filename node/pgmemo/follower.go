package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

const (
	// maxIdle is the longest pause between the full polls of a member. A poll is two statements.
	maxIdle = 2 * time.Second

	// A full poll compares the catalog, which takes longer the more tables and partitions queries
	// use. The leader spends at most a twentieth of its time on that.
	minFullPollPause = 100 * time.Millisecond
	fullPollShare    = 20

	retryPause = 100 * time.Millisecond
	warnEvery  = 10 * time.Second
)

// follower decides when a member polls. All its polls run on one goroutine, so a caller of sync
// that gives up does not disturb the others.
//
// The leader is the owner of the shared cursor, and polls often. That only saves work: any number
// of members may poll at once, and each trusts only its own polls to say that it has caught up.
type follower struct {
	cfg    Config
	node   *node.Node
	tags   *memo.Tags
	names  tagNames
	poller *poller

	life     context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
	close    func() error
	wake     chan struct{} // has a signal if a round may be waiting
	warnings rate.Sometimes

	mu       sync.Mutex // guards following
	waiting  *round     // nil unless callers of sync wait for a poll to begin
	caughtUp time.Time  // when the last successful full poll began
	stats    Stats      // without Lag
}

// round is a full poll that callers wait for.
type round struct {
	done chan struct{}
	err  error
}

func startFollower(n *node.Node, tags *memo.Tags, pool *pgxpool.Pool, names tagNames, cfg Config) (*follower, error) {
	p, err := newPoller(n, tags, pool, names, cfg)
	if err != nil {
		return nil, err
	}
	f := &follower{
		cfg: cfg, node: n, tags: tags, names: names, poller: p,
		wake: make(chan struct{}, 1), warnings: rate.Sometimes{Interval: warnEvery},
	}
	f.life, f.stop = context.WithCancel(context.Background())
	f.close = sync.OnceValue(func() error {
		f.stop()
		f.running.Wait()
		return p.close()
	})
	f.running.Go(f.run)
	return f, nil
}

// sync waits for a full poll that begins after the call, and succeeds.
func (f *follower) sync(ctx context.Context) error {
	var last error
	for f.life.Err() == nil {
		r := f.requestRound()
		select {
		case <-r.done:
			if r.err == nil {
				return nil
			}
			last = r.err
		case <-ctx.Done():
			if last == nil {
				return ctx.Err()
			}
			return fmt.Errorf("%w: %w", ctx.Err(), last)
		case <-f.life.Done():
		}
	}
	return node.ErrClosed
}

func (f *follower) requestRound() *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.waiting == nil {
		f.waiting = &round{done: make(chan struct{})}
	}
	select {
	case f.wake <- struct{}{}:
	default:
	}
	return f.waiting
}

func (f *follower) takeRound() *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.waiting
	f.waiting = nil
	return r
}

func (f *follower) run() {
	idle := min(maxIdle, f.cfg.MaxLag/3)
	var fullAt time.Time       // when the last successful full poll began
	var fullTook time.Duration // in the database
	for f.pause(min(f.cfg.Poll, f.cfg.MaxLag/3), f.wake) {
		r, isLeader, since := f.takeRound(), f.poller.cursors.isOwner(), time.Since(fullAt)
		isLeaderDue := isLeader && since >= max(minFullPollPause, fullPollShare*fullTook)
		isFull := r != nil || since >= idle || isLeaderDue
		if !isFull && !isLeader {
			continue
		}
		began := time.Now()
		outcome, err := f.poller.poll(f.life, isFull)
		if err == nil && isFull {
			fullAt, fullTook = began, outcome.queryTime
			f.noteCaughtUp(began)
		}
		if errors.Is(err, node.ErrClosed) { // the node was closed before the DB
			f.stop()
		}
		f.record(outcome, err)
		if r != nil {
			r.err = err
			close(r.done)
		}
		if err != nil {
			f.pauseAfterFailure(isLeader, idle)
		}
	}
}

// pauseAfterFailure keeps the members from storming a database that is in trouble. Only the leader
// and the callers of sync retry soon.
func (f *follower) pauseAfterFailure(isLeader bool, idle time.Duration) {
	f.pause(retryPause, nil)
	if !isLeader && f.pause(idle/2-retryPause, f.wake) {
		f.requestRound()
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

func (f *follower) noteCaughtUp(began time.Time) {
	f.tags.Require(f.names.all(), began.Add(f.cfg.MaxLag))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.caughtUp = began
}

// record counts and logs the outcome of a poll.
func (f *follower) record(o outcome, err error) {
	if f.life.Err() != nil {
		return
	}
	log := f.node.Logger()
	if o.reset != "" {
		log.Info().Str("reason", o.reset).Msg("invalidated all values from the database")
	}
	if err != nil {
		f.warnings.Do(func() { log.Warn().Err(err).Msg("cannot follow the database") })
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.stats.Polls++
	f.stats.Invalidations += uint64(o.tags)
	f.stats.LastError = ""
	if err != nil {
		f.stats.FailedPolls++
		f.stats.LastError = err.Error()
	}
	if o.reset != "" {
		f.stats.Resets++
		f.stats.LastReset, f.stats.LastResetAt = o.reset, time.Now()
	}
}

func (f *follower) readStats() Stats {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.stats
	s.Lag = time.Since(f.caughtUp)
	return s
}

// check returns ErrBehind, with the cause, if the member has not caught up for MaxLag.
func (f *follower) check() error {
	s := f.readStats()
	if s.Lag < f.cfg.MaxLag {
		return nil
	}
	err := fmt.Errorf("%w by %v", ErrBehind, s.Lag.Round(time.Millisecond))
	if s.LastError != "" {
		return fmt.Errorf("%w: %s", err, s.LastError)
	}
	return err
}
