package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// State is node.SnapshotState.
type State string

// The states. A group with several files has the first one that any of them has.
const (
	Waiting   State = "waiting"
	Restoring State = "restoring"
	Restored  State = "restored"
	Dropped   State = "dropped"
)

var states = []State{Waiting, Restoring, Restored, Dropped}

// Status is node.SnapshotStatus.
type Status struct {
	State             State
	Since             time.Time
	Entries, Restored int64
	WaitingFor        []string
	Reason            string

	IsStuck bool // it is Waiting, and only RestoreWithout can end that
}

// startLasts is for how long after Open a new group counts as one of the start.
const startLasts = time.Minute

var (
	errCrashed  = errors.New("the previous process did not shut down cleanly, so its snapshot files may contain stale values")
	errLateMade = errors.New("the group was not created in time to restore its snapshot")
)

// unused are the files that Open has given up.
type unused struct {
	byGroup map[string][]Status
	whole   Status // of a snapshot whose groups are not known
}

func droppedFor(why error, entries int64) Status {
	return Status{State: Dropped, Since: time.Now(), Entries: entries, Reason: why.Error()}
}

func (u *unused) add(group []byte, entries int64, why error) {
	if u.byGroup == nil {
		u.byGroup = make(map[string][]Status)
	}
	u.byGroup[string(group)] = append(u.byGroup[string(group)], droppedFor(why, entries))
}

// addKept notes the groups of a file that the snapshot names.
func (u *unused) addKept(groups [][]byte, why error) {
	for _, group := range groups {
		u.add(group, 0, why)
	}
}

// Status returns what has become of the entries that the group had on disk.
func (k *Keeper) Status() Status {
	n := k.Node
	if whole := n.unused.whole; whole.State != "" && k.opened.Sub(whole.Since) < startLasts {
		return whole
	}
	parts := slices.Clone(n.unused.byGroup[k.Name])
	for _, r := range n.restores[k.Name] {
		if r.section.Entries > 0 { // an empty section only makes Gets wait for other members
			part := *r.status.Load()
			part.Entries, part.Restored = r.section.Entries, r.stored.Load()
			parts = append(parts, part)
		}
	}
	return merge(parts)
}

// merge returns the status of a group whose files have some.
func merge(parts []Status) (all Status) {
	if len(parts) == 0 {
		return all
	}
	first := slices.MinFunc(parts, func(a, b Status) int {
		return cmp.Or(cmp.Compare(slices.Index(states, a.State), slices.Index(states, b.State)), b.Since.Compare(a.Since))
	})
	all.State, all.Since = first.State, first.Since
	var reasons []string
	for _, p := range parts {
		all.Entries, all.Restored, all.WaitingFor = all.Entries+p.Entries, all.Restored+p.Restored, append(all.WaitingFor, p.WaitingFor...)
		all.IsStuck = all.IsStuck || p.IsStuck
		if p.State == Dropped && all.State != Dropped {
			p.Reason = "part of the snapshot was dropped: " + p.Reason
		}
		if p.Reason != "" && !slices.Contains(reasons, p.Reason) {
			reasons = append(reasons, p.Reason)
		}
	}
	slices.Sort(all.WaitingFor)
	all.WaitingFor, all.Reason = slices.Compact(all.WaitingFor), strings.Join(reasons, "; ")
	return all
}

// show sets the status of a restore. Only the goroutine that has begun the restore may call it.
func (r *restore) show(state State, reason string, waitingFor ...string) {
	r.setStatus(&Status{State: state, Reason: reason, WaitingFor: waitingFor})
}

// setStatus is show for any status. It fills in Since.
func (r *restore) setStatus(s *Status) {
	s.Since = time.Now()
	if was := r.status.Load(); was != nil && was.State == s.State {
		s.Since = was.Since
	}
	r.status.Store(s)
}

// silentError means that members have not answered a question.
type silentError struct {
	error
	names []string
}

func (e *silentError) Unwrap() error { return e.error }

// showAnswers shows what askAll has found.
func (r *restore) showAnswers(ctx context.Context, err error) {
	r.node.mu.Lock()
	missing := slices.Clone(r.missing)
	r.node.mu.Unlock()
	silent, isSilent := errors.AsType[*silentError](err)
	switch {
	case err == nil:
		r.show(Restoring, "")
	case ctx.Err() != nil: // the error says nothing about the members
	case isSilent:
		r.show(Waiting, "", append(missing, silent.names...)...)
	case errors.Is(err, errLost):
		reason := fmt.Sprintf("%v, so the restore cannot finish unless that member is skipped", err)
		r.setStatus(&Status{State: Waiting, Reason: reason, WaitingFor: missing, IsStuck: true})
	case errors.Is(err, errNotJoined):
		r.show(Waiting, err.Error(), missing...)
	default:
		r.show(Waiting, "", missing...)
	}
}

// showFailure shows why a restore is given up. ctx ends at its deadline.
func (r *restore) showFailure(ctx context.Context, k *Keeper, err error) {
	if ctx.Err() == nil || errors.Is(err, errUnknown) || errors.Is(err, errCorrupt) {
		r.show(Dropped, err.Error())
		return
	}
	was, reason := r.status.Load(), fmt.Sprintf("the snapshot exceeded its maximum age of %v", r.node.cfg.MaxAge)
	if !k.hasMaxAge() {
		reason = fmt.Sprintf("the restore timed out after %v", r.node.answersFor())
	}
	if names := slices.Compact(slices.Sorted(slices.Values(was.WaitingFor))); len(names) > 0 {
		reason += " while waiting for " + strings.Join(names, ", ")
	}
	r.show(Dropped, reason)
}

// showStop shows that the member or the group has stopped before a restore was finished.
func (r *restore) showStop() {
	r.node.mu.Lock()
	saving := r.node.saving
	r.node.mu.Unlock()
	if saving {
		r.show(Waiting, "this member is shutting down; the entries stay on disk for its next start")
	} else {
		r.show(Dropped, "the group was closed before its entries were restored")
	}
}

// showResult shows that the entries are at their holders, and why some are not.
func (p *putter) showResult() {
	stored := p.stored.Load()
	left := p.leftOut
	var causes []string
	for _, c := range []struct {
		entries int64
		cause   string
	}{
		{left.ofOtherOrigin, "loaded from a different origin"},
		{left.expired, "expired"},
		{left.unfit, "too large for the group's current limits"},
		{p.section.Entries - stored - left.ofOtherOrigin - left.expired - left.unfit, "invalidated, overwritten or already cached"},
	} {
		if c.entries > 0 {
			causes = append(causes, fmt.Sprint(c.entries, " ", c.cause))
		}
	}
	reason := "skipped entries: " + strings.Join(causes, ", ")
	switch {
	case len(causes) == 0:
		p.show(Restored, "")
	case stored == 0 && left.ofOtherOrigin > 0:
		p.show(Dropped, reason)
	default:
		p.show(Restored, reason)
	}
}
