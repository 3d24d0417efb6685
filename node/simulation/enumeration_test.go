package simulation_test

import (
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

var (
	listsCases = flag.Bool("cases", false, "list the cases of TestEnumeration; -seed chooses the longer ones")
	onlyCases  = flag.String("case", "", "the case that TestEnumeration runs, or several with commas between them")
)

const (
	probesOfCase = 40 // in each of the four groups of the convergence check

	// stepTime is the time after each step of an enumerated case. In about half of it, members
	// notice a failure and take over its keys.
	stepTime = 10 * time.Second
)

// usualCases are those that run without flags. They have each kind of step.
var usualCases = []string{
	"2.partition-a.join-b",
	"2.partition-a.restart-bb.heal",
	"3.partition-a.leave-b.join-b",
	"3.pause-a.crash-b.heal-a",
	"3.partition-ab.partition-a.restart-ac",
	"2.pause-b.leave-a.join-a.restart-aa",
	"2.partition-a.restart-aa.join-a.leave-a.restart-aa.join-b.join-b",
}

// TestEnumeration runs small cases, and ends each with the convergence check: see cases_test.go.
func TestEnumeration(t *testing.T) {
	if *listsCases {
		for _, c := range slices.Concat(enumerate(enumeratedSteps), sampleCases(*firstSeed)) {
			if !*forcesQuorum || (c.size > 2 && c.size >= c.quorum()) { // else it cannot store the probes
				fmt.Println("case", c)
			}
		}
		return
	}
	names := testenv.First(2, usualCases)
	if *onlyCases != "" {
		names = strings.Split(*onlyCases, ",")
	}
	var total outcome
	for _, name := range names {
		c, err := parseCase(name)
		if err != nil {
			t.Fatal(err)
		}
		total.run(t, "case="+name, func(t *testing.T) time.Duration { return runPart(t, c.seed(), c.run) })
	}
	total.report()
}

func TestCasesThatHaveFailedWithAQuorum(t *testing.T) {
	testenv.Long(t)
	if !minMembersOf(&node.Config{}).IsValid() {
		t.Skip("the release has no MinMembers")
	}
	for _, name := range []string{
		"3.partition-a.join-b.partition-bc", // a took the newcomer for gone, and dropped its entries
		"3.pause-a.partition-ab.heal",       // an old circuit breaker failed the Get of a missing key
	} {
		c, err := parseCase(name)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			runPart(t, c.seed(), func(s *simulation) {
				s.useQuorum(c.quorum())
				c.run(s)
			})
		})
	}
}

// seed decides all that the steps of a case leave open.
func (c smallCase) seed() uint64 {
	hash := fnv.New32a()
	hash.Write([]byte(c.String()))
	return uint64(hash.Sum32())
}

// run runs a case, and checks that the cluster converges.
func (c smallCase) run(s *simulation) {
	defer s.stopAll()
	c.play(s).probes.check()
}

// play takes the steps of a case, with writes after each, and ends the faults. All enumerated cases
// have the same settings, so that none misses a fault by chance. Longer ones vary.
func (c smallCase) play(s *simulation) *caseRun {
	if *forcesQuorum {
		s.useQuorum(c.quorum())
	}
	varies := len(c.steps) > enumeratedSteps
	if *forcesQuorum && varies {
		s.drawUnclean()
	}
	r := startCase(s, c.size, varies)
	for i, step := range c.steps {
		lasts := stepTime
		if r.varies {
			lasts = oneOf(r.choices, 200*time.Millisecond, 2*time.Second, 5*time.Second, stepTime, stepTime, long)
		}
		// A step may take seconds, so the writes begin with it.
		r.probes.use(r.choices, r.probes.share(i, len(c.steps)), lasts)
		over := time.After(lasts)
		r.take(step)
		<-over
		if lasts >= stepTime {
			r.checkSides()
		}
	}
	for i := range r.members {
		r.endPause(i)
	}
	s.calm()
	s.restoreQuorum()
	return r
}

// caseRun is the cluster of a case.
type caseRun struct {
	*simulation
	probes  *convergence
	choices *rand.Rand
	varies  bool // times, clocks, releases and kinds of pauses are drawn

	layout     layout
	members    []*member      // the last process of each member of the layout
	resume     map[int]func() // ends the pause of a member
	partitions []func()       // end the partitions
}

// startCase starts a cluster in which all probes have their old values.
func startCase(s *simulation, size int, varies bool) *caseRun {
	s.useDefaults()
	s.clocks, s.mixed = s.clocks && varies, s.mixed && varies
	r := &caseRun{
		simulation: s, probes: s.addConvergence(probesOfCase), choices: s.random(2201), varies: varies,
		layout: make(layout, size), resume: make(map[int]func()),
	}
	for i := range size {
		r.members = append(r.members, r.startMember(i))
	}
	if !varies || r.choices.IntN(2) == 0 {
		time.Sleep(long) // the first members do not count as just joined
	}
	r.probes.fill()
	return r
}

// take takes a step.
func (r *caseRun) take(s step) {
	r.timeline.add(r.simulation, "step %v", s)
	before := r.layout
	r.layout = before.after(s)
	if s.kind == "restart" && before[s.member(0)].status != hasEnded {
		r.crash(s.member(0))
	}
	if !slices.EqualFunc(before, r.layout, func(a, b place) bool { return a.side == b.side }) {
		r.connectSides()
	}
	switch {
	case s.kind == "heal" && s.members != "":
		r.endPause(s.member(0))
	case s.kind == "join":
		r.members = append(r.members, r.startMember(len(r.members)))
	case s.kind == "leave":
		r.leave(r.members[s.member(0)])
	case s.kind == "crash":
		r.crash(s.member(0))
	case s.kind == "pause":
		r.beginPause(s.member(0))
	case s.kind == "restart":
		r.members[s.member(0)] = r.startMember(s.member(0))
	}
}

// startMember starts a member. It has users at once, even if it reaches none of the others.
func (r *caseRun) startMember(i int) *member {
	time.AfterFunc(time.Second, func() {
		for _, m := range r.running() {
			m.used.Store(true)
		}
	})
	return r.start(launch{name: letter(i), ip: ipOf(i), clockError: r.clockError(r.choices)})
}

func (r *caseRun) crash(i int) {
	r.kill(r.members[i])
	r.endPause(i)
}

// beginPause pauses a member until endPause is called.
func (r *caseRun) beginPause(i int) {
	var p pause
	if r.varies {
		p = pause{frozen: r.choices.IntN(3) == 0, deaf: r.choices.IntN(3) == 0}
	}
	m := r.members[i]
	t := &trouble{what: m.name + " " + p.String(), members: []netip.Addr{m.process.ip}, apart: true, pause: &p}
	if p.deaf {
		t.link = func(path simnet.Path) simnet.Link { return simnet.Link{Cut: path.To == m.process.ip} }
	}
	end := r.begin(t)
	m.pausing.Store(true)
	m.process.pause()
	if p.frozen {
		m.process.freeze()
	}
	r.resume[i] = func() {
		if p.deaf {
			m.process.reset()
		}
		end()
		m.pausing.Store(false)
		m.process.resume()
	}
}

// endPause ends the pause of a member, if it is paused.
func (r *caseRun) endPause(i int) {
	if resume := r.resume[i]; resume != nil {
		delete(r.resume, i)
		resume()
	}
}

// connectSides replaces the partitions with those of the layout.
func (r *caseRun) connectSides() {
	sideOf := make(map[netip.Addr]int)
	hosts := make(map[int][]netip.Addr)
	for i, p := range r.layout {
		if p.side != noSide {
			sideOf[ipOf(i)] = p.side
			hosts[p.side] = append(hosts[p.side], ipOf(i))
		}
	}
	link := func(p simnet.Path) simnet.Link {
		from, hasFrom := sideOf[p.From]
		to, hasTo := sideOf[p.To]
		return simnet.Link{Cut: hasFrom && hasTo && from != to}
	}
	old := r.partitions
	r.partitions = nil
	for _, first := range r.layout.sides()[1:] {
		side := hosts[r.layout[first].side]
		r.partitions = append(r.partitions, r.begin(&trouble{what: "cut off: " + list(side), members: side, apart: true, link: link}))
	}
	for _, end := range old {
		end()
	}
}
