package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// After a restart of all members, a value may be in the snapshot of one that is not back yet. If
// the origin is down, a Get must wait for that instead of failing. The key may have another owner
// by then, so the Get begins again.

// missDuringRestore is miss while a snapshot is awaited.
func (g *Group) missDuringRestore(ctx context.Context, since time.Time, key string) (a keystate.Answer, err error) {
	ctx, hash := cmp.Or(ctx, context.Background()), g.space.Hash(key)
	again := g.snapshot.TryEarly(ctx, func(ctx context.Context) bool {
		err = g.miss(ctx, since, since, hash, key, &a)
		return !restoreMayHelp(err)
	})
	if !again {
		return a, err
	}
	a = keystate.Answer{}
	var v visibility.Verdict
	if g.store.PeekChecked(key, &v) && g.serveHit(ctx, key, &v, &a) {
		return a, nil
	}
	err = g.miss(ctx, since, time.Now(), hash, key, &a)
	return a, err
}

// runDuringRestore is run while a snapshot is awaited.
func (l *multiGet) runDuringRestore(ctx context.Context) {
	var failed []int
	again := l.group.snapshot.TryEarly(ctx, func(ctx context.Context) bool {
		l.run(ctx)
		for i := range l.results {
			if restoreMayHelp(l.results[i].Err) {
				failed = append(failed, i)
			}
		}
		return len(failed) == 0
	})
	if again {
		l.getAgain(ctx, failed)
	}
}

// restoreMayHelp reports whether a Get has failed because of the origin, or was interrupted.
func restoreMayHelp(err error) bool {
	_, ofOrigin := errors.AsType[*OriginError](err)
	return ofOrigin || errors.Is(err, ErrOverloaded) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}
