package order

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// One is one write of WriteAll, and its outcome.
type One struct {
	Key    string
	Change message.Change
	Result message.Result

	hash   uint64
	borrow message.Borrow // of another member's write
}

// manyWrites is one call of WriteAll.
type manyWrites struct {
	sequencer *Sequencer
	started   time.Time
	patience  time.Duration
	running   sync.WaitGroup
}

// batch is the writes of a WriteAll whose first attempts go to one owner together.
type batch struct {
	owner  Member
	writes []*One
	bytes  int // about the size of the request
}

// usualRecordBytes is the size of a write in a request, without its key and its data. A batch whose
// records are longer may need a large frame.
const usualRecordBytes = 24

// WriteAll is Write for many keys at a time. Their first attempts take one request for each owner,
// or more if they are large. Each write succeeds or fails on its own, but an owner replies only
// when all writes of a request have ended. A write that must be retried continues alone.
func (s *Sequencer) WriteAll(ctx context.Context, all []*One, now time.Time, patience time.Duration) {
	m := &manyWrites{sequencer: s, started: now, patience: patience}
	isWritable := s.cfg.Cluster.AwaitWritable(ctx) == nil
	batches := make(map[string]*batch) // the last one for each owner
	var pending []*batch
	for _, one := range all {
		one.hash = s.cfg.Store.Hash(one.Key)
		owner, err := s.cfg.Cluster.Owner(one.hash)
		size := usualRecordBytes + len(one.Key) + len(one.Change.Data)
		if !isWritable || err != nil || (!owner.isSelf() && !one.Change.Op.HasShortReply()) {
			m.spawn(func() { m.writeAlone(ctx, one) })
			continue
		}
		b := batches[owner.Name]
		if b == nil || b.bytes+size > message.MaxBatchBytes {
			b = &batch{owner: owner}
			pending = append(pending, b)
			batches[owner.Name] = b
		}
		b.writes = append(b.writes, one)
		b.bytes += size
	}
	for i, b := range pending {
		if i == len(pending)-1 {
			m.write(ctx, b)
		} else {
			m.spawn(func() { m.write(ctx, b) })
		}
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

func (m *manyWrites) writeAlone(ctx context.Context, one *One) {
	now := time.Now()
	one.Result = m.sequencer.Write(ctx, one.Key, &one.Change, now, m.patience-now.Sub(m.started))
}

// write completes the writes of a batch, or passes them to goroutines that retry them.
func (m *manyWrites) write(ctx context.Context, b *batch) {
	switch {
	case len(b.writes) == 1: // its owner needs no goroutine for that
		m.writeAlone(ctx, b.writes[0])
		return
	case b.owner.isSelf():
		m.sequencer.orderAll(ctx, b.writes, time.Time{})
	default:
		m.send(ctx, b)
	}
	for _, one := range b.writes {
		if temporaryRefusal(one.Result.Err) != nil {
			m.spawn(func() {
				w := m.sequencer.newWrite(one.Key, &one.Change, m.started, m.patience)
				one.Result = w.retry(ctx, b.owner, one.Result)
			})
		}
	}
}

// send makes one attempt at the writes of a batch. It is a write of its own, which expires, is
// retransmitted and is deduplicated like any other.
func (m *manyWrites) send(ctx context.Context, b *batch) {
	s := m.sequencer
	w := s.newWrite("", &message.Change{Op: message.Batch}, m.started, m.patience)
	defer w.waited.End()
	offset, err := w.clockOffset(ctx, &b.owner)
	if err != nil {
		for _, one := range b.writes {
			one.Result.Err = err
		}
		w.blame(&b.owner, &message.Result{Err: err})
		return
	}
	w.now = time.Now()
	w.change.Data = make([]byte, 0, b.bytes)
	reborrows := make([]nearcache.Reborrow, len(b.writes))
	var record message.Write
	for i, one := range b.writes {
		record.Key, record.Change = one.Key, one.Change
		record.Borrow, reborrows[i] = s.returnCopy(&b.owner, one.hash, &record, w.now)
		w.change.Data = record.AppendTo(w.change.Data)
	}
	a := w.newAttempt(ctx, &b.owner, offset)
	a.request.From = record.From
	var replies message.WriteReply
	w.send(ctx, &a, &replies)
	w.blame(&b.owner, &replies.Result)
	for i, one := range b.writes {
		reply := replies.CutReply(&one.Change)
		s.finish(one.hash, one.Key, reborrows[i], &reply)
		one.Result = reply.Result
	}
}
