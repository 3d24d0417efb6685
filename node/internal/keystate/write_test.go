package keystate_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// A write of a generated value leaves its key's queue, and then sleeps until its replica answers.
func TestAWriteThatEndsTwiceKeepsLaterBorrowers(t *testing.T) {
	g := newGroup(t)
	g.Directory.NoteBorrower(key, 1)
	w := &keystate.Write{Hash: hash, Key: key, Action: keystate.Store}
	for _, want := range []keystate.Progress{keystate.MustRevoke, keystate.Done} {
		if got := g.Writes.Advance(w); got != want {
			t.Fatalf("the write's progress is %v, want %v", got, want)
		}
	}
	g.Writes.End(w)
	g.Directory.NoteBorrower(key, 1)
	w.OutOfTurn = true
	g.Writes.Sleep(w, time.Hour)
	g.Writes.End(w)
	if g.Directory.Borrowers(key) == nil {
		t.Error("the borrower is forgotten")
	}
}
