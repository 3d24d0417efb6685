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
func (g *Group) Serve(ctx context.Context, m *message.Load) message.LoadReply {
	isTooLong := func(key string) bool { return len(key) > g.MaxKeyBytes }
	if g.Origin == nil || slices.ContainsFunc(m.Keys, isTooLong) {
		return Declined
	}
	if m.IsBackground && g.accepts(m) && !g.Origin.HasSpareSlot() {
		return message.LoadReply{IsBusy: true}
	}
	job := origin.Job{Keys: m.Keys, Many: m.Many && g.MaxLoadKeys > 0}
	if m.Previous != nil {
		job.Previous = &origin.Previous{Data: m.Previous}
	}
	// The checks are within the flight, because that is restarted if this member's origin hangs.
	ran, err := g.runUnshared(keystate.WithHint(ctx, m.Hint), m.Keys[0], func(ctx context.Context) any {
		switch {
		case !g.accepts(m):
			return origin.Output{}
		case len(job.Keys) > max(g.MaxLoadKeys, 1):
			return oneByOne(job)
		}
		g.warnOf(m)
		return g.Origin.Run(ctx, job)
	})
	out, _ := ran.(origin.Output)
	switch {
	case errors.Is(err, context.Canceled):
		return Declined
	case err != nil: // the Loader has panicked, or has not returned in time
		out = job.Failed(err)
	}
	return g.replyWith(out)
}

func (g *Group) accepts(m *message.Load) bool {
	state := g.Origin.State()
	return state < origin.Unusable && state <= origin.State(m.Expected)
}

func (g *Group) warnOf(m *message.Load) {
	if !m.IsBroken {
		return
	}
	g.warnings.Do(func() {
		g.Log.Warn().Str("group", g.Name).Str("member", m.From).Msg("loading on behalf of another member whose origin requests are failing; see that member's log")
	})
}

func (g *Group) replyWith(out origin.Output) message.LoadReply {
	reply := message.LoadReply{State: uint8(g.Origin.State()), Mark: uint64(out.Mark), Private: out.Private}
	for _, r := range out.Results {
		item := message.LoadItem{Data: r.Data, TTL: r.TTL, Unsure: r.Unsure}
		if r.Err != nil {
			item.Failed = true
			item.Text, item.Causes = g.Encode(r.Err)
		}
		reply.Items = append(reply.Items, item)
	}
	return reply
}

// runUnshared runs load in a flight that nobody can join, and that stores nothing. That gives the
// Loader its context and its timeouts, and recovers from its panics. The flight is cancelled when
// ctx ends, or the group is closed.
func (g *Group) runUnshared(ctx context.Context, key string, load func(context.Context) any) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.Context, cancel)()
	name := key + "\x00delegated " + strconv.FormatUint(g.flights.Add(1), 10)
	a, err := g.KeyState.Loads.Do(ctx, g.Space.Hash(name), name, func(ctx context.Context) keystate.Outcome {
		dropWhenUnwanted(keystate.RunOf(ctx))
		result := load(ctx)
		if errors.Is(ctx.Err(), context.Canceled) {
			return keystate.Outcome{Err: ctx.Err()}
		}
		return keystate.Outcome{Answer: keystate.Answer{Decoded: result}}
	})
	return a.Decoded, err
}
