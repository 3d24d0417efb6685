package tenure_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

func TestWaitForAMemberThatDoesNotCatchUpIsBounded(t *testing.T) {
	const term = time.Second
	const timeout = term / 2
	tests := map[string]struct {
		hasOrigin   bool
		isAway      bool
		sinceReturn time.Duration
		wantWait    time.Duration
	}{
		"away":                              {hasOrigin: true, isAway: true},
		"just back":                         {hasOrigin: true, wantWait: timeout / 2},
		"back for two terms":                {hasOrigin: true, sinceReturn: 2 * term},
		"back for two terms, but no origin": {sinceReturn: 2 * term, wantWait: timeout},
		"back for six terms, and no origin": {sinceReturn: 6 * term},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				view := viewOfTwo(1)
				n := new(tenure.Node)
				n.Init(tenure.Config{
					Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Hour, Term: term},
					Serial: func() uint64 { return view.Serial },
				})
				n.SetView(view)
				n.SkipRound()
				if n.IsUnsynced(2) {
					t.Fatal("a member that was never away is unsynced")
				}

				view = tenure.View{Serial: 2, Lends: true, Self: view.Self, Off: []tenure.ID{2}}
				n.SetView(view)
				if !test.isAway {
					view = viewOfTwo(3)
					n.SetView(view)
				}
				time.Sleep(test.sinceReturn)
				began := time.Now()
				mayAsk := n.MayAsk(t.Context(), 2, test.hasOrigin, began.Add(timeout))
				if waited := time.Since(began); mayAsk == test.hasOrigin || waited != test.wantWait {
					t.Errorf("MayAsk = %v after %v, want %v after %v", mayAsk, waited, !test.hasOrigin, test.wantWait)
				}
			})
		})
	}
}

// Gossip brings the writer to the owner sooner than it brings the reader.
func TestWritesWaitUntilAnOwnerFromTheOtherSideHasTheSameView(t *testing.T) {
	tests := map[string]struct{ ownerJoins, writerJoins bool }{
		"both were members before":       {},
		"the owner has joined since":     {ownerJoins: true},
		"the writer has joined since":    {writerJoins: true},
		"both of them have joined since": {ownerJoins: true, writerJoins: true},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			c, all := newLendingCluster(t, 3)
			owner, writer, reader := all[0], all[1], all[2]
			here, there := []*member{writer, reader}, []*member{owner}
			c.split(here, there)
			if test.ownerJoins {
				owner = c.join(there...)
				there = append(there, owner)
			}
			if test.writerJoins {
				writer = c.join(here...)
				here = append(here, writer)
			}
			c.run(3 * term)
			c.reconnect()

			mayWrite := func() bool { return !writer.MayLackOurSide(owner.ID, c.now) }
			c.show(append(slices.Clone(here), owner), writer)
			c.show(append(slices.Clone(there), writer), owner)
			c.never("the writer goes on", term/2, mayWrite)
			c.show(c.members, c.members...)
			c.until("the writer goes on", term, mayWrite)
		})
	}
}

// The joiner's view lacks a member, so the two do not tell the same view.
func TestWritesWaitForNoViewOfAJoiner(t *testing.T) {
	c, all := newCluster(t, 3)
	writer := all[0]
	c.replace(all[2], all[:2]...)
	owner := c.start()
	c.show([]*member{all[1], owner}, writer)
	c.show([]*member{writer}, owner)
	c.until("the writer goes on", term/2, func() bool { return !writer.MayLackOurSide(owner.ID, c.now) })
}

// The owner is in its first round, which waits for a member of the other side.
func TestWritesWaitForAnOwnerThatIsJoiningTheOtherSide(t *testing.T) {
	c, all := newLendingCluster(t, 3)
	there, here := all[:1], all[1:]
	c.split(here, there)
	writer, owner := here[0], c.start()
	there[0].stopped = true
	c.show(there, owner)
	c.show(append(slices.Clone(here), owner), writer)
	c.never("the writer goes on", term, func() bool { return !writer.MayLackOurSide(owner.ID, c.now) })
}
