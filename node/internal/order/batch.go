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
	isLate    bool            // the caller has given up before the first job

	waiting  []*startedJob // those that did not end at once
	running  sync.WaitGroup
	panicked atomic.Pointer[any]
}

// orderAll calls startAll, which must call start for each write, and returns when all have their
// Result. The jobs share their requests to each borrower and replica.
func (s *Sequencer) orderAll(ctx context.Context, expires time.Time, startAll func(*batchJobs)) {
	b := &batchJobs{sequencer: s, ctx: ctx, expires: expires, isLate: isOver(ctx)}
	s.gather(func() { startAll(b) })
	if len(b.waiting) > 0 {
		stop := context.AfterFunc(ctx, b.cancel)
		defer stop()
		b.running.Wait()
	}
	if cause := b.panicked.Load(); cause != nil {
		panic(*cause)
	}
}

// gather holds back the requests to borrowers and replicas while f runs.
func (s *Sequencer) gather(f func()) {
	sendPosts := s.cfg.Gather()
	defer sendPosts()
	sendRevocations := s.cfg.Near.Gather()
	defer sendRevocations()
	f()
}

// start begins a write, which gets its Result now or later. It does not block.
func (b *batchJobs) start(one *One, writer nearcache.Request) {
	s, c := b.sequencer, &one.Change
	mayStore := c.Op == message.Remove || len(one.Key) <= s.cfg.Store.MaxKeyBytes
	running, ok := s.tryBegin(one.hash, c)
	if !ok || !mayStore || (b.isLate && readsOld(c)) {
		running.End()
		one.Result.Err = errAlone
		return
	}
	j := unusedJobs.Get().(*startedJob)
	j.init(s, one.hash, one.Key, c)
	j.remote = !b.expires.IsZero()
	j.Expires = b.expires
	j.Writer = writer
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
	type remoteWrite struct {
		One
		borrow message.Borrow
	}
	var writes []*remoteWrite
	s.orderAll(ctx, expires, func(b *batchJobs) {
		m.EachWrite(func(record *message.Write) {
			w := &remoteWrite{One{Key: record.Key, Change: record.Change, hash: s.cfg.Store.Hash(record.Key)}, record.Borrow}
			writes = append(writes, w)
			b.start(&w.One, nearcache.Request{From: nearcache.ID(record.From), Sent: record.Asked})
		})
	})
	for _, w := range writes {
		reply := s.replyTo(w.borrow, w.hash, w.Key, w.Result.ForReply(w.Change.Op))
		all.Data = reply.AppendTo(all.Data)
		all.Version = max(all.Version, reply.Version)
	}
	return all
}
