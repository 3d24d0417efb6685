package view_test

import (
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/membership/view"
)

// exclude makes a process learn that it was excluded, and keeps it from returning.
func (w *world) exclude(p *process, rest ...*process) {
	w.t.Helper()
	self := p.self
	for _, other := range rest {
		w.noDial[link{other.addr, p.addr}] = true
	}
	w.settles(8*term, rest...)
	w.run(term)
	w.expect(p.self != self, "it takes a new identity")
}

func (w *world) cutBetween(p, q *process) {
	w.cuts[link{p.addr, q.addr}], w.cuts[link{q.addr, p.addr}] = true, true
}

func killAll(ps ...*process) {
	for _, p := range ps {
		p.kill()
	}
}

func TestExcludedProcessesFoundOneCluster(t *testing.T) {
	// The seeds die, and leave two processes that are in no view.
	excludeTwo := func(w *world) (a, b *process, rest []*process) {
		w.cluster(5)
		a, b, rest = w.all[3], w.all[4], w.all[:3]
		w.cutBetween(a, b)
		w.exclude(a, append(slices.Clone(rest), b)...)
		w.exclude(b, rest...)
		return a, b, rest
	}
	scenario(t, "once they meet", func(w *world) {
		a, b, rest := excludeTwo(w)
		killAll(rest...)
		w.run(10 * term)
		w.lackLeases(a)
		w.heal()
		w.settles(3*term, a, b)
	})
	scenario(t, "without a seed", func(w *world) {
		w.cluster(5)
		a, b, rest := w.all[3], w.all[4], w.all[:3]
		for _, other := range rest {
			w.noDial[link{other.addr, a.addr}] = true
		}
		w.exclude(b, rest...)
		killAll(rest...)
		w.settles(5*term, a, b)
	})
	scenario(t, "if only one knows of its exclusion", func(w *world) {
		w.cluster(5)
		a, b, rest := w.all[3], w.all[4], w.all[:3]
		w.partition(a)
		w.settles(8*term, w.all[0], w.all[1], w.all[2], b)
		w.exclude(b, rest...)
		killAll(rest...)
		w.run(5 * term)
		w.heal()
		w.noDial[link{a.addr, b.addr}] = true
		w.run(5 * term)
		a.forgetDead()
		w.run(5 * term)
		w.heal()
		w.settles(3*term, a, b)
	})
}

func TestSeedsAwaitTheirFormerCluster(t *testing.T) {
	scenario(t, "after an exclusion", func(w *world) {
		w.seeds = addrs(1)
		w.cluster(3)
		w.exclude(w.all[0], w.all[1:]...)
		w.partition(w.all[0])
		w.run(10 * term)
		w.lackLeases(w.all[0])
	})
	scenario(t, "if they have missed its founding", func(w *world) {
		w.seeds = addrs(3)
		for _, addr := range []string{"m0", "n0", "n1"} {
			w.start(addr)
			w.run(term)
		}
		late := w.start("m1")
		w.intercept = func(_ *process, m view.Message) bool {
			if m.Progress.Cleared > 0 && len(w.cuts) == 0 {
				w.partition(late)
			}
			return false
		}
		w.settles(8*term, w.all[:3]...)
		other := w.start("m2")
		w.heal()
		w.partition(late, other)
		w.run(10 * term)
		w.lackLeases(late, other)
	})
}

// The checker must see the documented exceptions, or its excuses prove nothing.
func TestExceptionsEndInOneCluster(t *testing.T) {
	scenario(t, "hidden successor", func(w *world) {
		ps := w.cluster(3)
		w.partition(ps[2])
		hidden := w.start("hidden")
		w.cutBetween(hidden, ps[2])
		w.settles(8*term, ps[0], ps[1], hidden)
		killAll(ps[:2]...)
		w.run(5 * term)
		ps[2].forgetDead()
		w.run(5 * term)
		w.expect(w.excused["hidden successor"], "both serve")
		w.heal()
		w.settles(3*term, w.live()...)
	})
	scenario(t, "restarted seeds", func(w *world) {
		w.seeds = addrs(1)
		w.cluster(3)
		w.partition(w.all[0])
		w.all[0].kill()
		w.start("m0")
		w.run(8 * term)
		w.expect(w.excused["restarted seeds"], "both serve")
		w.heal()
		w.settles(3*term, w.live()...)
	})
}
