package tenure_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// settledGroup returns a group of member 1, which member 2 has confirmed in the view with serial 1.
func settledGroup(t *testing.T, store emptyStore) (*tenure.Node, *tenure.Claim) {
	n := new(tenure.Node)
	n.Init(tenure.Config{Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Hour, Term: time.Hour}})
	c := n.NewClaim(tenure.ClaimConfig{Name: "g", Store: store})
	c.Open()
	n.SetView(viewOfTwo(1))
	n.SkipRound()
	return n, c
}

func viewOfTwo(serial uint64) tenure.View {
	return tenure.View{Serial: serial, Lends: true, Self: tenure.Member{ID: 1, OnRing: true}, Others: []tenure.Member{{ID: 2, OnRing: true}}}
}

type emptyStore struct {
	tenure.Store
	asked *func() // called by IsEmpty, if it is set
}

func (s emptyStore) IsEmpty() bool {
	if s.asked != nil && *s.asked != nil {
		(*s.asked)()
	}
	return true
}

func TestOwnershipSettledWriteNeedsNoLockOrAllocation(t *testing.T) {
	n, c := settledGroup(t, emptyStore{})
	defer n.Lock()()
	allocs := testing.AllocsPerRun(100, func() {
		r, err := c.Begin(t.Context(), 1, 0)
		if r.End(); err != nil || n.IsLeftOut(2) {
			t.Errorf("Begin: %v; the other member is left out: %v", err, n.IsLeftOut(2))
		}
	})
	if allocs > 0 {
		t.Errorf("a write takes %v allocations", allocs)
	}
}

// With one processor, the writer is preempted at any instruction, and the whole wait runs there.
func TestOwnershipNoWaitOverlooksARunningWrite(t *testing.T) {
	testenv.Long(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	question, _ := proto.Marshal(&pb.Message{From: 2, Round: 1, HasKeys: true, HasReceiver: true})
	waits := map[string]func(context.Context, *tenure.Node, *tenure.Claim) bool{
		"Resign": func(ctx context.Context, _ *tenure.Node, c *tenure.Claim) bool {
			c.Resign(ctx)
			return ctx.Err() == nil
		},
		"a confirmation in the next view": func(ctx context.Context, n *tenure.Node, _ *tenure.Claim) bool {
			n.SetView(viewOfTwo(2))
			var a pb.Message
			answer, err := n.Answer(ctx, question)
			return err == nil && proto.Unmarshal(answer, &a) == nil && a.Verdict == pb.Verdict_CONFIRMS
		},
	}
	for name, wait := range waits {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for i := 0; i < 60 && !t.Failed(); i++ {
				n, c := settledGroup(t, emptyStore{})
				var over atomic.Bool
				var writer sync.WaitGroup
				writer.Go(func() { writeUntil(t, c, &over) })
				if runtime.Gosched(); !wait(ctx, n, c) {
					t.Error("the wait has not ended with the writes")
				}
				over.Store(true)
				writer.Wait()
			}
		})
	}
}

// writeUntil writes in the view with serial 1 until that is refused. The test fails if a write runs
// once over is true.
func writeUntil(t *testing.T, c *tenure.Claim, over *atomic.Bool) {
	for {
		r, ok := c.TryBegin(1)
		late := ok && over.Load()
		if r.End(); late {
			t.Error("a write runs after the wait")
		}
		if late || !ok {
			return
		}
	}
}

// A new view finds no running write, and so no strays. A write must not begin just after that.
func TestOwnershipNoWriteBeginsWhileTheViewChanges(t *testing.T) {
	var asked func()
	n, c := settledGroup(t, emptyStore{asked: &asked})
	began := true
	asked = func() { _, began = c.TryBegin(1) }
	next := viewOfTwo(2)
	next.Others = append(next.Others, tenure.Member{ID: 3, OnRing: true})
	if n.SetView(next); began {
		t.Error("a write has begun in the old view, or the store was not asked")
	}
}
