package view_test

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
)

const (
	ms   = time.Millisecond
	term = time.Second

	gossipInterval = 300 * ms
	gossipMisses   = 6 // intervals after which gossip declares a process dead
)

// isTracing makes the tests print all that happens.
var isTracing = os.Getenv("VIEW_TRACE") != ""

// world simulates processes, their hosts and their network, in one goroutine and in virtual time.
type world struct {
	t      testing.TB
	rand   *rand.Rand
	now    time.Duration
	events events
	serial int

	all    []*process          // in the order of their starts, with the dead
	byAddr map[string]*process // the last that was started at each address

	// These are the settings of the processes that start next.
	seeds    []string
	isStatic bool // the seeds are the contacts too, and there is no gossip
	config   view.Config
	drift    float64

	cuts       map[link]bool // no packet passes
	noDial     map[link]bool // only answers pass
	loss       float64
	duplicates float64
	jitter     time.Duration // the longest extra delay of a message, Seal or Transferred
	encodes    bool          // messages pass through Encode and Decode

	// intercept, unless nil, sees each message first, and reports whether it has taken it.
	intercept func(from *process, m view.Message) bool

	checker
}

// link is one direction between two addresses.
type link struct{ from, to string }

type event struct {
	at     time.Duration
	serial int
	run    func()
}

type events []event

func (e events) Len() int      { return len(e) }
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(event)) }

func (e events) Less(i, j int) bool {
	return e[i].at < e[j].at || (e[i].at == e[j].at && e[i].serial < e[j].serial)
}

func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

func newWorld(t testing.TB, seed uint64) *world {
	w := &world{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), byAddr: make(map[string]*process),
		cuts: make(map[link]bool), noDial: make(map[link]bool),
		config: view.Config{FoundDelay: 1200 * ms},
	}
	w.views, w.excused = make(map[uint64]*record), make(map[string]bool)
	w.after(gossipInterval, w.gossip)
	return w
}

func (w *world) tracef(format string, args ...any) {
	if isTracing {
		fmt.Printf("%9.4f %s\n", w.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	var states []string
	for _, p := range w.live() {
		states = append(states, p.describe())
	}
	w.t.Fatalf("at %v: %s\n%s", w.now, fmt.Sprintf(format, args...), strings.Join(states[:min(len(states), 12)], "\n"))
}

func (w *world) after(delay time.Duration, run func()) {
	w.serial++
	heap.Push(&w.events, event{w.now + delay, w.serial, run})
}

func (w *world) upTo(limit time.Duration) time.Duration {
	return time.Duration(w.rand.Int64N(int64(limit) + 1))
}

func (w *world) run(d time.Duration) {
	end := w.now + d
	for count := 0; w.events[0].at <= end; count++ {
		e := heap.Pop(&w.events).(event)
		w.now = e.at
		e.run()
		if count > (1000+100*len(w.all)*len(w.all))*int(1+d/term) {
			w.fatalf("a storm of messages")
		}
	}
	w.now = end
}

// reaches reports whether a condition holds within some time, and runs until it does.
func (w *world) reaches(limit time.Duration, holds func() bool) bool {
	for end := w.now + limit; !holds(); w.run(max(ms, limit/200)) {
		if w.now >= end {
			return false
		}
	}
	return true
}

func (w *world) live() []*process {
	return slices.DeleteFunc(slices.Clone(w.all), func(p *process) bool { return p.isDead })
}

func (w *world) transmit(from *process, m view.Message) {
	from.sent++
	if (m.Ack != nil && m.Ack.Status.Committed) || (m.Beat != nil && m.Beat.Founding) {
		from.commits = from.record
	}
	if w.intercept != nil && w.intercept(from, m) {
		return
	}
	w.forward(from, m)
}

func (w *world) forward(from *process, m view.Message) {
	if w.encodes {
		data := m.Encode()
		from.sentBytes += len(data)
		var err error
		if m, err = view.Decode(data); err != nil {
			w.fatalf("%v", err)
		}
	}
	l, to := link{from.addr, m.To.Addr}, w.byAddr[m.To.Addr]
	if to == nil || w.cuts[l] || (w.noDial[l] && !m.IsAnswer()) || w.rand.Float64() < w.loss {
		return
	}
	deliver := func() {
		to.input(func(now view.Time) {
			if isTracing && os.Getenv("VIEW_TRACE") == "messages" {
				w.tracef("%v gets %s", to, m.Encode())
			}
			to.node.Step(now, m)
		})
	}
	w.after(w.latency(), deliver)
	if w.rand.Float64() < w.duplicates {
		w.after(w.upTo(5*term), deliver)
	}
}

func (w *world) latency() time.Duration {
	latency := ms/5 + w.upTo(ms*4/5)
	if w.jitter > 0 && w.rand.IntN(4) == 0 {
		latency += w.upTo(w.jitter)
	}
	return latency
}

// connects reports whether a connection from one process to the address of another would work.
func (w *world) connects(from, to *process) bool {
	l := link{from.addr, to.addr}
	return !w.cuts[l] && !w.cuts[link{to.addr, from.addr}] && !w.noDial[l]
}

// partition cuts some processes off from the rest.
func (w *world) partition(side ...*process) {
	w.tracef("partition %v", side)
	for _, p := range side {
		for addr, other := range w.byAddr {
			if !slices.Contains(side, other) {
				w.cuts[link{p.addr, addr}], w.cuts[link{addr, p.addr}] = true, true
			}
		}
	}
}

func (w *world) heal() {
	w.tracef("heal")
	clear(w.cuts)
	clear(w.noDial)
}

// gossip lets each process see those that a chain of seeds and living contacts leads to.
func (w *world) gossip() {
	w.after(gossipInterval, w.gossip)
	running := slices.DeleteFunc(w.live(), func(p *process) bool { return p.isPaused || p.isStatic })
	knows := func(p, q *process) bool {
		return (p.sees(q) || slices.Contains(p.seeds, q.addr)) && w.connects(p, q)
	}
	for len(running) > 0 {
		group := []*process{running[0]}
		running = running[1:]
		for i := 0; i < len(group); i++ {
			running = slices.DeleteFunc(running, func(q *process) bool {
				isLinked := knows(group[i], q) || knows(q, group[i])
				if isLinked {
					group = append(group, q)
				}
				return isLinked
			})
		}
		for _, p := range group {
			p.hearGossip(group)
		}
	}
}
