package view_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/view"
)

// noTimer is too short for a change that waits for any timer but the next Tick.
const noTimer = 60 * ms

func addrs(count int) (all []string) {
	for i := range count {
		all = append(all, fmt.Sprint("m", i))
	}
	return all
}

// scenario runs a test in some worlds, which differ in their random delays.
func scenario(t *testing.T, name string, test func(w *world)) {
	t.Run(name, func(t *testing.T) {
		for seed := range testenv.Size[uint64](3, 40) {
			w := newWorld(t, seed)
			w.encodes = seed == 1
			w.tracef("seed %d", seed)
			test(w)
		}
	})
}

// cluster starts processes with three seeds, and returns them with the leader first.
func (w *world) cluster(size int) []*process {
	if w.seeds == nil {
		w.seeds = addrs(min(size, 3))
	}
	for _, addr := range addrs(size) {
		w.start(addr)
	}
	w.settles(5*term, w.live()...)
	w.run(4*term + w.upTo(term))
	for _, p := range w.all {
		p.lapse = 0
	}
	return w.leaderFirst()
}

func (w *world) leaderFirst() []*process {
	ps := slices.Clone(w.all)
	leader := ps[0].view().Leader.Process - 1
	ps[0], ps[leader] = ps[leader], ps[0]
	return ps
}

// areSettled reports whether some processes are all members of one settled view, and have leases.
func areSettled(ps []*process) bool {
	return !slices.ContainsFunc(ps, func(p *process) bool {
		v := p.view()
		return !p.hasLease() || v.Tag != ps[0].view().Tag || len(v.Members) != len(ps) || p.node.Settled != v.Number
	})
}

func (w *world) settles(limit time.Duration, ps ...*process) {
	w.t.Helper()
	if !w.reaches(limit, func() bool { return areSettled(ps) }) {
		w.fatalf("%d processes have not settled within %v", len(ps), limit)
	}
}

func (w *world) expect(holds bool, what string) {
	w.t.Helper()
	if !holds {
		w.fatalf("want that %s", what)
	}
}

// keepEntries checks that some processes have the identity of their founding, and have dropped no
// more than they must.
func (w *world) keepEntries(drop view.Drop, ps ...*process) func() {
	var selves []view.ID
	for _, p := range ps {
		selves = append(selves, p.self)
	}
	return func() {
		w.t.Helper()
		for i, p := range ps {
			w.expect(p.self == selves[i], fmt.Sprint(p, " keeps its identity"))
			w.expect(p.dropped == drop, fmt.Sprint(p, " has Drop ", drop, ", not ", p.dropped))
		}
	}
}

// undisturbed is like keepEntries, and also checks that no lease lapses.
func (w *world) undisturbed(ps ...*process) func() {
	keep := w.keepEntries(view.DropNothing, ps...)
	return func() {
		w.t.Helper()
		w.run(3 * term)
		keep()
		for _, p := range ps {
			w.expect(p.lapse == 0, fmt.Sprint(p, " keeps its lease, but it lacked one for ", p.lapse))
		}
	}
}

func (w *world) lackLeases(ps ...*process) {
	w.t.Helper()
	w.expect(!slices.ContainsFunc(ps, (*process).hasLease), fmt.Sprint("none of ", ps, " has a lease"))
}

func TestFirstStart(t *testing.T) {
	scenario(t, "no seeds", func(w *world) {
		p := w.start("m0")
		w.settles(1400*ms, p)
		w.expect(p.node.IsIdle(), "it needs no ticks")
	})
	scenario(t, "no port", func(w *world) {
		w.config.FoundDelay = 0
		w.settles(5*ms, w.start("m0"))
	})
	scenario(t, "no delay, and the others name the first", func(w *world) {
		w.config.FoundDelay = 0
		first := w.start("m0")
		w.settles(5*ms, first)
		defer w.undisturbed(first)()
		w.seeds = addrs(1)
		for _, addr := range addrs(4)[1:] {
			w.start(addr)
			w.settles(100*ms+noTimer, w.live()...)
		}
	})
	scenario(t, "static list", func(w *world) {
		w.seeds, w.isStatic = addrs(5), true
		for _, addr := range w.seeds {
			w.start(addr)
		}
		w.settles(noTimer, w.live()...)
	})
	scenario(t, "static lists that come late", func(w *world) {
		w.isStatic = true
		for _, addr := range addrs(3) {
			w.settles(5*ms, w.start(addr))
		}
		for _, p := range w.live() {
			p.seeds = addrs(3)
			others := slices.Delete(addrs(3), p.index, p.index+1)
			p.input(func(now view.Time) { p.node.SetContacts(now, p.seeds, others) })
		}
		w.settles(noTimer, w.live()...)
	})
	scenario(t, "most seeds are needed", func(w *world) {
		w.seeds = []string{"m0", "m1", "", "m3"}
		ps := []*process{w.start("m0"), w.start("m1"), w.start("other")}
		w.run(10 * term)
		w.lackLeases(ps...)
		w.start("m3")
		w.settles(2*term, w.live()...)
	})
	scenario(t, "held", func(w *world) {
		p := w.start("m0")
		p.input(func(now view.Time) { p.node.Hold(now, true) })
		w.run(5 * term)
		w.lackLeases(p)
		p.input(func(now view.Time) { p.node.Hold(now, false) })
		w.settles(noTimer, p)
	})
}

func TestManyStartAtOnce(t *testing.T) {
	start := func(w *world, size, seeds int) {
		for i, addr := range addrs(size) {
			if w.seeds = addrs(seeds); i == 0 && seeds == 1 {
				w.seeds = nil
			}
			w.start(addr)
			w.run(w.upTo(100 * ms / time.Duration(size)))
		}
		w.settles(1600*ms, w.live()...)
		w.expect(len(w.lineages) == 1, "one cluster is founded")
	}
	size := testenv.Size(30, 200)
	for _, seeds := range []int{1, 3, 5} {
		scenario(t, fmt.Sprint("5 with ", seeds, " seeds"), func(w *world) { start(w, 5, seeds) })
	}
	for _, seeds := range []int{1, 3, size} {
		t.Run(fmt.Sprint(size, " with ", seeds, " seeds"), func(t *testing.T) { start(newWorld(t, 0), size, seeds) })
	}
}

func TestPlannedChangesWaitForNoTimer(t *testing.T) {
	scenario(t, "join", func(w *world) {
		defer w.undisturbed(w.cluster(3)...)()
		for _, addr := range addrs(6)[3:] {
			p := w.start(addr)
			p.input(p.node.Tick)
			w.settles(noTimer, w.live()...)
		}
	})
	scenario(t, "leave down to one", func(w *world) {
		ps := w.cluster(5)
		w.rand.Shuffle(len(ps), func(i, j int) { ps[i], ps[j] = ps[j], ps[i] })
		defer w.undisturbed(ps[4])()
		for i, p := range ps[:4] {
			p.leave()
			w.settles(noTimer, ps[i+1:]...)
			w.expect(w.reaches(noTimer, func() bool { return p.isDead }), "it exits")
		}
	})
	for _, staying := range []int{0, 1} {
		scenario(t, fmt.Sprint("all but ", staying, " leave together"), func(w *world) {
			ps := w.cluster(5)
			defer w.undisturbed(ps[5-staying:]...)()
			for _, p := range ps[:5-staying] {
				p.leave()
			}
			w.expect(w.reaches(noTimer, func() bool { return len(w.live()) == staying }), "they exit")
			w.settles(noTimer, w.live()...)
		})
	}
	scenario(t, "rolling restart", func(w *world) {
		for _, p := range w.cluster(3) {
			p.leave()
			w.expect(w.reaches(noTimer, func() bool { return p.isDead }), "it exits")
			w.start(p.addr)
			w.settles(100*ms+noTimer, w.live()...)
		}
		w.undisturbed(w.live()...)()
		w.expect(len(w.lineages) == 1, "the cluster goes on")
	})
	scenario(t, "profile", func(w *world) {
		ps := w.cluster(3)
		defer w.undisturbed(ps...)()
		for _, p := range ps {
			p.setProfile(func(p *view.Profile) { p.Groups = view.PackGroups([]view.Group{{Name: 7}}) })
			w.expect(w.reaches(noTimer, func() bool { return ps[2].view().Member(p.self).Profile == p.profile }), "all see it")
			w.settles(noTimer, ps...)
		}
	})
}

func TestNewNameIsNewIdentity(t *testing.T) {
	scenario(t, "rename", func(w *world) {
		ps := w.cluster(3)
		defer w.undisturbed(ps[:2]...)()
		ps[2].setProfile(func(p *view.Profile) { p.Name = "renamed" })
		w.settles(3*term, ps...)
	})
}

func TestSurvivorsOfKillsKeepTheirEntries(t *testing.T) {
	for _, c := range []struct{ killed, size int }{{1, 2}, {1, 3}, {2, 3}, {2, 4}, {3, 5}, {4, 5}} {
		for _, who := range []string{"leader", "followers"} {
			scenario(t, fmt.Sprint(c.killed, " of ", c.size, " with ", who), func(w *world) {
				ps := w.cluster(c.size)
				if who == "followers" {
					slices.Reverse(ps)
				}
				defer w.undisturbed(ps[c.killed:]...)()
				for _, p := range ps[:c.killed] {
					p.kill()
				}
				w.settles(3*term, ps[c.killed:]...)
			})
		}
	}
}

func TestSilentLoss(t *testing.T) {
	for _, size := range []int{3, 5} {
		for lost, who := range []string{"leader", "follower"} {
			scenario(t, fmt.Sprint(who, " of ", size), func(w *world) {
				w.cluster(size)[lost].vanish()
				defer w.undisturbed(w.live()...)()
				w.settles(5*term, w.live()...)
			})
			scenario(t, fmt.Sprint(who, " of ", size, " without gossip"), func(w *world) {
				w.seeds, w.isStatic = addrs(size), true
				w.cluster(size)[lost].vanish()
				defer w.undisturbed(w.live()...)()
				w.settles(7500*ms, w.live()...)
			})
		}
	}
	for _, c := range []struct {
		name       string
		lost, size int
		wait       time.Duration
		drop       view.Drop
	}{
		{"half", 1, 2, 6 * term, view.DropNothing},
		{"half for long", 2, 4, 20 * term, view.DropReloadable},
		{"most", 2, 3, 6 * term, view.DropAll},
	} {
		scenario(t, c.name+" waits for evidence", func(w *world) {
			ps := w.cluster(c.size)
			defer w.keepEntries(c.drop, ps[c.lost:]...)()
			for _, p := range ps[:c.lost] {
				p.vanish()
			}
			w.run(c.wait)
			w.lackLeases(ps...)
			w.expect(len(ps[c.lost].node.Missing()) == c.lost, "it names the lost")
			ps[c.lost].forgetDead()
			w.settles(3*term, ps[c.lost:]...)
		})
	}
}

func TestOnlyMembersWithoutEvidenceOfDeathAreListedAsSilent(t *testing.T) {
	isListed := func(p, lost *process) bool {
		silent := p.node.Silent()
		return len(silent) == 1 && silent[0].ID == lost.self
	}
	scenario(t, "by a joiner too", func(w *world) {
		ps := w.cluster(5)
		ps[3].kill()
		w.settles(5*term, w.live()...)
		ps[4].vanish()
		w.settles(5*term, w.live()...)
		w.seeds = []string{ps[0].addr}
		joiner := w.start(addrs(6)[5])
		w.settles(5*term, w.live()...)
		for _, p := range w.live() {
			w.expect(isListed(p, ps[4]), "each member lists the silent one")
		}
		w.start(ps[4].addr)
		w.settles(5*term, w.live()...)
		w.expect(len(joiner.node.Silent()) == 0, "a member whose name is back is not listed")
	})
}

func TestPartition(t *testing.T) {
	for first, who := range []string{"leader", "followers"} {
		scenario(t, "minority with "+who, func(w *world) {
			ps := w.cluster(5)
			minority, majority := ps[first:first+2], slices.Concat(ps[:first], ps[first+2:])
			defer w.undisturbed(majority...)()
			w.partition(minority...)
			w.settles(5*term, majority...)
			w.run(15 * term)
			w.lackLeases(minority...)
			w.heal()
			w.settles(2*term, ps...)
		})
	}
	scenario(t, "halves", func(w *world) {
		ps := w.cluster(4)
		defer w.keepEntries(view.DropNothing, ps...)()
		w.partition(ps[:2]...)
		w.run(15 * term)
		w.lackLeases(ps...)
		w.heal()
		w.settles(2*term, ps...)
		w.run(8 * term)
	})
	scenario(t, "all links", func(w *world) {
		ps := w.cluster(5)
		defer w.keepEntries(view.DropNothing, ps...)()
		for _, p := range ps {
			w.partition(p)
		}
		w.run(8 * term)
		w.heal()
		w.settles(2*term, ps...)
		w.run(8 * term)
	})
	scenario(t, "the minority scales out", func(w *world) {
		ps := w.cluster(3)
		side := []*process{ps[0], w.start("n0"), w.start("n1"), w.start("n2")}
		w.partition(side...)
		w.run(20 * term)
		w.lackLeases(side...)
		defer w.undisturbed(ps[1:]...)()
		w.heal()
		w.settles(2*term, w.live()...)
	})
	scenario(t, "the majority dies unseen", func(w *world) {
		ps := w.cluster(3)
		w.partition(ps[2])
		w.settles(5*term, ps[:2]...)
		ps[0].kill()
		ps[1].kill()
		w.heal()
		w.start(ps[0].addr)
		w.start(ps[1].addr)
		w.settles(4*term, w.live()...)
	})
}

func TestOneBadLinkCostsOnlyOneMember(t *testing.T) {
	for bad, who := range []string{"leader", "follower"} {
		faults := map[string]func(w *world, p, other string){
			"cannot dial":    func(w *world, p, other string) { w.noDial[link{p, other}] = true },
			"is not dialled": func(w *world, p, other string) { w.noDial[link{other, p}] = true },
			"cannot send":    func(w *world, p, other string) { w.cuts[link{p, other}] = true },
			"cannot receive": func(w *world, p, other string) { w.cuts[link{other, p}] = true },
		}
		for name, fault := range faults {
			scenario(t, who+" "+name, func(w *world) {
				ps := w.cluster(3)
				rest := slices.Delete(slices.Clone(ps), bad, bad+1)
				defer w.undisturbed(rest...)()
				for _, other := range rest {
					fault(w, ps[bad].addr, other.addr)
				}
				w.settles(7500*ms, rest...)
				number := rest[0].view().Number
				w.run(15 * term)
				w.expect(rest[0].view().Number == number, "the view is stable")
				w.heal()
				w.settles(2*term, ps...)
			})
		}
	}
	scenario(t, "between the leader and a follower", func(w *world) {
		ps := w.cluster(3)
		defer w.undisturbed(ps[0], ps[2])()
		w.cuts[link{ps[0].addr, ps[1].addr}] = true
		w.settles(7500*ms, ps[0], ps[2])
		w.run(10 * term)
		w.heal()
		w.settles(2*term, ps...)
	})
}

func TestPause(t *testing.T) {
	for paused, who := range []string{"leader", "follower"} {
		scenario(t, "short of "+who, func(w *world) {
			ps := w.cluster(3)
			defer w.keepEntries(view.DropNothing, ps...)()
			defer w.undisturbed(ps[1-paused], ps[2])()
			ps[paused].pause()
			w.run(1400 * ms)
			ps[paused].resume()
			w.settles(term, ps...)
		})
		scenario(t, "long of "+who, func(w *world) {
			ps := w.cluster(3)
			defer w.undisturbed(ps[1-paused], ps[2])()
			ps[paused].pause()
			w.settles(5*term, ps[1-paused], ps[2])
			ps[paused].resume()
			w.settles(term, ps...)
		})
		scenario(t, "suspension of "+who, func(w *world) {
			ps := w.cluster(3)
			defer w.undisturbed(ps[1-paused], ps[2])()
			ps[paused].suspend(8 * term)
			w.run(8 * term)
			w.lackLeases(ps[paused])
			w.settles(2*term, ps...)
		})
	}
	scenario(t, "all", func(w *world) {
		ps := w.cluster(5)
		defer w.keepEntries(view.DropNothing, ps...)()
		for _, p := range ps {
			p.pause()
			w.after(30*term+w.upTo(term), p.resume)
		}
		w.run(31 * term)
		w.settles(term, ps...)
		w.run(8 * term)
	})
}

func TestSeedlessFirstMemberRestarts(t *testing.T) {
	restart := func(w *world) []*process {
		first := w.start("m0")
		w.seeds = addrs(1)
		rest := []*process{w.start("m1"), w.start("m2")}
		w.settles(2*term, w.live()...)
		w.run(term)
		first.kill()
		w.run(w.upTo(6 * term))
		w.seeds = nil
		w.start("m0")
		return rest
	}
	scenario(t, "and is found", func(w *world) {
		defer w.undisturbed(restart(w)...)()
		w.settles(3*term, w.live()...)
		w.expect(len(w.lineages) == 1, "it founds no cluster")
	})
	for _, drop := range []view.Drop{view.DropNothing, view.DropReloadable} {
		scenario(t, fmt.Sprint("and merges with Drop ", drop), func(w *world) {
			defer w.keepEntries(drop, restart(w)...)()
			first := w.byAddr["m0"]
			w.partition(first)
			w.settles(2*term, first)
			if drop == view.DropReloadable {
				first.input(first.node.NoteWrite)
			}
			w.run(5 * term)
			w.heal()
			w.settles(2*term, w.live()...)
		})
	}
}

func TestFoundAfterLetsBothSidesServe(t *testing.T) {
	for first, who := range []string{"leader", "followers"} {
		scenario(t, "minority with "+who, func(w *world) {
			w.config.FoundAfter = 3 * term
			ps := w.cluster(5)
			minority, majority := ps[first:first+2], slices.Concat(ps[:first], ps[first+2:])
			defer w.keepEntries(view.DropReloadable, majority...)()
			w.partition(minority...)
			w.run(3 * term)
			w.settles(6*term, minority...)
			minority[0].input(minority[0].node.NoteWrite)
			w.run(5 * term)
			w.heal()
			w.settles(3*term, ps...)
		})
	}
}

func TestOmittedMemberLeaves(t *testing.T) {
	for omitted, who := range []string{"leader", "follower"} {
		scenario(t, who, func(w *world) {
			w.seeds, w.isStatic = addrs(3), true
			ps := w.cluster(3)
			rest := []*process{ps[1-omitted], ps[2]}
			defer w.undisturbed(rest...)()
			for _, p := range rest {
				p.setProfile(func(p *view.Profile) { p.Omits = ps[omitted].addr })
			}
			w.settles(noTimer, rest...)
			w.run(10 * term)
			w.settles(0, rest...)
			w.lackLeases(ps[omitted])
			for _, p := range rest {
				p.setProfile(func(p *view.Profile) { p.Omits = "" })
			}
			w.settles(term, ps...)
		})
	}
}

func TestAViewIsNotSettledWithoutAMemberThatDiedDuringItsHandoff(t *testing.T) {
	scenario(t, "crash", func(w *world) {
		ps := w.cluster(3)
		leader, changed := ps[0], ps[0].view().Number+1
		ps[1].setProfile(func(p *view.Profile) { p.Weight = 2 })
		for end := w.now + term; leader.node.Cleared < changed && w.now < end; {
			w.run(time.Microsecond) // the others must not have time for their handoffs
		}
		ps[2].kill()
		w.reaches(8*term, func() bool { return leader.node.Settled >= changed })
		w.expect(leader.node.Settled > changed, "only the view without the dead member is settled")
	})
}
