package tenure_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// A question comes from the network. Whatever it says, it hides no value unless it is from a
// member.
func FuzzAnswer(f *testing.F) {
	const member = 2
	f.Add([]byte("\x09\x02\x00\x00\x00\x00\x00\x00\x00\x11\x01\x00\x00\x00\x00\x00\x00\x00\x18\x01\x58\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x60\x01"))
	f.Add([]byte("\xff"))
	f.Fuzz(func(t *testing.T, question []byte) {
		var n tenure.Node
		n.Init(tenure.Config{
			Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Second, Term: time.Second},
		})
		n.SetView(tenure.View{Self: tenure.Member{ID: 1, OnRing: true}, Others: []tenure.Member{{ID: member, OnRing: true}}})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		answer, err := n.Answer(ctx, question)
		if (err == nil) == (len(answer) == 0) || !n.Trusts(0) && !bytes.Contains(question, []byte{member, 0, 0, 0, 0, 0, 0, 0}) {
			t.Errorf("the answer is %q, %v; it trusts what it holds: %v", answer, err, n.Trusts(0))
		}
	})
}

// A zero time means that gossip has no evidence, so it must not become a date.
func TestClockAtSubtractsSuspensionExceptFromZero(t *testing.T) {
	cfg := tenure.Config{Context: t.Context(), Clock: new(hlc.Clock)}
	cfg.Timing = tenure.Timing{Pause: time.Second, Term: time.Second}
	cfg.Machine.Stood = func() time.Duration { return time.Hour }
	var n tenure.Node
	n.Init(cfg)

	now := time.Now()
	if got, want := n.ClockAt(now), now.Add(-time.Hour); !got.Equal(want) {
		t.Errorf("ClockAt(%v) = %v, want %v", now, got, want)
	}
	if got := n.ClockAt(time.Time{}); !got.IsZero() {
		t.Errorf("ClockAt of the zero time = %v, want zero", got)
	}
}

// The receiver has started after the writer was cut off, so it never asks for the earlier writes.
// The unreached member must hand off no loaded value.
func TestUnreachedMemberWithoutJournalSkipsHandoff(t *testing.T) {
	self, writer, receiver := tenure.Member{ID: 1}, tenure.Member{ID: 2, OnRing: true}, tenure.Member{ID: 3, OnRing: true}
	var n tenure.Node
	n.Init(tenure.Config{
		Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Minute, Term: time.Minute},
	})
	n.SetView(tenure.View{Self: self, Others: []tenure.Member{writer}, Unreached: true, Lends: true})
	n.SkipRound()
	if n.MayHandOff(t.Context(), 1, true) {
		t.Error("it hands off what it has loaded alone, although it may not have heard of all writers")
	}
	for _, isUnreached := range []bool{false, true} {
		n.SetView(tenure.View{Self: self, Others: []tenure.Member{writer}, Unreached: isUnreached, Lends: true})
		n.SkipRound()
	}
	if !n.MayHandOff(t.Context(), 1, true) {
		t.Error("it hands off nothing, although it has all journals")
	}
	n.SetView(tenure.View{Self: self, Others: []tenure.Member{receiver}, Off: []tenure.ID{writer.ID}, Unreached: true, Lends: true})
	n.SkipRound()
	for _, hasOrigin := range []bool{false, true} {
		if may := n.MayHandOff(t.Context(), 1, hasOrigin); may == hasOrigin {
			t.Errorf("in a group with an origin (%v), MayHandOff = %v", hasOrigin, may)
		}
	}
}

func TestJoinIsNotOrderlyAfterWritesOfUnreachedMember(t *testing.T) {
	const member, unreached = 2, 3
	for _, logs := range [][]*pb.Log{nil, {{Writes: []*pb.Write{{Key: []byte("key"), Version: 1}}}}} {
		cfg := tenure.Config{Context: t.Context(), Clock: new(hlc.Clock)}
		cfg.Timing = tenure.Timing{Pause: time.Minute, Term: time.Minute}
		var n tenure.Node
		n.Init(cfg)
		answerOf(t, &n, &pb.Message{From: unreached, Unreached: true, PushesLog: true, Logs: logs})
		n.SetView(tenure.View{
			Self:   tenure.Member{ID: 1, OnRing: true},
			Others: []tenure.Member{{ID: member, OnRing: true}},
		})

		answer := answerOf(t, &n, &pb.Message{From: member, WantsContacts: true})
		if want := len(logs) == 0; answer.IsOrderly != want {
			t.Errorf("after %d pushed journals, IsOrderly = %v, want %v", len(logs), answer.IsOrderly, want)
		}
	}
}

func answerOf(t *testing.T, n *tenure.Node, question *pb.Message) *pb.Message {
	t.Helper()
	encoded, err := proto.Marshal(question)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err = n.Answer(t.Context(), encoded)
	if err != nil {
		t.Fatal(err)
	}
	answer := new(pb.Message)
	if err := proto.Unmarshal(encoded, answer); err != nil {
		t.Fatal(err)
	}
	return answer
}
