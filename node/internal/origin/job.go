package origin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
)

// Job describes a Loader call, so that any member can run it.
type Job struct {
	Keys     []string // exactly one, unless Many is set
	Many     bool     // call LoadMany instead of Load
	Previous *Previous
}

// Output is a Loader's results for a Job, and the options that it set through its context.
type Output struct {
	Results []Result // one for each key
	Mark    expiry.Mark
	Private bool
}

// Failed returns the Output of a Job whose keys all fail with err.
func (j Job) Failed(err error) Output {
	return Output{Results: slices.Repeat([]Result{{Err: err}}, len(j.Keys))}
}

// Run runs a Job that another member has delegated, using this member's Loader.
func (o *Origin) Run(ctx context.Context, job Job) Output {
	return o.runJob(o.newCall(ctx, job.Keys, job.Previous), job)
}

// Probe calls this member's Loader for a key that another member has just loaded; took is that
// load's duration. The outcome decides whether this member is broken. Probe reports whether the
// origin answered.
func (o *Origin) Probe(ctx context.Context, job Job, took time.Duration) bool {
	c := o.newCall(ctx, job.Keys, nil)
	c.role = probing
	c.queuedAt = time.Now()
	defer o.health.watchProbe(c, 2*took)()
	return o.runJob(c, job).Results[0].IsAnswer()
}

// Retry calls a broken member's Loader for a key that has just failed on another member. A value
// counts towards recovery. Any other result proves nothing, because the key may be at fault.
func (o *Origin) Retry(ctx context.Context, job Job) Result {
	c := o.newCall(ctx, job.Keys, nil)
	c.role = retrying
	return o.runJob(c, job).Results[0]
}

func (o *Origin) runJob(c *Call, job Job) Output {
	var out Output
	var set settings
	if job.Many {
		out.Results, set = o.callMany(c)
	} else {
		out.Results = make([]Result, 1)
		out.Results[0], set = o.callOne(c)
	}
	out.Mark = set.mark
	out.Private = set.private
	return out
}

// delegate asks another member to run job. It returns nil results if no member ran it.
func (o *Origin) delegate(ctx context.Context, job Job) ([]Result, settings) {
	began := o.cfg.KeyState.Now() // the other member calls its Loader later
	out, ok := o.cfg.Delegate(ctx, job)
	if !ok {
		return nil, settings{}
	}
	if !errors.Is(out.Results[0].Err, ErrOverloaded) && ctx.Err() == nil {
		failed := !slices.ContainsFunc(out.Results, Result.IsAnswer)
		o.fails.Store(failed)
		if failed {
			keys, err := o.cfg.blame(job.Keys, out.Results)
			o.outcomes.noteFailure(keys, err)
		} else {
			o.outcomes.noteAnswer(job.Keys)
		}
	}
	return out.Results, settings{mark: out.Mark, private: out.Private, began: began}
}

// HasSpareSlot reports whether a load without callers, such as a refresh, may start. It is true on
// a broken member, whose loads use other members' slots while hung calls may fill the local ones.
func (o *Origin) HasSpareSlot() bool { return o.limiter.HasSpareSlot() || o.IsBroken() }
