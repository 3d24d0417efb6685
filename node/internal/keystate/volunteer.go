package keystate

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
)

// A caller may bring the function that loads its key. That can run only on the caller's member, and
// only while the caller waits. The member is then a volunteer: a load that the call begins at the
// key's owner asks it for the value. See package loadlease.

// ErrNoLoader is the outcome of a load for which no function has run to its end, because no caller
// had one, or its caller gave up. It says nothing about the origin, so no stale value replaces it.
// The callers that have a function begin another load.
var ErrNoLoader = cause.Sentinel("no caller is waiting to load the key")

// volunteerKey is the context key of a volunteer's identity. A Run does not pass it on.
type volunteerKey struct{}

// WithVolunteer returns a context for the Gets of a caller that waits on a member with a function.
func WithVolunteer(ctx context.Context, member uint64) context.Context {
	return context.WithValue(ctx, volunteerKey{}, member)
}

// VolunteerOf returns the member that WithVolunteer has put in ctx, or 0.
func VolunteerOf(ctx context.Context) uint64 {
	member, _ := ctx.Value(volunteerKey{}).(uint64)
	return member
}

// Volunteer returns the volunteer of the Get that has begun the Run, or 0.
func (r *Run) Volunteer() uint64 { return VolunteerOf(r.caller) }

// WithRun returns a context whose Gets are nested in a Run, like those of the Run's own context.
func WithRun(ctx context.Context, r *Run) context.Context {
	return context.WithValue(WithHint(ctx, 0), runKey{}, r)
}

// volunteerPatience is how long a volunteer stays for a refresh that it has begun. If the refresh
// has not reached its function by then, it leaves with the old value, and the next caller tries.
// Callers that share its fetch wait too, so this is short.
const volunteerPatience = 50 * time.Millisecond

// StartAsVolunteer is like Start, but gives the new flights time to call the volunteer's function.
func (ls *Loads) StartAsVolunteer(ctx context.Context, keys []Key, most int, run LoadMany) {
	c := Caller{Loads: ls}
	late := time.After(volunteerPatience)
	for _, w := range c.start(ctx, nil, keys, most, false, work{many: run}) {
		if w.joined {
			continue
		}
		select {
		case <-w.done.Done():
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}
