package order

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// errAlone makes the writer send a write of a batch again by itself. It may then wait for the key's
// former owner, or get a more exact refusal.
var errAlone = &message.Refusal{Code: message.NotNow, Text: "the key's owner cannot order the write at once"}

// batchJobs are the jobs of one batch at its owner.
type batchJobs struct {
	sequencer *Sequencer
	ctx       context.Context // of orderAll, which outlasts the jobs
	expires   time.Time       // zero if the writes are this member's own

	waiting  []*startedJob // those that did not end at once
	running  sync.WaitGroup
	panicked atomic.Pointer[any]
}

// orderAll runs a job for each write, and returns when all have their Result.
func (s *Sequencer) orderAll(ctx context.Context, writes []*One, expires time.Time) {
	b := &batchJobs{sequencer: s, ctx: ctx, expires: expires}
	b.startAll(writes)
	if len(b.waiting) > 0 {
		stop := context.AfterFunc(ctx, b.cancel)
		defer stop()
		b.running.Wait()
	}
	if cause := b.panicked.Load(); cause != nil {
		panic(*cause)
	}
}

// startAll begins the writes, which share their requests to each borrower and replica.
func (b *batchJobs) startAll(writes []*One) {
	sendPosts := b.sequencer.cfg.Gather()
	defer sendPosts()
	sendRevocations := b.sequencer.cfg.Near.Gather()
	defer sendRevocations()
	for _, one := range writes {
		b.start(one)
	}
}

// start begins a write, which gets its Result now or later. It does not block.
func (b *batchJobs) start(one *One) {
	s, c := b.sequencer, &one.Change
	mayStore := c.Op == message.Remove || len(one.Key) <= s.cfg.Store.MaxKeyBytes
	running, ok := s.tryBegin(one.hash, c)
	if !ok || !mayStore || (readsOld(c) && isOver(b.ctx)) {
		running.End()
		one.Result.Err = errAlone
		return
	}
	j := unusedJobs.Get().(*startedJob)
	j.init(s, one.hash, one.Key, c)
	j.remote = !b.expires.IsZero()
	j.Expires = b.expires
	j.Writer = nearcache.Request{From: nearcache.ID(one.borrow.From), Sent: one.borrow.Asked}
	j.batch = b
	j.result = &one.Result
	b.running.Add(1)
	isWaiting, next := j.start(running)
	if isWaiting {
		b.waiting = append(b.waiting, j)
	}
	keystate.Resume(next)
}

func (b *batchJobs) cancel() {
	for _, j := range b.waiting {
		j.Cancel()
	}
}

// orderBatch orders the writes in another member's Batch. The result has their replies, and the
// highest of their versions.
func (s *Sequencer) orderBatch(ctx context.Context, m *message.Write, expires time.Time) (all message.Result) {
	var writes []*One
	m.EachWrite(func(w *message.Write) {
		writes = append(writes, &One{Key: w.Key, Change: w.Change, hash: s.cfg.Store.Hash(w.Key), borrow: w.Borrow})
	})
	s.orderAll(ctx, writes, expires)
	for _, w := range writes {
		reply := s.replyTo(w.borrow, w.hash, w.Key, w.Result.ForReply(w.Change.Op))
		all.Data = reply.AppendTo(all.Data)
		all.Version = max(all.Version, reply.Version)
	}
	return all
}
