package origin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
)

// Job is a call of a Loader that any member can make.
type Job struct {
	Keys     []string // exactly one, unless Many is set
	Many     bool     // it is a call of LoadMany
	Previous *Previous
}

// Output is what a Loader has returned for a Job, and has set with its context.
type Output struct {
	Results []Result // one for each key
	Mark    expiry.Mark
	Private bool
}

// Failed returns the Output of a Job whose keys all fail with err.
func (j Job) Failed(err error) Output {
	return Output{Results: slices.Repeat([]Result{{Err: err}}, len(j.Keys))}
}

// Run calls this member's Loader for another member.
func (o *Origin) Run(ctx context.Context, job Job) Output {
	return o.runJob(ctx, o.newCall(ctx, job.Keys, job.Previous), job)
}

// Probe calls this member's Loader for a key that another member has just loaded in the time took.
// The outcome decides whether this member is broken. Probe reports whether there was an answer.
func (o *Origin) Probe(ctx context.Context, job Job, took time.Duration) bool {
	c := o.newCall(ctx, job.Keys, nil)
	c.role = probing
	c.queuedAt = time.Now()
	defer o.health.watchProbe(c, 2*took)()
	return o.runJob(ctx, c, job).Results[0].IsAnswer()
}

func (o *Origin) runJob(ctx context.Context, c *Call, job Job) Output {
	var out Output
	var set settings
	if job.Many {
		out.Results, set = o.callMany(ctx, c)
	} else {
		out.Results = make([]Result, 1)
		out.Results[0], set = o.callOne(ctx, c)
	}
	out.Mark = set.mark
	out.Private = set.private
	return out
}

// delegate has another member run a Job. It returns no results if none has.
func (o *Origin) delegate(ctx context.Context, job Job) ([]Result, settings) {
	began := o.cfg.KeyState.Now() // the other member calls its Loader later
	out, ok := o.cfg.Delegate(ctx, job)
	if !ok {
		return nil, settings{}
	}
	if !errors.Is(out.Results[0].Err, ErrOverloaded) && ctx.Err() == nil {
		failed := !slices.ContainsFunc(out.Results, Result.IsAnswer)
		o.last.Store(&lastCall{time.Now(), failed})
		if failed {
			keys, err := o.cfg.blame(job.Keys, out.Results)
			o.outcomes.noteFailure(keys, err)
		} else {
			o.outcomes.noteAnswer(job.Keys)
		}
	}
	return out.Results, settings{mark: out.Mark, private: out.Private, began: began}
}

// HasSpareSlot reports whether an unwanted load may get a slot. The loads of a broken member take
// those of other members, and its own may be taken by calls that hang.
func (o *Origin) HasSpareSlot() bool { return o.limiter.HasSpareSlot() || o.IsBroken() }
