package view_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/membership/view"
)

// forget gives a process evidence against another one, which may be false.
func (p *process) forget(q *process) {
	id := q.self
	p.w.tracef("%v forgets %v", p, q)
	p.input(func(now view.Time) { p.node.Exited(now, id) })
}

// A silent member's lease has nearly ended when it is excluded. Only false evidence excludes one
// early enough to test the fence.
func TestWronglyForgottenMemberStopsInTime(t *testing.T) {
	forgetOne := func(w *world) []*process {
		w.drift = 0.01
		ps := w.cluster(5)
		w.partition(ps[4])
		ps[0].forget(ps[4])
		return ps
	}
	scenario(t, "alone", func(w *world) { w.settles(3*term, forgetOne(w)[:4]...) })
	scenario(t, "and the leader is replaced", func(w *world) {
		ps := forgetOne(w)
		w.run(10 * ms)
		w.intercept = func(from *process, m view.Message) bool {
			return from == ps[0] && m.Promise == nil && m.Accepted == nil && m.Status == nil
		}
		w.run(1500 * ms)
		w.intercept = nil
		w.settles(2*term, ps[:4]...)
	})
	scenario(t, "and its last grant is late", func(w *world) {
		ps := w.cluster(3)
		isCut := false
		w.intercept = func(_ *process, m view.Message) bool {
			if m.Grant == nil || m.To.Addr != ps[2].addr || isCut {
				return false
			}
			isCut = true
			w.partition(ps[2])
			w.after(0, func() { ps[0].forget(ps[2]) })
			w.after(term, func() { ps[2].input(func(now view.Time) { ps[2].node.Step(now, m) }) })
			return true
		}
		w.settles(3*term, ps[:2]...)
	})
	scenario(t, "and the old leader misses the decision", func(w *world) {
		ps := w.cluster(5)
		leader, proposer, forgotten := ps[0], ps[1], ps[4]
		before := proposer.view()
		w.intercept = func(from *process, m view.Message) bool {
			if proposer.view() == before {
				return from == leader || m.Hello != nil || (m.Prepare != nil && from != proposer)
			}
			return from == proposer || m.Hello != nil || m.Prepare != nil
		}
		w.cutBetween(leader, proposer)
		proposer.forget(forgotten)
		w.expect(w.reaches(2*term, func() bool { return proposer.view() != before }), "it decides")
		w.run(2500 * ms)
		w.intercept = nil
		w.heal()
		w.partition(forgotten)
		w.settles(3*term, ps[:4]...)
	})
}
