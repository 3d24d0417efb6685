package tenure_test

import (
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
