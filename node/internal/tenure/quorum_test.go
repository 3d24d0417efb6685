package tenure_test

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

const quorumTerm = time.Second

// voter is a running member of a cluster with a quorum of two.
type voter struct {
	tenure.Node
	id             tenure.ID
	losesQuestions atomic.Bool // it still answers polls, so all members keep their leases
}

func startVoter(t *testing.T, id tenure.ID) *voter {
	v := &voter{id: id}
	v.Init(tenure.Config{
		Context:    t.Context(),
		Tasks:      new(task.Scope),
		Clock:      new(hlc.Clock),
		Recheck:    new(recheck.Signal),
		Timing:     tenure.Timing{Pause: quorumTerm, Term: quorumTerm},
		MinMembers: 2,
		Serial:     func() uint64 { return 1 },
	})
	go v.Run(nil)
	return v
}

func (v *voter) member() tenure.Member {
	ask := func(ctx context.Context, question []byte) ([]byte, error) {
		if v.losesQuestions.Load() {
			return nil, os.ErrDeadlineExceeded
		}
		return v.Answer(ctx, question)
	}
	poll := func(_ context.Context, request []byte) ([]byte, error) { return v.Quorum.Answer(request) }
	return tenure.Member{ID: v.id, OnRing: true, Ask: ask, Poll: poll}
}

// startBypass returns two members with leases. The first one has left out the second one, which
// answers again.
func startBypass(t *testing.T) (recipient, writer *voter) {
	recipient = startVoter(t, 1)
	writer = startVoter(t, 2)
	writer.losesQuestions.Store(true)
	recipient.SetView(tenure.View{Serial: 1, Self: recipient.member(), Others: []tenure.Member{writer.member()}})
	writer.SetView(tenure.View{Serial: 1, Self: writer.member(), Others: []tenure.Member{recipient.member()}})
	time.Sleep(4 * quorumTerm)
	synctest.Wait()
	if !recipient.IsLeftOut(writer.id) {
		t.Fatal("the silent member is not left out")
	}
	writer.losesQuestions.Store(false)
	return recipient, writer
}

func TestQuorumWriteSkipsConfirmationItDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recipient, writer := startBypass(t)
		began := time.Now()

		write := writer.Begin()
		if err := recipient.Quorum.Await(t.Context()); err == nil {
			t.Error("the write was acknowledged while its recipient bypassed a member")
		}
		write.End()

		if err := recipient.Quorum.AwaitServing(t.Context()); err != nil {
			t.Errorf("after the write has ended: %v", err)
		}
		if took := time.Since(began); took > 2*quorumTerm {
			t.Errorf("the members waited %v for each other", took)
		}
	})
}

// The writes of that member end soon.
func TestQuorumWriteWaitsBrieflyForBypassedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recipient, writer := startBypass(t)
		time.AfterFunc(quorumTerm/5, writer.Begin().End)

		if err := recipient.Quorum.Await(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
