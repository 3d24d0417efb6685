package order

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// One is one write of WriteAll, and its outcome.
type One struct {
	Key    string
	Change *transport.Change // if nil, the write is left out
	Item   Item
	Err    error
}

// batch is the writes of a WriteAll whose first requests go to one owner together.
type batch struct {
	owner   Member
	offset  uint64 // of its clock
	indices []int
}

// WriteAll is Write for many keys at a time. Each write is one of its own, and none waits for
// another one. Only their first requests are sent together, by one goroutine for each owner.
func (g *Group) WriteAll(ctx context.Context, all []One, patience time.Duration) {
	var running sync.WaitGroup
	spawn := func(f func()) {
		running.Add(1)
		if run := func() { defer running.Done(); f() }; !g.cfg.Node.workers.Go(run) {
			run()
		}
	}
	writes, batches, now := make([]write, len(all)), make(map[string]*batch), time.Now()
	finish := func(i int) { spawn(func() { all[i].Item, all[i].Err = g.run(ctx, &writes[i]) }) }
	var alone []int
	for i, one := range all {
		if one.Change == nil {
			continue
		}
		writes[i] = g.newWrite(one.Key, one.Change, now, patience)
		if b := g.batchFor(batches, writes[i].hash); b != nil {
			b.indices = append(b.indices, i)
		} else {
			alone = append(alone, i)
		}
	}
	for _, b := range batches {
		spawn(func() { g.sendBatch(ctx, b, writes, all, finish) })
	}
	for _, i := range alone {
		finish(i)
	}
	running.Wait()
}

// batchFor returns the batch for the owner of the keys with hash. It returns nil unless that is
// another member, which can be asked at once.
func (g *Group) batchFor(batches map[string]*batch, hash uint64) *batch {
	owner, err := g.cfg.Cluster.Owner(hash)
	if err != nil || owner.Do == nil || owner.LeftOut {
		return nil
	}
	b := batches[owner.Name]
	if b == nil {
		b = &batch{owner: owner, offset: g.cfg.Node.owners.get(owner).offset}
		batches[owner.Name] = b
	}
	if b.offset == 0 || b.owner.Boot != owner.Boot {
		return nil
	}
	return b
}

// sendBatch sends the first requests of some writes. It calls finish for those that have not
// succeeded with that.
func (g *Group) sendBatch(ctx context.Context, b *batch, writes []write, all []One, finish func(i int)) {
	attempts, calls := make([]attempt, len(b.indices)), make([]transport.Call, len(b.indices))
	for n, i := range b.indices {
		g.begin(ctx, &attempts[n], b.owner, &writes[i], b.offset)
		calls[n].Request = attempts[n].request
	}
	if len(calls) > 0 {
		g.cfg.SendAll(ctx, b.owner, calls)
	}
	for n, i := range b.indices {
		w, a, call := &writes[i], &attempts[n], &calls[n]
		if call.Sent && call.Err == nil && call.Response.Code == transport.OK && call.Response.Clock != 0 {
			all[i].Item, all[i].Err = g.conclude(a, w, &call.Response)
			w.blame(b.owner, all[i].Item, all[i].Err)
			w.waited.End()
			continue
		}
		if call.Sent {
			w.begun, a.first = a, call
		} else {
			a.end(nil)
		}
		finish(i)
	}
}
