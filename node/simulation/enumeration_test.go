package simulation_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

var (
	listsCases = flag.Bool("cases", false, "list the cases of TestEnumeration; -seed chooses the longer ones")
	onlyCases  = flag.String("case", "", "the case that TestEnumeration runs, or several with commas between them")
)

const (
	probesOfCase = 40 // in each of the five groups of the convergence check

	// stepTime is the time after each step of an enumerated case. In about half of it, members
	// notice a failure and take over its keys.
	stepTime = 10 * time.Second
)

// usualCases are those that run without flags. The first two run even in short tests.
var usualCases = []string{
	"2.partition-a.join-b",
	"3.lack-c.skew-a.reject-a.open-c",
	"2.partition-a.restart-bb.heal",
	"3.pause-a.crash-b.heal-a",
	"3.partition-ab.partition-a.restart-ac",
	"2.pause-b.leave-a.join-a.restart-aa",
	"2.partition-a.restart-aa.join-a.leave-a.restart-aa.join-b.join-b",
	"3.pause-c.deploy-a",
	"2.reject-a.crash-a.deploy-b",
	"3.join-a.partition-a.pause-a.restart-bb.pause-d.join-a.join-b",
	"2.pause-b.partition-a.deploy-a",
	"3.skew-b.slow-b.pause-a.crash-c.leave-b",
}

// TestEnumeration runs small cases, and ends each with the convergence check: see cases_test.go.
func TestEnumeration(t *testing.T) {
	if *listsCases {
		for _, c := range listCases(*firstSeed) {
			fmt.Println("case", c)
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

// seed decides all that the steps of a case leave open.
func (c smallCase) seed() uint64 {
	hash := fnv.New32a()
	hash.Write([]byte(c.String()))
	return uint64(hash.Sum32())
}

// run runs a case, and checks that the cluster converges.
func (c smallCase) run(s *simulation) {
	defer s.stopAll()
	c.memoProbes = probesOfCase
	s.t.Logf("transcript:\n%s", c.playAndCheck(s))
}

// playAndCheck returns the transcript.
func (c smallCase) playAndCheck(s *simulation) string {
	r := c.play(s)
	began := s.now()
	r.probes.check()
	r.endScene("all faults have ended, and each member reads each key", began)
	return r.transcript.format(r.probes.probes)
}

// play takes the steps of a case, with writes after each, and ends the faults.
func (c smallCase) play(s *simulation) *caseRun {
	r := startCase(s, c)
	defer s.useTokens(s.random(2203))()
	steps := slices.DeleteFunc(slices.Clone(c.steps), step.isSetting)
	for i, step := range steps {
		began, lasts := s.now(), r.timeOf(step)
		// A step may take seconds, so the writes begin with it.
		r.use(r.shareOf(i, len(steps)), lasts)
		over := time.After(lasts)
		r.take(step)
		<-over
		r.endScene(step.sentence(), began)
		if lasts >= stepTime && c.isBasic() {
			r.checkSides()
		}
	}
	r.endFaults()
	return r
}

// caseRun is the cluster of a case.
type caseRun struct {
	*simulation
	probes  *convergence
	choices *rand.Rand
	varies  bool                  // see smallCase.varies
	ahead   map[int]time.Duration // the clocks of the members with a skew step

	transcript transcript
	layout     layout
	members    []*member      // the last process of each member of the layout
	resume     map[int]func() // ends the pause of a member
	partitions []func()       // end the partitions
	endBrief   func()         // ends the fault that lasts until the next step; nil: there is none
	late       sync.WaitGroup // messages that are held back
	forgetting sync.Once      // see writeOtherKeys
}

// startCase starts the cluster of a case, with its settings. All probes have their old values.
func startCase(s *simulation, c smallCase) *caseRun {
	s.useDefaults()
	s.clocks = s.clocks && c.varies()
	r := &caseRun{
		simulation: s, choices: s.random(2201), varies: c.varies(), ahead: make(map[int]time.Duration),
		layout: make(layout, c.size), resume: make(map[int]func()),
	}
	if c.isBasic() {
		r.probes = s.addConvergence(probesOfCase)
	} else {
		r.probes = s.addProbes(probesOfCase/2, 2*probesOfCase)
	}
	s.shared = []*sharedGroup{{name: "locks", variants: variants{{Replicas: 2}}}}
	for _, g := range r.probes.groups {
		g.partial = g.origin && c.has("lack", "close")
	}
	r.probes.addMemoProbes(c.memoProbes)
	for _, setting := range c.steps {
		if setting.is("lack") {
			r.layout = r.layout.after(setting)
		}
		if setting.is("skew") {
			r.ahead[setting.member(0)] = oneOf(r.choices, 2*time.Second, time.Minute, 10*time.Minute)
		}
	}
	for i := range c.size {
		r.members = append(r.members, r.startMember(i))
	}
	if r.varies {
		time.Sleep(oneOf(r.choices, 0, notice))
	}
	r.probes.fill()
	return r
}

// timeOf returns the time from the beginning of a step to that of the next one.
func (r *caseRun) timeOf(s step) time.Duration {
	const second = time.Second
	switch {
	case !r.varies:
		return stepTime
	case s.is("slow"): // Gets wait 1.5 s for an owner, and it soon leaves the ring
		return oneOf(r.choices, 2*second, 5*second/2, 3*second, 4*second, 8*second)
	case s.is("late"):
		return second / 5
	case r.choices.IntN(40) == 0:
		return long
	case s.is("partition", "reject", "pause", "cross") && r.choices.IntN(2) == 0:
		return 8 * second // the sides take over each other's keys, and then write
	default:
		return oneOf(r.choices, second/5, 2*second, 5*second, 7*second, 7*second, stepTime)
	}
}

// shareOf returns the probes to write after the i-th of some steps. If the case varies, the first
// step gets about half of them, because its writes meet all later changes.
func (r *caseRun) shareOf(i, steps int) (written []*probe) {
	if !r.varies {
		return r.probes.share(i, steps)
	}
	shares := 2*steps - 1
	if i > 0 {
		return r.probes.share(steps-1+i, shares)
	}
	for j := range steps {
		written = append(written, r.probes.share(j, shares)...)
	}
	return written
}

// use writes some probes within a time, and returns at once.
func (r *caseRun) use(written []*probe, within time.Duration) {
	if r.varies {
		half := len(written) / 2
		r.probes.readAndWrite(r.choices, written[:half], within)
		written = written[half:]
	}
	r.probes.use(r.choices, written, within)
}

// endFaults ends all faults, and gives each member all groups.
func (r *caseRun) endFaults() {
	r.endBriefFault()
	lacks := func(p place) bool { return p.lacks && p.status == runs }
	if slices.ContainsFunc(r.layout, lacks) && r.choices.IntN(4) > 0 {
		r.openProbeGroups()
		time.Sleep(2 * time.Second)
	}
	for i := range r.members {
		r.endPause(i)
	}
	r.refusing.Store(nil)
	r.calm()
	r.late.Wait()
	if slices.ContainsFunc(r.layout, func(p place) bool { return p.lacks }) {
		time.Sleep(oneOf(r.choices, 0, notice))
		r.openProbeGroups()
	}
}

func (r *caseRun) endBriefFault() {
	if r.endBrief != nil {
		r.endBrief()
		r.endBrief = nil
	}
}

// take takes a step.
func (r *caseRun) take(s step) {
	r.timeline.add(r.simulation, "step %v", s)
	endEarlier := r.endBrief
	r.endBrief = nil
	for i, part := range r.layout.parts(s) {
		if i > 0 {
			time.Sleep(oneOf(r.choices, 500*time.Millisecond, 4*time.Second, 4*time.Second))
		}
		r.takePart(part)
	}
	if endEarlier == nil {
		return
	}
	if s.is("join") { // the handoff follows in a moment
		time.Sleep(time.Second)
	}
	endEarlier()
}

// takePart takes a step that has no parts.
func (r *caseRun) takePart(s step) {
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
	case s.kind == "slow":
		r.endBrief = r.beginSlow(s.member(0))
	case s.kind == "delay":
		r.endBrief = r.beginDelay(s.member(0), s.member(1))
	case s.kind == "late":
		r.endBrief = r.holdBack(s.member(0))
	case s.kind == "close":
		r.closeProbeGroups(r.members[s.member(0)])
	case s.kind == "open":
		r.makeProbeGroups(r.members[s.member(0)], true)
	}
}

// startMember starts a member. It has users at once, even if it reaches none of the others.
func (r *caseRun) startMember(i int) *member {
	time.AfterFunc(time.Second, func() {
		for _, m := range r.running() {
			m.used.Store(true)
		}
	})
	clockError := r.clockError(r.choices) + r.ahead[i]
	return r.start(launch{name: letter(i), ip: ipOf(i), clockError: clockError, lacksProbes: r.layout[i].lacks})
}

func (r *caseRun) crash(i int) {
	r.kill(r.members[i])
	r.endPause(i)
}

// beginPause pauses a member until endPause is called.
func (r *caseRun) beginPause(i int) {
	var p pause
	if r.varies {
		p = pause{frozen: r.choices.IntN(3) == 0, deaf: r.choices.IntN(2) == 0}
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
	var rejecting []netip.Addr
	for i, p := range r.layout {
		if p.rejects {
			rejecting = append(rejecting, ipOf(i))
		}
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
	refuses := func(p simnet.Path) bool {
		return link(p).Cut && (slices.Contains(rejecting, p.From) || slices.Contains(rejecting, p.To))
	}
	r.refusing.Store(&refuses)
	old := r.partitions
	r.partitions = nil
	for _, first := range r.layout.sides()[1:] {
		side := hosts[r.layout[first].side]
		t := &trouble{what: "cut off: " + list(side), members: side, apart: true, link: link}
		r.partitions = append(r.partitions, r.begin(t))
	}
	for _, end := range old {
		end()
	}
}

// checkSides checks that a member stores and serves values if most members of its view run on its
// side. Call it when the members have had the time to notice the last step.
func (r *caseRun) checkSides() {
	for i, p := range r.layout {
		m := r.members[i]
		v := m.authority.View()
		if p.status != runs || !v.IsMember {
			continue
		}
		reached := 0
		for j, other := range r.layout {
			isListed := func(listed view.Member) bool { return peers.IDOf(listed.ID) == r.members[j].authority.ID() }
			reached += oneIf(other.status == runs && other.side == p.side && slices.ContainsFunc(v.Agreed.Last().Members, isListed))
		}
		if 2*reached <= len(v.Agreed.Last().Members) {
			continue
		}
		if err := r.storeAndRead(m); err != nil {
			r.broken("at %.4f, %s has a majority in %s, and its calls return %v", r.now().Seconds(), m.name, m.describeView(), err)
		}
	}
}

// storeAndRead sets and gets some keys of a group without an origin through a member.
func (r *caseRun) storeAndRead(m *member) error {
	return r.probes.groups[0].call(r.simulation, m, func(ctx context.Context, g *node.Group) error {
		for _, suffix := range "abcdef" {
			key := m.name + "/" + string(suffix)
			err := g.Set(ctx, key, node.Value{})
			_, missed := g.Get(ctx, key)
			if err := cmp.Or(err, missed); err != nil {
				return err
			}
		}
		return nil
	})
}
