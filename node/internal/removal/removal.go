// Package removal finishes the removals of a group with an origin after their calls have failed.
// The caller has changed the origin, so nobody else would remove the old value.
//
// The caller makes the first attempt itself. So a removal that succeeds costs nothing here. After a
// failure, one of two things happens:
//
//   - If the removal was made, and has only missed some members, this member's log brings it to
//     them: see tenure.Group.Missed. It keeps its version, so it removes no later write. This needs
//     a member that the others can reach.
//   - Otherwise it is pending. It is repeated until it was made, and later writes of its keys
//     through this member wait for that: see pending.go. If too many are, see widen.go.
//
// In a group without an origin, a repeated removal could remove the only copy of a later value,
// such as a lock. So nothing is pending there.
package removal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// silence is how long a caller must have waited before its error names a member. If its context
	// ends sooner, the member may well be healthy.
	silence = 500 * time.Millisecond

	// maxLogLines is how many abandoned removals a group logs in a second.
	maxLogLines = 10
)

var errNoOwner = errors.New("all who held the key have left")

// Patience returns for how long a removal is pending at most. With slow gossip, a dead member is
// replaced later, so the time grows with the term of package tenure.
func Patience(term time.Duration) time.Duration { return max(time.Minute, 30*term) }

// Group makes the writes that are called on one cache group. Its methods may be called
// concurrently.
type Group struct {
	writes    *broadcast.Group
	tasks     *task.Group
	log       *zerolog.Logger
	purged    func(version uint64)
	logLines  zerolog.BurstSampler
	pending   table
	abandoned atomic.Uint64
}

// Init prepares a Group. Call it before any other method. The group's Close must not wait for
// tasks before it has ended the context of writes. purged is called after each purge.
func (g *Group) Init(writes *broadcast.Group, tasks *task.Group, log *zerolog.Logger, purged func(version uint64)) {
	g.writes, g.tasks, g.log, g.purged = writes, tasks, log, purged
	g.pending.queues = make(map[lane]*queue)
	g.logLines = zerolog.BurstSampler{Burst: maxLogLines, Period: time.Second}
}

// Stats returns how many removals are pending, and how many were abandoned.
func (g *Group) Stats() (pending int, abandoned uint64) {
	return int(g.pending.count.Load()), g.abandoned.Load()
}

// Wait waits until the removals have ended that are pending now, or until ctx ends.
func (g *Group) Wait(ctx context.Context) { await(ctx, g.pending.all()) }

// IsUnconditional reports whether a change removes its key, whatever that holds.
func IsUnconditional(c *transport.Change) bool { return order.Op(c.Op).Removes() && c.CAS == 0 }

// Write is order.Group.Write behind the pending removals of the key, for a call that has started at
// a time. If it is a removal and fails, it goes on.
func (g *Group) Write(ctx context.Context, key string, c *transport.Change, started time.Time, patience time.Duration) (order.Item, error) {
	item, err := g.writeInTurn(ctx, key, c, started, patience)
	return item, g.afterWrite(ctx, key, c, started, item, err)
}

func (g *Group) writeInTurn(ctx context.Context, key string, c *transport.Change, started time.Time, patience time.Duration) (order.Item, error) {
	if earlier := g.earlierThan(key, c); len(earlier) > 0 {
		waiting, cancel := context.WithDeadline(ctx, started.Add(patience))
		defer cancel()
		if !await(waiting, earlier) {
			return order.Item{}, &order.UnreachableError{Err: withCause(errors.New("an earlier removal of the key is pending"), ctx.Err())}
		}
		patience -= time.Since(started)
	}
	return g.writes.Order.Write(ctx, key, c, patience)
}

// earlierThan returns the pending removals that a write waits for. A Remove has the same result
// before and after that of a prefix. It waits for that of its key, so that it adds no open request.
func (g *Group) earlierThan(key string, c *transport.Change) []*removal {
	return g.pending.covering(key, order.Op(c.Op) != order.Remove)
}

// WriteAll is Write for many keys: see order.Group.WriteAll.
func (g *Group) WriteAll(ctx context.Context, all []order.One, started time.Time, patience time.Duration) {
	var waiting sync.WaitGroup
	free := all // those that wait for no removal
	if g.pending.count.Load() > 0 {
		free = slices.Clone(all)
		for i := range all {
			if one := &all[i]; one.Change != nil && len(g.earlierThan(one.Key, one.Change)) > 0 {
				free[i].Change = nil
				waiting.Go(func() { one.Item, one.Err = g.Write(ctx, one.Key, one.Change, started, patience) })
			}
		}
	}
	g.writes.Order.WriteAll(ctx, free, patience)
	for i, one := range free {
		if one.Change != nil {
			all[i].Item, all[i].Err = one.Item, g.afterWrite(ctx, one.Key, one.Change, started, one.Item, one.Err)
		}
	}
	waiting.Wait()
}

// afterWrite lets a removal go on that has ended with an item and an error. It returns the error
// for the caller.
func (g *Group) afterWrite(ctx context.Context, key string, c *transport.Change, started time.Time, item order.Item, err error) error {
	if err == nil || !g.writes.Cache.HasOrigin || !IsUnconditional(c) || !isUnreachable(err) {
		return err
	}
	if g.leaveToLog(key, item, err) {
		return errorFor(ctx, started, err, nil)
	}
	owner, ok := g.writes.Order.OwnerOf(key)
	if !ok {
		g.Abandon(key, false, errNoOwner)
		return err
	}
	r := &removal{target: target{key: strings.Clone(key)}, lane: lane{owner: owner}, repeat: true}
	r.attempt = func(ctx context.Context) error { return g.removeKey(ctx, r.key) }
	if open := order.OpenRequestOf(err); open != nil {
		r.open = append(r.open, func(ctx context.Context) error { open.Settle(ctx); return err })
	}
	_, abandoned := g.add(r)
	return errorFor(ctx, started, err, abandoned)
}

// keyPatience is how long a pending removal asks one owner that does not answer.
const keyPatience = 10 * time.Second

// removeKey makes an attempt at a pending removal of one key.
func (g *Group) removeKey(ctx context.Context, key string) error {
	if _, ok := g.writes.Order.OwnerOf(key); !ok {
		return errNoOwner
	}
	item, err := g.writes.Order.Write(ctx, key, &transport.Change{Op: uint8(order.Remove)}, keyPatience)
	if g.leaveToLog(key, item, err) {
		return nil
	}
	return err
}

// leaveToLog reports whether the removal of a key was made, and this member's log brings it to all
// members that it has missed. The owner's log has it too, but the owner may die.
func (g *Group) leaveToLog(key string, item order.Item, err error) bool {
	missed, ok := errors.AsType[*order.UnreachableError](err)
	return ok && item.Version != 0 && len(missed.Members) > 0 && g.writes.LogRemoval(key, item.Version, missed.Members)
}

// RemoveAll makes all members forget the keys that begin with a prefix. If ctx ends first, the
// removal goes on. In a group without an origin, it does so only if it has begun.
func (g *Group) RemoveAll(ctx context.Context, prefix string) error {
	started, hasOrigin := time.Now(), g.writes.Cache.HasOrigin
	var begun *broadcast.Removal
	err := ctx.Err()
	if err == nil || !hasOrigin || g.writes.Cache.Members.View().IsAlone() { // else it waits for a worker
		if begun, err = g.beginRemoveAll(ctx, prefix); err == nil {
			err = begun.Wait(ctx)
		}
	}
	switch {
	case err == nil || !hasOrigin:
		return err
	case begun != nil && begun.IsMade():
		return errorFor(ctx, started, err, nil)
	case deadline.Err(ctx) == nil && !isUnreachable(err):
		g.Abandon(prefix, true, err)
		return err
	}
	r := g.prefixRemoval(prefix)
	if begun != nil {
		r.open, r.repeat = append(r.open, begun.AwaitMade), false
	}
	_, abandoned := g.add(r)
	return errorFor(ctx, started, err, abandoned)
}

func (g *Group) beginRemoveAll(ctx context.Context, prefix string) (*broadcast.Removal, error) {
	return g.writes.BeginRemoveAll(ctx, prefix, func(version uint64) {
		if prefix == "" {
			g.purged(version)
		}
	})
}

// prefixRemoval returns a removal of a prefix that has not been attempted.
func (g *Group) prefixRemoval(prefix string) *removal {
	r := &removal{target: target{strings.Clone(prefix), true}, lane: lane{prefixes: true}, repeat: true}
	r.attempt = func(ctx context.Context) error {
		begun, err := g.beginRemoveAll(ctx, r.key)
		if err != nil {
			return err
		}
		return begun.AwaitMade(ctx)
	}
	return r
}

// Abandon logs and counts a removal that this member gives up.
func (g *Group) Abandon(key string, prefix bool, why error) {
	g.abandoned.Add(1)
	if !g.logLines.Sample(zerolog.ErrorLevel) {
		return
	}
	field := "key"
	if prefix {
		field = "prefix"
	}
	g.log.Error().Err(why).Str("group", g.writes.Cache.Name).Str(field, querykey.Path(key)).
		Msg("a removal is abandoned: old values may be served until they expire")
}

// errorFor returns the error for the caller of a removal whose first attempt has failed. The
// removal goes on, unless abandoned says why not.
func errorFor(ctx context.Context, started time.Time, failed, abandoned error) error {
	var result order.UnreachableError
	if missed, ok := errors.AsType[*order.UnreachableError](failed); ok {
		result.Members, failed = missed.Members, missed.Err
	}
	switch over := deadline.Err(ctx); {
	case over != nil && time.Since(started) < silence:
		result.Members, failed = nil, over
	case !errors.Is(failed, over):
		failed = withCause(failed, over)
	}
	result.Err = fmt.Errorf("%w; the removal goes on", failed)
	if abandoned != nil {
		result.Err = fmt.Errorf("%w; the removal is abandoned: %w", failed, abandoned)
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

func isUnreachable(err error) bool {
	_, ok := errors.AsType[*order.UnreachableError](err)
	return ok
}
