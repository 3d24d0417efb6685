package snapshot

import (
	"context"
	"slices"
	"time"
)

const (
	// patience is for how long after a group was made Gets wait for the other members to come back.
	// It is less than the default of LoadTimeout.
	patience = 8 * time.Second

	// withheldFor is for how long after a group was made its keys are not taken for absent while
	// the restore waits for other members. These may never return, and may have any key, so it is
	// much shorter than the default of MaxAge.
	withheldFor = time.Minute
)

// restores are those of one group that are under way. The value is immutable.
type restores struct {
	all   []*restore
	ended context.Context // ends with the last one
	end   context.CancelFunc
}

func (rs *restores) list() []*restore {
	if rs == nil {
		return nil
	}
	return rs.all
}

func (k *Keeper) addRestore(r *restore) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var next restores
	if rs := k.restores.Load(); rs != nil {
		next = *rs
	} else {
		next.ended, next.end = context.WithCancel(context.Background())
	}
	next.all = append(slices.Clip(next.all), r)
	k.restores.Store(&next)
}

func (k *Keeper) removeRestore(r *restore) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.forgetFinishedLocked()
	next := *k.restores.Load()
	next.all = slices.DeleteFunc(slices.Clone(next.all), func(other *restore) bool { return other == r })
	if len(next.all) > 0 {
		k.restores.Store(&next)
		return
	}
	k.restores.Store(nil)
	next.end()
}

// Await waits while a key that the member lacks may be about to be restored, here or elsewhere.
// With an origin, it keeps half of the time of ctx for the load.
func (k *Keeper) Await(ctx context.Context, key string) {
	rs := k.restores.Load()
	if rs == nil {
		return
	}
	hasOrigin := k.Store.HasOrigin
	end, limited := ctx.Deadline()
	if hasOrigin {
		if !limited {
			return
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	rs.await(ctx, func(r *restore) bool {
		switch {
		case k.Store.Has(key):
			return false
		case r.isParked():
			return r.mayHave(key) && k.Node.cfg.Authority.Serves()
		}
		return !hasOrigin || r.allAreIn.Load() || r.mayHave(key)
	})
}

// await waits while one of the restores that Gets wait for is needed.
func (rs *restores) await(ctx context.Context, isNeeded func(*restore) bool) {
	for ctx.Err() == nil && slices.ContainsFunc(rs.all, func(r *restore) bool { return r.isAwaited() && isNeeded(r) }) {
		select {
		case <-rs.ended.Done():
		case <-ctx.Done():
		case <-time.After(firstPause):
		}
	}
}

// IsRestoring reports whether Await may wait.
func (k *Keeper) IsRestoring() bool {
	return slices.ContainsFunc(k.restores.Load().list(), func(r *restore) bool { return !r.isParked() || r.isAwaited() })
}

// IsAwaited reports whether Gets that fail should be repeated after a restore: see TryEarly.
func (k *Keeper) IsAwaited() bool {
	rs := k.restores.Load()
	return rs != nil && k.Store.HasOrigin && slices.ContainsFunc(rs.all, (*restore).isAwaited)
}

// TryEarly calls get, which gets keys that may be in the snapshots of members that are not back
// yet. The origin usually has them sooner. But if get fails, or still waits when all is restored,
// TryEarly returns true once the keys should be got again.
func (k *Keeper) TryEarly(ctx context.Context, get func(context.Context) (ok bool)) (again bool) {
	rs := k.restores.Load()
	if rs == nil {
		get(ctx)
		return false
	}
	early, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(rs.ended, cancel)()
	if get(early) {
		return false
	}
	rs.await(ctx, func(*restore) bool { return true })
	mayHaveCome := early.Err() != nil || slices.ContainsFunc(rs.all, func(r *restore) bool { return r.allAreIn.Load() })
	return mayHaveCome && ctx.Err() == nil
}

// MayHave reports whether a key may be among the entries of this member that are not restored yet.
func (k *Keeper) MayHave(key string) bool {
	return slices.ContainsFunc(k.restores.Load().list(), func(r *restore) bool { return r.mayHave(key) })
}

// Withholds reports whether a key may be among the entries that are likely to be restored soon:
// this member's, or those of a member that is not back yet. A restore that is stuck does not count,
// because only an operator can complete it.
func (k *Keeper) Withholds(key string) bool {
	return slices.ContainsFunc(k.restores.Load().list(), func(r *restore) bool {
		isExpected := r.allAreIn.Load() || (!r.isParked() && time.Since(k.opened) < withheldFor)
		status := r.status.Load()
		lacksMembers := !r.finished.Load() && len(status.WaitingFor) > 0
		return isExpected && !status.IsStuck && (lacksMembers || r.mayHave(key))
	})
}
