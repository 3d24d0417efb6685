package propagation_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

func TestPropagationInvalidatesAReplicaThatRefusesTheValue(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.peers['b'].Answers(transport.Response{Code: transport.TooLarge}, 0)
		_, _ = m.Propagate(t.Context(), m.set(peerstest.KeyOf(everyone, "ab"))) // b refuses the removal too
		m.hasSent("b:set b:remove")
	})
}

// The write does not fail.
func TestPropagationInvalidatesLeavingReplica(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.peers['b'].Answers(transport.Response{Code: transport.Unavailable}, 0)
		m.tells(m.set(peerstest.KeyOf(everyone, "ab")))
		m.hasSent("b:set b:remove")
	})
}

func TestPropagationNamesAndRecordsMissedMember(t *testing.T) {
	asMember(t, 3, func(t *testing.T, m *member) {
		m.peers['c'].Answers(transport.Response{Code: transport.Internal}, 0)
		var learned atomic.Pointer[[]tenure.Write]
		m.tenures['c'].NewClaim(tenure.ClaimConfig{Name: "g", Store: learner{&learned}, OnMember: func(string) {}}).Open()
		pass(settled)
		r := m.set(peerstest.KeyOf(everyone, "acb"))
		_, err := m.Propagate(t.Context(), r)
		if missed, ok := errors.AsType[*message.UnreachableError](err); !ok || !slices.Equal(missed.Members, []string{"c"}) {
			t.Errorf("the error is %v", err)
		}
		m.hasSent("b:set c:set")
		pass(settled)
		if got := learned.Load(); got == nil || !slices.Equal(*got, []tenure.Write{{Key: r.Key, Version: r.Version}}) {
			t.Errorf("c has learned %v from the log", got)
		}
	})
}

// learner is a tenure.Store that notes the last log that it gets.
type learner struct {
	last *atomic.Pointer[[]tenure.Write]
}

func (learner) IsEmpty() bool                                    { return true }
func (learner) DropStandIns(tenure.ID)                           {}
func (learner) MinVersion(string) uint64                         { return 0 }
func (learner) DetachFlights()                                   {}
func (learner) Refill(string)                                    {}
func (learner) DropBetween(_, _ uint64)                          {}
func (learner) Drop(_, _ uint64, _ func(string) bool)            {}
func (l learner) Learn(_ context.Context, writes []tenure.Write) { l.last.Store(&writes) }
