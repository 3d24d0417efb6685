package ownership_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// Package tenure tests the rules in clusters. This test follows the diagram of one member.
func TestOwnershipStatesFollowTheWaitForAPeer(t *testing.T) {
	const id = 2
	now := time.Unix(1e9, 0)
	m := ownership.New(roster.New(roster.Timing{Pause: time.Second, Term: time.Second}, now))
	m.Add(&roster.Peer{Member: roster.Member{ID: id, Name: "b", OnRing: true}, Presence: roster.Present})
	answer := func(v pb.Verdict) func() { return func() { m.Answered(id, v) } }
	for i, step := range []struct {
		event func()
		state ownership.State
		wait  ownership.Wait
	}{
		{func() { m.TakeOverAll("a join", now) }, ownership.TakingOverAll, ownership.AwaitingAgreement},
		{answer(pb.Verdict_BUSY), ownership.TakingOverAll, ownership.AwaitingWrites},
		{answer(pb.Verdict_OBJECTS), ownership.TakingOverAll, ownership.AwaitingAgreement},
		{answer(pb.Verdict_CONFIRMS), ownership.Settled, ownership.NotAwaited},
		{func() { m.AddGroup() }, ownership.TakingOverGroups, ownership.AwaitingAgreement},
		{answer(pb.Verdict_CONFIRMS), ownership.Settled, ownership.NotAwaited},
		{func() { m.LeftRing(id, now) }, ownership.TakingOverKeys, ownership.AwaitingAgreement},
		{func() { m.Fence(id, now); m.LeaveOut(id) }, ownership.TakingOverKeys, ownership.AwaitingLeases},
		{func() { m.Tick(0, now.Add(time.Second/2)) }, ownership.Settled, ownership.NotAwaited},
	} {
		step.event()
		m.BeginNextRound(now)
		m.EndRound()
		wait := ownership.NotAwaited
		for d := range m.Delays() {
			wait = d.Wait
		}
		if state, _ := m.State(); state != step.state || wait != step.wait {
			t.Fatalf("after step %d: %v and %v, want %v and %v", i, state, wait, step.state, step.wait)
		}
	}
}
