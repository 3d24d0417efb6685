package simulation_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// These tests damage all keys of a cluster that has settled. The convergence check must report
// each, except those for which an exception has its evidence.

// damaged is a case, and the probes that the check must excuse after it.
type damaged struct {
	name    string
	excused func(*caseRun, *probe) bool // nil: none
	ahead   time.Duration               // the check takes the clock of a for so much ahead
}

func TestStaleExcuseNeedsHolderCrashInPartition(t *testing.T) {
	throughB := func(_ *caseRun, p *probe) bool { return p.by.name == "b" }
	onlyAtB := func(r *caseRun, p *probe) bool {
		past := r.probes.evidence()
		isLate := p.ended > r.members[1].endedAt()-exchangeTime
		return past.holdersDied(p) && (!p.group.origin || isLate)
	}
	for _, d := range testenv.First(2, []damaged{
		{name: "2.partition-a"},
		{name: "2.partition-a.crash-b", excused: throughB},
		{name: "2.partition-a.leave-b", excused: throughB}, // it has nobody to pass its journal to
		{name: "3.partition-a.leave-b"},
		{name: "2.partition-a.heal.crash-b"},
		{name: "3.partition-a.crash-b", excused: onlyAtB}, // c knows that a has missed writes
		{name: "3.crash-a"},
		{name: "3.pause-a.crash-b"},
	}) {
		t.Run(d.name, func(t *testing.T) {
			d.check(t, probeStale, func(p *probe) bool { return p.confirmed && hadNoticed(p) }, setTo(oldValue))
		})
	}
}

func TestClockSkewExcusesOnlySetsWithinSkew(t *testing.T) {
	testenv.Long(t)
	setThroughB := func(_ *caseRun, p *probe) bool { return p.by.name == "b" && !p.group.origin }
	for _, d := range []damaged{
		{name: "2.partition-a", ahead: time.Minute, excused: setThroughB},
		{name: "2.partition-a", ahead: time.Second},
		{name: "2.join-a", ahead: time.Minute},
	} {
		t.Run(fmt.Sprint(d.name, "/", d.ahead), func(t *testing.T) {
			d.check(t, probeStale, func(p *probe) bool { return p.confirmed && hadNoticed(p) }, setTo(oldValue))
		})
	}
}

// hadNoticed reports whether the members had noticed the first step of a case before a write. Until
// then, a write on one side of a partition may still have an owner on the other one.
func hadNoticed(p *probe) bool { return p.began > p.by.from+long+notice }

func TestALostValueIsExcusedOnlyIfAllItsHoldersCrashed(t *testing.T) {
	onlyAtA := func(r *caseRun, p *probe) bool {
		return p.group.replicas == 1 && r.probes.rings.of[r.members[0]][0].holders(p)[0] == "a"
	}
	for _, d := range testenv.First(2, []damaged{
		{name: "3.partition-a"},
		{name: "3.crash-a", excused: onlyAtA},
		{name: "3.pause-a"},
		{name: "3.leave-a.leave-b"},
		{name: "3.partition-ab.heal.crash-a", excused: onlyAtA},
	}) {
		t.Run(d.name, func(t *testing.T) {
			d.check(t, probeLost, func(p *probe) bool { return p.by == nil && !p.group.origin }, removeProbe)
		})
	}
}

// The member lives for less than the time between two looks at the rings.
func TestCrashedJoinerExcusesOnlyUnreplicatedKeys(t *testing.T) {
	runPart(t, 1, func(s *simulation) {
		defer s.stopAll()
		r := startCase(s, smallCase{size: 2})
		time.Sleep(time.Millisecond)
		joiner := s.start(launch{name: "c", ip: ipOf(2)})
		time.Sleep(ringsEvery / 2)
		isOnlyHolder := make(map[*probe]bool)
		for _, p := range r.probes.probes {
			isOnlyHolder[p] = p.group.replicas == 1 && joiner.Owners(p.group.name, p.key, 1)[0].Name == joiner.name
		}
		s.kill(joiner)
		if result := r.probes.check(); result.mayBeLost == 0 {
			s.t.Error("the crash excuses no loss")
		}
		past := r.probes.evidence()
		for _, p := range r.probes.probes {
			if got, want := past.excusesLoss(p), isOnlyHolder[p] && !p.group.origin; got != want {
				s.t.Errorf("the loss of %v is excused: %v, want %v", p, got, want)
			}
		}
	})
}

func TestAnOverflowLosesAJournalOnlyAtTheStartOfAnAbsence(t *testing.T) {
	c := mustParseCase(t, "3.pause-a.crash-b")
	runPart(t, c.seed(), func(s *simulation) {
		defer s.stopAll()
		r := c.play(s)
		r.probes.settle()
		past, paused := r.probes.evidence(), r.members[0]
		away := past.awaySince(paused, 0, s.now())
		for after, want := range map[time.Duration]bool{-4 * time.Second: false, 0: true, 2 * notice: false} {
			s.journalFills = []*trouble{{from: away + after, until: away + after}}
			if got := past.lostJournal(paused, away, s.now()); got != want {
				s.t.Errorf("an overflow %v after the start excuses a loss: %v, want %v", after, got, want)
			}
		}
	})
}

func TestAValueThatNobodyWroteIsNeverExcused(t *testing.T) {
	damaged{name: "2.partition-a.crash-b"}.check(t, probeUnreadable, func(*probe) bool { return true }, setTo("other"))
}

// damage changes a key behind the back of the convergence check.
type damage func(ctx context.Context, g *node.Group, key string) error

func setTo(value string) damage {
	return func(ctx context.Context, g *node.Group, key string) error {
		return g.Set(ctx, key, node.Value{Data: []byte(value)})
	}
}

func removeProbe(ctx context.Context, g *node.Group, key string) error { return g.Remove(ctx, key) }

// check plays the case, damages some probes, and compares the findings with those that are due.
func (d damaged) check(t *testing.T, want verdict, chosen func(*probe) bool, apply damage) {
	t.Helper()
	c := mustParseCase(t, d.name)
	runPart(t, c.seed(), func(s *simulation) {
		defer s.stopAll()
		r := c.play(s)
		r.probes.settle()
		r.members[0].process.clockError = d.ahead
		due := make([]verdict, len(r.probes.probes))
		for _, p := range r.probes.probes {
			if !chosen(p) {
				continue
			}
			err := p.group.call(s, s.running()[0], func(ctx context.Context, g *node.Group) error { return apply(ctx, g, p.key) })
			if err != nil {
				s.t.Fatal(err)
			}
			if d.excused == nil || !d.excused(r, p) {
				due[p.index] = want
			}
		}
		_, findings := r.probes.judgeAll()
		found := make([]verdict, len(due))
		for _, f := range findings {
			found[f.probe.index] = f.verdict
		}
		for _, p := range r.probes.probes {
			if found[p.index] != due[p.index] {
				s.t.Errorf("%v is reported as %v, want %v\n%s", p, found[p.index], due[p.index], r.probes.evidence().describe(p))
			}
		}
		if len(findings) == 0 {
			s.t.Error("the check has not failed")
		}
	})
}

// The writer is unreached, and the only other member on its side orders the write while it leaves.
func TestOwnerLeavingEmptySideExcusesStaleValue(t *testing.T) {
	const second = time.Second
	for began, want := range map[time.Duration]bool{21 * second: true, 26 * second: false} {
		away, leaver := &member{name: "away"}, &member{name: "leaver"}
		writer := &member{name: "writer", wrong: "unreached"}
		members := []*member{away, leaver, writer}
		for i, m := range members {
			m.process = &process{ip: ipOf(i)}
			m.met.Store(1)
		}
		leaver.ending.Store(true)
		leaver.until.Store(int64(20 * second))
		s := &simulation{notice: notice, troubles: []*trouble{
			{members: []netip.Addr{away.process.ip}, apart: true, from: 10 * second, until: 30 * second},
			{members: []netip.Addr{leaver.process.ip}, ends: true, from: 20 * second, until: 25 * second},
		}}
		only := func(name string) []ringSpan {
			return []ringSpan{{&ring{names: []string{name}, owners: [][]string{{name}}}, 0, ongoing}}
		}
		rings := &ringLog{
			of:  map[*member][]ringSpan{away: only("away"), leaver: only("leaver"), writer: only("leaver")},
			met: []time.Duration{5 * second, 40 * second},
		}
		rings.settled = rings.met
		p := &probe{group: &probeGroup{replicas: 1, origin: true}, by: writer, confirmed: true}
		p.began, p.ended = began, began+second
		if got := (evidence{rings, s, members, []*probe{p}}).excusesStale(p); got != want {
			t.Errorf("a write at %v is excused: %v, want %v", began, got, want)
		}
	}
}

func TestARemovedKeyMayBeHiddenOnlyByAHolderThatWasAway(t *testing.T) {
	const second = time.Second
	away, writer, bystander := &member{name: "away"}, &member{name: "writer"}, &member{name: "bystander"}
	members := []*member{away, writer, bystander}
	spans := []ringSpan{{&ring{names: namesOf(members), owners: [][]string{namesOf(members)}}, 0, ongoing}}
	rings := &ringLog{of: make(map[*member][]ringSpan), met: []time.Duration{5 * second, 40 * second}}
	rings.settled = rings.met
	for i, m := range members {
		m.process = &process{ip: ipOf(i)}
		m.met.Store(1)
		rings.of[m] = spans
	}
	paused := []netip.Addr{away.process.ip, bystander.process.ip}
	s := &simulation{notice: notice, troubles: []*trouble{
		{members: paused, apart: true, pause: &pause{}, from: 10 * second, until: 30 * second},
	}}
	for name, example := range map[string]struct {
		doubting []*member
		began    time.Duration
		isSet    bool
		want     bool
	}{
		"it has missed the removal": {[]*member{away}, 20 * second, false, true},
		"it was back":               {[]*member{away}, 50 * second, false, false},
		"it has had the removal":    {[]*member{writer}, 20 * second, false, false},
		"it is no holder":           {[]*member{bystander}, 20 * second, false, false},
		"nobody is in doubt":        {nil, 20 * second, false, false},
		"the writer has a value":    {[]*member{away}, 20 * second, true, false},
	} {
		p := &probe{group: &probeGroup{replicas: 2}, by: writer, confirmed: true, isSet: example.isSet}
		p.began, p.ended = example.began, example.began+second
		if got := (evidence{rings, s, members, []*probe{p}}).excusesHiding(p, example.doubting); got != example.want {
			t.Errorf("%s: hiding is excused: %v, want %v", name, got, example.want)
		}
	}
}
