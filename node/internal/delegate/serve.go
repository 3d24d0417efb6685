package delegate

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// Declined is the reply of a member that cannot run a group's loads.
var Declined = message.LoadReply{State: uint8(origin.Unusable)}

// Serve calls this member's Loader for another member, unless it declines.
func (d *Dispatcher) Serve(ctx context.Context, m *message.Load) message.LoadReply {
	isTooLong := func(key string) bool { return len(key) > d.MaxKeyBytes }
	if d.Origin == nil || slices.ContainsFunc(m.Keys, isTooLong) {
		return Declined
	}
	if m.IsBackground && d.accepts(m) && !d.Origin.HasSpareSlot() {
		return message.LoadReply{IsBusy: true}
	}
	job := origin.Job{Keys: m.Keys, Many: m.Many && d.MaxLoadKeys > 0}
	if m.Previous != nil {
		job.Previous = &origin.Previous{Data: m.Previous}
	}
	// The checks are within the flight, because that is restarted if this member's origin hangs.
	ran, err := d.runUnshared(keystate.WithHint(ctx, m.Hint), m.Keys[0], func(ctx context.Context) any {
		switch {
		case !d.accepts(m):
			return origin.Output{}
		case len(job.Keys) > max(d.MaxLoadKeys, 1):
			return oneByOne(job)
		}
		d.warnOf(m)
		return d.Origin.Run(ctx, job)
	})
	out, _ := ran.(origin.Output)
	switch {
	case errors.Is(err, context.Canceled):
		return Declined
	case err != nil: // the Loader has panicked, or has not returned in time
		out = job.Failed(err)
	}
	return d.replyWith(out)
}

func (d *Dispatcher) accepts(m *message.Load) bool {
	state := d.Origin.State()
	return state < origin.Unusable && state <= origin.State(m.Expected)
}

func (d *Dispatcher) warnOf(m *message.Load) {
	if !m.IsBroken {
		return
	}
	d.warnings.Do(func() {
		d.Log.Warn().Str("group", d.Name).Str("member", m.From).Msg("loading on behalf of another member whose origin requests are failing; see that member's log")
	})
}

func (d *Dispatcher) replyWith(out origin.Output) message.LoadReply {
	reply := message.LoadReply{State: uint8(d.Origin.State()), Mark: uint64(out.Mark), Private: out.Private}
	for _, r := range out.Results {
		item := message.LoadItem{Data: r.Data, TTL: r.TTL, Unsure: r.Unsure}
		if r.Err != nil {
			item.Failed = true
			item.Text, item.Causes = d.Encode(r.Err)
		}
		reply.Items = append(reply.Items, item)
	}
	return reply
}

// runUnshared runs load in a flight that nobody can join, and that stores nothing. That gives the
// Loader its context and its timeouts, and recovers from its panics. The flight is cancelled when
// ctx ends, or the group is closed.
func (d *Dispatcher) runUnshared(ctx context.Context, key string, load func(context.Context) any) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.Context, cancel)()
	name := key + "\x00delegated " + strconv.FormatUint(d.flights.Add(1), 10)
	a, err := d.KeyState.Loads.Do(ctx, d.Space.Hash(name), name, func(ctx context.Context) keystate.Outcome {
		keystate.RunOf(ctx).DropWhenUnwanted()
		result := load(ctx)
		if errors.Is(ctx.Err(), context.Canceled) {
			return keystate.Outcome{Err: ctx.Err()}
		}
		return keystate.Outcome{Answer: keystate.Answer{Decoded: result}}
	})
	return a.Decoded, err
}
