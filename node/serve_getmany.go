package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/transport"
)

// peerGetMany answers a member's Get of many keys, some of which need a load.
type peerGetMany struct {
	*peerGet
	keys    []string
	replies []message.GetReply // one for each key, but only those of missing keys are set
	room    *meter.Room        // for values in the reply
}

// serveMany answers each key as a Get of its own.
func (p *peerGet) serveMany(ctx context.Context, keys []string) transport.Response {
	ctx = p.contextForLoads(ctx, keys...)
	items := make([]transport.Response, len(keys))
	missing := p.lookUp(keys, items, nil)
	if len(missing) == 0 {
		return transport.Response{Items: items}
	}
	m := peerGetMany{
		peerGet: p, keys: keys, replies: make([]message.GetReply, len(keys)),
		room: meter.NewRoom(&p.group.sizes, transport.MaxManyBytes),
	}
	for i := range items {
		if _, isMissing := slices.BinarySearch(missing, i); !isMissing {
			m.room.Add(len(items[i].Value))
		}
	}
	m.load(ctx, missing)
	for _, i := range missing {
		m.replies[i].Encode(&items[i])
	}
	return transport.Response{Items: items}
}

// load answers the keys that are not in the store. A request has at most twice the time of a load.
// So loads begin only in the first third of that, and each has all of its own time. The other keys
// are omitted, and the member asks for them again.
func (m *peerGetMany) load(ctx context.Context, missing []int) {
	g, began := m.group, time.Now()
	ctx, cancel := g.beforeDeadline(ctx, m.keys)
	defer cancel()
	timeOfRequest := 2 * g.loadTimeout()
	isLate := func() bool { return ctx.Err() != nil || time.Since(began) > timeOfRequest/3 }
	if g.cfg.LoadMany != nil && len(g.members.View().Others) > 0 { // without others, see peerGet.answer
		var cold []int
		cold, missing = m.sortMissing(ctx, missing)
		for some := range slices.Chunk(cold, g.loads.KeysAtOnce()) {
			if isLate() { // those with a stale value are answered one by one
				missing = append(missing, some...)
			} else {
				missing = append(missing, m.loadTogether(ctx, some)...)
			}
		}
	}
	g.loads.Each(ctx, m.keys, missing, func(i int) {
		if isLate() && !g.loads.HasStaleValue(m.keys[i]) {
			m.omit(i)
		} else {
			m.loadAlone(ctx, i)
		}
	})
	m.omitInterrupted(ctx)
}

func (m *peerGetMany) loadAlone(ctx context.Context, i int) {
	g, reply := m.group, &m.replies[i]
	if !m.room.Enter() {
		m.omit(i)
		return
	}
	defer func() { m.room.Leave(len(reply.Data)) }()
	if err := cmp.Or(g.closed(), g.checkKey(m.keys[i])); err != nil {
		*reply = m.decline(err)
		return
	}
	*reply = m.answer(ctx, m.keys[i])
}

func (m *peerGetMany) omit(i int) { m.replies[i] = message.Decline(failureOf(errOmitted, true)) }

// omitInterrupted omits the keys that have failed only because their request has timed out.
func (m *peerGetMany) omitInterrupted(ctx context.Context) {
	var interrupted transport.Code
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errOmitted):
		interrupted = transport.Unavailable
	case errors.Is(cause, context.DeadlineExceeded):
		interrupted = transport.Timeout
	default:
		return
	}
	for i := range m.replies {
		if declined := m.replies[i].Declined; declined != nil && declined.Code == interrupted {
			m.omit(i)
		}
	}
}

// beforeDeadline returns a context that ends with the cause errOmitted after nine tenths of the
// time of ctx, if the store has some of keys by then. So their values reach the caller of a GetMany
// before its deadline, even if other keys are slow.
func (g *Group) beforeDeadline(ctx context.Context, keys []string) (_ context.Context, cancel func()) {
	end, limited := ctx.Deadline()
	if !limited {
		return ctx, func() {}
	}
	keys = slices.Clone(keys) // the timer's function may outlast the request
	hasAnswer := func(key string) bool {
		_, ok := g.store.Lookup(key)
		return ok || g.loads.HasStaleValue(key)
	}
	ctx, omit := context.WithCancelCause(ctx)
	timer := time.AfterFunc(time.Until(end)/10*9, func() {
		if slices.ContainsFunc(keys, hasAnswer) {
			omit(errOmitted)
		}
	})
	return ctx, func() {
		timer.Stop()
		omit(nil)
	}
}

// sortMissing divides the missing keys into those that must be loaded or reloaded, and the others.
// It starts one refresh for all that need it.
func (m *peerGetMany) sortMissing(ctx context.Context, missing []int) (cold, others []int) {
	g := m.group
	var due []string
	for _, i := range missing {
		key, hash := m.keys[i], g.space.Hash(m.keys[i])
		mayAnswer := m.awaitActing(ctx, hash)
		a, held := g.store.Lookup(key)
		switch {
		case len(key) > g.cfg.MaxKeyBytes || m.isMisdirected(hash) || !mayAnswer:
		case !held || a.Version <= m.NewerThan:
			cold = append(cold, i)
			continue
		case a.MayNeedRefresh() && g.needsRefresh(hash, key, &a):
			due = append(due, key)
		}
		others = append(others, i)
	}
	g.loads.Refresh(ctx, due...)
	return cold, others
}

// loadTogether answers some keys with what LoadMany returns. It returns those that must be loaded
// one by one.
func (m *peerGetMany) loadTogether(ctx context.Context, cold []int) (alone []int) {
	g := m.group
	arrived := g.instant()
	keys := pick(m.keys, cold)
	for n, result := range m.loadNewer(ctx, keys) {
		if errors.Is(result.Err, keystate.ErrRetryUnshared) || errors.Is(result.Err, load.ErrReloaded) {
			alone = append(alone, cold[n])
			continue
		}
		g.meter.CountServed(1)
		hash := g.space.Hash(keys[n])
		if !m.room.Take(len(result.Data)) {
			m.omit(cold[n])
			continue
		}
		reply := &m.replies[cold[n]]
		*reply = m.replyWith(hash, keys[n], &result.Answer, result.Err)
		reply.LoadAge = m.loadAge(arrived, &result.Answer)
	}
	return alone
}

// loadNewer loads keys together. It reloads those whose values the peer cannot decode.
func (m *peerGetMany) loadNewer(ctx context.Context, keys []string) []keystate.Result {
	g := m.group
	results := g.loads.Together(ctx, m.waitingSince(), keys)
	var indices []int
	var unusable []load.Unusable
	for i, r := range results {
		if m.NewerThan > 0 && r.Err == nil && !r.Absent && r.Version <= m.NewerThan {
			indices = append(indices, i)
			unusable = append(unusable, load.Unusable{Key: keys[i], Version: m.NewerThan, Keep: true})
		}
	}
	for n, r := range g.loads.Reload(ctx, unusable) {
		results[indices[n]] = r
	}
	return results
}
