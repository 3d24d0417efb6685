package view_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/view"
)

// TestRandomHistories injects faults for a while, repairs them, and expects one cluster.
//
// VIEW_SEEDS=first,count selects the histories. VIEW_TRACE=1 prints their views and faults, and
// VIEW_TRACE=messages their messages too.
func TestRandomHistories(t *testing.T) {
	first, count := 0, testenv.Size(100, 5000)
	if seeds := os.Getenv("VIEW_SEEDS"); seeds != "" {
		if _, err := fmt.Sscanf(seeds, "%d,%d", &first, &count); err != nil {
			t.Fatalf("VIEW_SEEDS: %v", err)
		}
	}
	excused, failures := make(map[string]int), 0
	for seed := first; seed < first+count && failures < 10; seed++ {
		hasPassed := t.Run(strconv.Itoa(seed), func(t *testing.T) {
			h := newHistory(t, seed)
			h.injectFaults()
			h.converge()
			h.run(6 * term) // the last duplicates arrive
			h.converge()
			for excuse := range h.excused {
				excused[excuse]++
			}
		})
		if !hasPassed {
			failures++
		}
	}
	t.Logf("%d histories; those that needed an exception: %v", count, excused)
}

// history is a world with random settings and faults.
type history struct {
	*world
	addrs       []string
	seedList    []string
	hasSeedless bool // the first address has no seeds
	hasOperator bool // who forgets dead members while faults go on
}

func newHistory(t testing.TB, seed int) *history {
	w := newWorld(t, uint64(seed))
	h := &history{world: w, addrs: addrs(2 + w.rand.IntN(6)), hasOperator: w.oneIn(2)}
	switch w.rand.IntN(4) {
	case 0:
		h.seedList, h.hasSeedless = h.addrs[:1], true
	case 1:
		h.seedList, w.isStatic = h.addrs, true
	default:
		h.seedList = h.addrs[:1+w.rand.IntN(len(h.addrs))]
	}
	w.encodes = seed%16 == 0
	if w.oneIn(2) {
		w.drift = 0.01
	}
	if w.oneIn(12) {
		w.config.FoundAfter = 3 * term
	}
	return h
}

func (w *world) oneIn(n int) bool { return w.rand.IntN(n) == 0 }

func (h *history) startAt(addr string) {
	if p := h.byAddr[addr]; p != nil && !p.isDead {
		return
	}
	if h.seeds = h.seedList; h.hasSeedless && addr == h.addrs[0] {
		h.seeds = nil
	}
	h.start(addr)
}

func (h *history) injectFaults() {
	for _, addr := range h.addrs {
		if !h.oneIn(5) {
			h.startAt(addr)
		}
	}
	h.run(h.upTo(3 * term))
	for range 25 {
		if live := h.live(); len(live) == 0 || h.oneIn(4) {
			h.startAt(h.addrs[h.rand.IntN(len(h.addrs))])
		} else {
			h.rand.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] })
			h.injectFault(live[0], live[:1+h.rand.IntN(len(live))])
		}
		if h.oneIn(2) {
			h.run(h.upTo(5 * ms))
		} else {
			h.run(h.upTo(4 * term))
		}
	}
}

// injectFault does something to one process, or to some.
func (h *history) injectFault(p *process, some []*process) {
	end := []func(*process){(*process).kill, (*process).vanish, (*process).leave}[h.rand.IntN(3)]
	switch h.rand.IntN(20) {
	case 0, 1, 2:
		end(p)
	case 3:
		for _, p := range some {
			h.after(h.upTo(3*ms), func() { end(p) })
		}
	case 4:
		if d := h.upTo(8 * term); !p.isPaused && h.oneIn(3) {
			p.suspend(d)
		} else if !p.isPaused {
			p.pause()
			h.after(d, p.resume)
		}
	case 5:
		p.setProfile(func(p *view.Profile) { p.Weight++ })
	case 6:
		if p.hasLease() {
			p.input(p.node.NoteWrite)
		}
	case 7, 8:
		if h.hasOperator {
			p.forgetDead()
		}
	default:
		h.changeNetwork(p, some)
	}
}

func (h *history) changeNetwork(p *process, some []*process) {
	other := h.addrs[h.rand.IntN(len(h.addrs))]
	switch h.rand.IntN(12) {
	case 0, 1:
		h.partition(some...)
	case 2:
		h.partition(p)
	case 3:
		h.tracef("cut from %s to %s", p.addr, other)
		h.cuts[link{p.addr, other}] = true
	case 4:
		h.tracef("%s cannot dial %s", p.addr, other)
		h.noDial[link{p.addr, other}] = true
	case 5: // it learns of its exclusion, but cannot return
		h.tracef("nobody can dial %s", p.addr)
		for _, addr := range h.addrs {
			h.noDial[link{addr, p.addr}] = true
		}
	case 6:
		h.tracef("heal between %s and %v", p.addr, some)
		for _, q := range some {
			delete(h.cuts, link{p.addr, q.addr})
			delete(h.cuts, link{q.addr, p.addr})
		}
	case 7:
		h.loss, h.duplicates, h.jitter = 0.3*h.rand.Float64(), 0.1*h.rand.Float64(), h.upTo(term)
		h.tracef("loss %.2f, duplicates %.2f, jitter %v", h.loss, h.duplicates, h.jitter)
	case 8:
		h.loss, h.duplicates, h.jitter = 0, 0, 0
	default:
		h.heal()
	}
}

// converge ends all faults. An operator comes only for a process that waits for a dead one.
func (h *history) converge() {
	h.heal()
	h.loss, h.duplicates, h.jitter = 0, 0, 0
	h.reaches(8*term, func() bool { return !slices.ContainsFunc(h.live(), func(p *process) bool { return p.isPaused }) })
	isOneCluster := func() bool {
		for _, addr := range h.seedList {
			h.startAt(addr)
		}
		return areSettled(h.live()) && !slices.ContainsFunc(h.live(), func(p *process) bool { return p.isLeaving })
	}
	for range 2 {
		if h.reaches(6*term, isOneCluster) {
			break
		}
		for _, p := range h.live() {
			p.forgetDead()
		}
	}
	h.expect(h.reaches(6*term, isOneCluster), "all form one cluster")
}
