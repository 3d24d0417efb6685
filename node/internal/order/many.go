package order

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
)

// One is one write of WriteAll, and its outcome.
type One struct {
	Key    string
	Change message.Change
	Result message.Result
}

// manyWrites is one call of WriteAll.
type manyWrites struct {
	sequencer *Sequencer
	all       []*One
	writes    []write // writes[i] is the state of all[i]
	running   sync.WaitGroup
}

// batch is the writes of a WriteAll whose first requests go to one owner together.
type batch struct {
	owner   Member
	offset  uint64 // of the owner's clock; see ownerState.offset
	indices []int
}

// WriteAll is Write for many keys at a time. The writes are independent, and none waits for another
// one. Only their first requests are sent together, by one goroutine for each owner.
func (s *Sequencer) WriteAll(ctx context.Context, all []*One, now time.Time, patience time.Duration) {
	m := manyWrites{sequencer: s, all: all, writes: make([]write, len(all))}
	batches := make(map[string]*batch)
	var alone []int
	for i, one := range all {
		m.writes[i] = s.newWrite(one.Key, &one.Change, now, patience)
		if b := s.batchFor(batches, m.writes[i].hash); b != nil {
			b.indices = append(b.indices, i)
		} else {
			alone = append(alone, i)
		}
	}
	for _, b := range batches {
		m.spawn(func() { m.sendBatch(ctx, b) })
	}
	for _, i := range alone {
		m.spawn(func() { m.sendAlone(ctx, i) })
	}
	m.running.Wait()
}

func (m *manyWrites) spawn(f func()) {
	m.running.Add(1)
	run := func() {
		defer m.running.Done()
		f()
	}
	if !m.sequencer.cfg.Node.workers.Go(run) {
		run()
	}
}

// batchFor returns the batch for the owner of the keys with hash. It returns nil unless the owner
// is another member whose clock offset is already known.
func (s *Sequencer) batchFor(batches map[string]*batch, hash uint64) *batch {
	owner, err := s.cfg.Cluster.Owner(hash)
	if err != nil || owner.isSelf() || !s.cfg.Store.Authority.IsInCluster() {
		return nil
	}
	b := batches[owner.Name]
	if b == nil {
		b = &batch{owner: owner, offset: s.cfg.Node.owners.get(owner).offset}
		batches[owner.Name] = b
	}
	if b.offset == 0 || b.owner.Boot != owner.Boot {
		return nil
	}
	return b
}

func (m *manyWrites) sendAlone(ctx context.Context, i int) {
	w := &m.writes[i]
	w.now = time.Now()
	owner, result := w.attempt(ctx)
	m.all[i].Result = w.retry(ctx, owner, result)
}

// sendBatch sends the first request of each write in b. A write whose request fails or is not sent
// continues on its own goroutine.
func (m *manyWrites) sendBatch(ctx context.Context, b *batch) {
	if len(b.indices) == 0 {
		return
	}
	attempts := make([]attempt, len(b.indices))
	calls := make([]message.WriteCall, len(b.indices))
	for n, i := range b.indices {
		m.writes[i].begin(ctx, &attempts[n], &b.owner, b.offset)
		calls[n].Write = &attempts[n].request
	}
	message.SendWrites(ctx, b.owner.Link, m.sequencer.cfg.Name, calls)
	for n, i := range b.indices {
		w, a, call := &m.writes[i], &attempts[n], &calls[n]
		finish := func() { m.all[i].Result = w.retry(ctx, b.owner, w.finish(ctx, a, &call.Reply, call.Err)) }
		switch {
		case !call.Sent:
			w.abandon(a)
			m.spawn(func() { m.sendAlone(ctx, i) })
		case call.Err == nil && call.Reply.Err == nil:
			finish() // does not block
		default:
			m.spawn(finish)
		}
	}
}
