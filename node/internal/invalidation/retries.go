// Package invalidation retries the failed invalidations of a group with an origin. The caller has
// changed the origin, so nobody else would remove the old value.
//
// The caller makes the first attempt itself, so a successful invalidation costs nothing here. After
// a failure, it is pending. It is retried until it succeeds, and later writes of its keys through
// this member wait for that: see pending.go. If too many are pending, see widen.go.
//
// In a group without an origin, a retry could remove the only copy of a later value, such as a
// lock. So nothing is pending there.
package invalidation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// blameAfter is how long a caller must have waited before its error names a member. If its
	// context ends sooner, the member may well be healthy.
	blameAfter = 500 * time.Millisecond

	// maxLogLines is how many abandoned invalidations a group logs in a second.
	maxLogLines = 10
)

var (
	errNoOwner = errors.New("all members with the group have left")
	errEarlier = errors.New("an earlier invalidation of the key is still pending")
)

// Patience returns for how long an invalidation is pending while there is a quorum. With slow
// gossip, a dead member is replaced later, so the time grows with the term.
func Patience(term time.Duration) time.Duration { return max(time.Minute, 30*term) }

// Retries has the pending invalidations of one cache group. Its methods may be called concurrently.
type Retries struct {
	writes    *propagation.Fanout
	tasks     *task.Scope
	log       *zerolog.Logger
	logLines  zerolog.BurstSampler
	pending   table
	abandoned atomic.Uint64

	lastAbandoned task.Moment
	lackedQuorum  task.Moment // when an attempt last failed for that reason
}

// Init prepares Retries. Call it before any other method. The group's Close must not wait for
// tasks before it has ended the context of writes.
func (g *Retries) Init(writes *propagation.Fanout, tasks *task.Scope, log *zerolog.Logger) {
	g.writes = writes
	g.tasks = tasks
	g.log = log
	g.pending.queues = make(map[lane]*queue)
	g.logLines = zerolog.BurstSampler{Burst: maxLogLines, Period: time.Second}
}

// Stats returns how many invalidations are pending, and how many were abandoned.
func (g *Retries) Stats() (pending int, abandoned uint64) {
	return int(g.pending.count.Load()), g.abandoned.Load()
}

// HasAbandoned reports whether an invalidation was abandoned less than d ago.
func (g *Retries) HasAbandoned(d time.Duration) bool { return g.lastAbandoned.IsWithin(d) }

// Wait waits until the currently pending invalidations have ended, or until ctx ends.
func (g *Retries) Wait(ctx context.Context) { await(ctx, g.pending.all()) }

// Delays reports whether a write of a key must wait for pending invalidations.
func (g *Retries) Delays(key string, op message.Op) bool { return len(g.earlierThan(key, op)) > 0 }

// AwaitEarlier waits for the pending invalidations that a write must follow, but not beyond until.
func (g *Retries) AwaitEarlier(ctx context.Context, key string, op message.Op, until time.Time) error {
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if !await(waiting, g.earlierThan(key, op)) {
		return &message.UnreachableError{Err: withCause(errEarlier, ctx.Err())}
	}
	return nil
}

// earlierThan returns the pending invalidations that a write waits for. A Remove does not wait for
// the invalidation of a prefix, because their order does not matter. It does wait for that of its
// own key, so that open requests do not pile up.
func (g *Retries) earlierThan(key string, op message.Op) []*retry {
	return g.pending.covering(key, op != message.Remove)
}

// Retry takes the result of a key's invalidation that has failed, and retries it in the background
// if that can help. It returns the error for the caller, whose call began at started.
func (g *Retries) Retry(ctx context.Context, key string, started time.Time, result message.Result) error {
	err := result.Err
	if !g.writes.Entries.HasOrigin || !message.IsUnreachable(err) {
		return err
	}
	owner, ok := g.writes.Order.OwnerOf(key)
	if !ok {
		g.Abandon(key, false, errNoOwner)
		return err
	}
	r := &retry{target: target{key: strings.Clone(key)}, lane: lane{owner: owner}, repeat: true}
	r.attempt = func(ctx context.Context) error { return g.removeKey(ctx, r.key) }
	if open, ok := errors.AsType[*order.OpenRequest](err); ok {
		r.open = append(r.open, func(ctx context.Context) error {
			open.Settle(ctx)
			return err
		})
	}
	_, abandoned := g.add(r)
	return errorFor(ctx, started, err, abandoned)
}

// keyPatience is how long one attempt waits for an unresponsive owner.
const keyPatience = 10 * time.Second

// removeKey makes an attempt at a pending invalidation of one key.
func (g *Retries) removeKey(ctx context.Context, key string) error {
	if _, ok := g.writes.Order.OwnerOf(key); !ok {
		return errNoOwner
	}
	return g.writes.Order.Write(ctx, key, &message.Change{Op: message.Remove}, time.Now(), keyPatience).Err
}

// RemoveAll invalidates the keys with a prefix on all members. If ctx ends first, the invalidation
// continues. In a group without an origin, it does so only if it has begun.
func (g *Retries) RemoveAll(ctx context.Context, prefix string) error {
	started := time.Now()
	hasOrigin := g.writes.Entries.HasOrigin
	var begun *propagation.Invalidation
	err := ctx.Err()
	if err == nil || !hasOrigin || len(g.writes.Entries.Members.View().Others) == 0 { // else it waits for a worker
		if begun, err = g.writes.BeginRemoveAll(ctx, prefix); err == nil {
			err = begun.Wait(ctx)
		}
	}
	switch {
	case err == nil || !hasOrigin:
		return err
	case deadline.Err(ctx) == nil && !message.IsUnreachable(err):
		g.Abandon(prefix, true, err)
		return err
	}
	r := g.retryOfPrefix(prefix)
	if begun != nil {
		r.open = append(r.open, begun.Wait)
		r.repeat = false
	}
	_, abandoned := g.add(r)
	return errorFor(ctx, started, err, abandoned)
}

// retryOfPrefix returns an invalidation of a prefix that has not been attempted.
func (g *Retries) retryOfPrefix(prefix string) *retry {
	r := &retry{target: target{strings.Clone(prefix), true}, lane: lane{prefixes: true}, repeat: true}
	r.attempt = func(ctx context.Context) error {
		begun, err := g.writes.BeginRemoveAll(ctx, r.key)
		if err != nil {
			return err
		}
		return begun.Wait(ctx)
	}
	return r
}

// Abandon logs and counts an invalidation that this member gives up.
func (g *Retries) Abandon(key string, prefix bool, why error) {
	g.abandoned.Add(1)
	g.lastAbandoned.Note()
	if !g.logLines.Sample(zerolog.ErrorLevel) {
		return
	}
	field := "key"
	if prefix {
		field = "prefix"
	}
	g.log.Error().Err(why).Str("group", g.writes.Entries.Name).Str(field, g.writes.Entries.Keys.ForLog(key)).
		Msg("invalidation failed and will not be retried; stale values may be served until they expire")
}

// errorFor returns the error for the caller of an invalidation whose first attempt has failed. The
// invalidation continues, unless abandoned says why not.
func errorFor(ctx context.Context, started time.Time, failed, abandoned error) error {
	var result message.UnreachableError
	if missed, ok := errors.AsType[*message.UnreachableError](failed); ok {
		result.Members = missed.Members
		failed = missed.Err
	}
	switch over := deadline.Err(ctx); {
	case over != nil && time.Since(started) < blameAfter:
		result.Members = nil
		failed = over
	case !errors.Is(failed, over):
		failed = withCause(failed, over)
	}
	result.Err = fmt.Errorf("%w; the invalidation is retried in the background", failed)
	if abandoned != nil {
		result.Err = fmt.Errorf("%w; the invalidation will not be retried: %w", failed, abandoned)
	}
	return &result
}

// withCause wraps err and a cause, which may be nil.
func withCause(err, cause error) error {
	if cause == nil {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}
