package view_test

import (
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/view"
)

// These bound the messages at which a schedule may deviate.
const (
	maxFirst = 50 // from the start of the change
	maxGap   = 8  // from the previous deviation
)

// deviation is something that can happen instead of the prompt delivery of a message.
type deviation struct {
	name string
	do   func(w *world, from *process, m view.Message)
}

var deviations = []deviation{
	{"overtaken", func(w *world, from *process, m view.Message) {
		w.after(3*ms, func() { w.forward(from, m) })
	}},
	{"late", func(w *world, from *process, m view.Message) {
		w.after(1500*ms, func() { w.forward(from, m) })
	}},
	{"sender killed", func(w *world, from *process, _ view.Message) {
		w.partition(from) // its later messages are lost too
		w.after(0, func() {
			w.heal()
			from.kill()
		})
	}},
	{"sender cut off", func(w *world, from *process, _ view.Message) { w.partition(from) }},
}

// choice is a deviation at the message with a number.
type choice struct {
	step int
	deviation
}

func (c choice) String() string { return fmt.Sprint(c.step, ": ", c.name) }

// changes are the events whose schedules are explored. They get a cluster with its leader first.
var changes = map[string]func(w *world, ps []*process){
	"founding":          nil,
	"leader killed":     func(_ *world, ps []*process) { ps[0].kill() },
	"leader cut off":    func(w *world, ps []*process) { w.partition(ps[0]) },
	"leader leaves":     func(_ *world, ps []*process) { ps[0].leave() },
	"follower restarts": func(w *world, ps []*process) { ps[1].kill(); w.start(ps[1].addr) },
}

// TestAllSchedules runs each change under every schedule that deviates a few times from the prompt
// one, which is known as delay-bounded exploration. Lease rounds and greetings, which repeat, are
// affected only by the faults of their senders.
func TestAllSchedules(t *testing.T) {
	for name, change := range changes {
		for _, size := range testenv.First(1, []int{3, 4}) {
			t.Run(fmt.Sprint(name, " of ", size), func(t *testing.T) {
				e := explorer{t: t, size: size, change: change}
				e.explore(nil, testenv.Size(1, 2))
				t.Logf("%d schedules", e.runs)
			})
		}
	}
}

type explorer struct {
	t      *testing.T
	size   int
	change func(w *world, ps []*process)
	runs   int
}

// explore runs a schedule, and all that add up to more deviations after its last one.
func (e *explorer) explore(schedule []choice, more int) {
	steps, first, end := e.run(schedule), 0, maxFirst
	if len(schedule) > 0 {
		first = schedule[len(schedule)-1].step + 1
		end = first + maxGap
	}
	for step := first; step < min(steps, end) && more > 0; step++ {
		for _, d := range deviations {
			e.explore(append(schedule, choice{step, d}), more-1)
		}
	}
}

// run returns the number of messages at which the schedule could have deviated.
func (e *explorer) run(schedule []choice) (steps int) {
	e.runs++
	defer func() {
		if e.t.Failed() {
			e.t.Logf("schedule: %v", schedule)
		}
	}()
	w := newWorld(e.t, 0)
	w.tracef("schedule %v", schedule)
	w.isStatic = true
	h := &history{world: w, addrs: addrs(e.size), seedList: addrs(e.size)}
	intercept := func(from *process, m view.Message) bool {
		isGreeting := m.Hello != nil && (m.Hello.Asks || m.Hello.Answers)
		if isGreeting || m.Beat != nil || m.Ack != nil || m.Grant != nil {
			return false
		}
		steps++
		for _, c := range schedule {
			if c.step == steps-1 {
				w.tracef("%v at a message of %v", c, from)
				c.do(w, from, m)
				return true
			}
		}
		return false
	}
	for _, addr := range h.addrs {
		h.startAt(addr)
	}
	if e.change != nil {
		w.settles(term, w.all...)
		ps := w.leaderFirst()
		w.intercept = intercept
		e.change(w, ps)
	}
	w.intercept = intercept
	w.reaches(8*term, func() bool { return w.now > 100*ms && len(w.cuts) == 0 && areSettled(w.live()) })
	w.intercept = nil
	h.converge()
	return steps
}
