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
	tests := map[string]struct {
		isBack      bool
		sinceReturn time.Duration
		wantWait    time.Duration
	}{
		"it is away":             {},
		"it has just returned":   {isBack: true, wantWait: term / 4},
		"it returned a term ago": {isBack: true, sinceReturn: term + time.Millisecond},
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
				if !n.AwaitCaughtUp(t.Context(), 2, time.Now()) {
					t.Fatal("a member that was never away has not caught up")
				}

				view = tenure.View{Serial: 2, Lends: true, Self: view.Self, Off: []tenure.ID{2}}
				n.SetView(view)
				if test.isBack {
					view = viewOfTwo(3)
					n.SetView(view)
				}
				time.Sleep(test.sinceReturn)
				began := time.Now()
				caughtUp := n.AwaitCaughtUp(t.Context(), 2, began.Add(term/2))
				if waited := time.Since(began); caughtUp || waited != test.wantWait {
					t.Errorf("AwaitCaughtUp = %v after %v, want false after %v", caughtUp, waited, test.wantWait)
				}
			})
		})
	}
}
