package tenure_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// settledGroup returns a group of member 1, which member 2 has confirmed in the view with serial 1.
func settledGroup(t *testing.T) (*tenure.Node, *tenure.Group) {
	n := new(tenure.Node)
	n.Init(tenure.Config{Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Hour, Term: time.Hour}})
	g := n.NewGroup(tenure.GroupConfig{Name: "g", Store: emptyStore{}})
	g.Open()
	n.SetView(viewOfTwo(1))
	n.SkipRound()
	return n, g
}

func viewOfTwo(serial uint64) tenure.View {
	return tenure.View{Serial: serial, Self: tenure.Member{ID: 1, OnRing: true}, Others: []tenure.Member{{ID: 2, OnRing: true}}}
}

type emptyStore struct{ tenure.Store }

func (emptyStore) IsEmpty() bool { return true }

func TestASettledMemberBeginsAWriteWithoutALockOrAnAllocation(t *testing.T) {
	n, g := settledGroup(t)
	defer n.Lock()()
	allocs := testing.AllocsPerRun(100, func() {
		r, err := g.Begin(t.Context(), 1, 0)
		if r.End(); err != nil || n.IsLeftOut(2) {
			t.Errorf("Begin: %v; the other member is left out: %v", err, n.IsLeftOut(2))
		}
	})
	if allocs > 0 {
		t.Errorf("a write takes %v allocations", allocs)
	}
}

func TestNoWaitOverlooksARunningWrite(t *testing.T) {
	question, _ := proto.Marshal(&pb.Message{From: 2, Round: 1, HasKeys: true, HasReceiver: true})
	waits := map[string]func(context.Context, *tenure.Node, *tenure.Group) bool{
		"Resign": func(ctx context.Context, _ *tenure.Node, g *tenure.Group) bool {
			g.Resign(ctx)
			return ctx.Err() == nil
		},
		"a confirmation in the next view": func(ctx context.Context, n *tenure.Node, _ *tenure.Group) bool {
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
			for i := 0; i < 2000 && !t.Failed(); i++ {
				n, g := settledGroup(t)
				var over, began atomic.Bool
				var writers sync.WaitGroup
				for range 3 {
					writers.Go(func() { writeUntil(t, g, &began, &over) })
				}
				for !began.Load() {
					runtime.Gosched()
				}
				if !wait(ctx, n, g) {
					t.Error("the wait has not ended with the writes")
				}
				over.Store(true)
				writers.Wait()
			}
		})
	}
}

// writeUntil writes in the view with serial 1. The test fails if a write runs once over is true.
func writeUntil(t *testing.T, g *tenure.Group, began, over *atomic.Bool) {
	for now := time.Now(); !over.Load(); {
		r, ok := g.TryBegin(1, 0, now)
		began.Store(true)
		if runtime.Gosched(); ok && over.Load() {
			t.Error("a write runs after the wait")
		}
		r.End()
	}
}
