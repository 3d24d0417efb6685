package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// In this part of a history, members join, leave and restart, and nothing fails. Such changes are
// no troubles here, so the model judges all calls and loads like those of a cluster at rest. The
// exceptions are a load that is still running, and a short deadline: see repeatsOvertaken and
// wasHurried.

const (
	gracefulSteps = 6
	keysOfDeploy  = 48 // in each group

	// lastPeek is for how long after a change a new owner may still ask the previous ones.
	lastPeek = 5 * time.Second

	// longestPeek is how long before its own load a new owner may have asked the previous one.
	longestPeek = 250 * time.Millisecond
)

// deploy is a cluster whose members change gracefully.
type deploy struct {
	*simulation
	random *rand.Rand
	kept   *group // has no origin
	warm   *group // all its keys are loaded before the first change, and never written
	cold   *group // its first keys are written, and the others are first loaded during the changes
}

// runGraceful runs the part of a history that has only graceful changes.
func (s *simulation) runGraceful() {
	d := s.newDeploy()
	defer s.stopAll()
	defer d.watchLeases()()
	unloaded := d.cold.keys[keysOfGroup:]
	for keys := range slices.Chunk(unloaded, len(unloaded)/gracefulSteps) {
		d.whileUsed(keys, func() {
			oneOf(d.random, d.scaleOut, d.scaleIn, d.scaleBoth, d.roll, d.roll)()
			d.pause()
		})
	}
	d.check()
}

// watchLeases checks each millisecond that no member that stays has lost its lease.
func (d *deploy) watchLeases() (stop func()) {
	ctx, stop := context.WithCancel(d.t.Context())
	d.closing.Go(func() {
		hadLease := make(map[*member]bool)
		for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			for _, m := range d.running() {
				hasLease := m.authority.Serves()
				if hadLease[m] && !hasLease {
					d.broken("at %.4f, a planned change has cost %s its lease: %s", d.now().Seconds(), m.name, m.describeView())
				}
				hadLease[m] = hasLease
			}
		}
	})
	return stop
}

// newDeploy starts some members, and fills their groups.
func (s *simulation) newDeploy() *deploy {
	d := &deploy{simulation: s, random: s.random(3300)}
	s.graceful, s.groups, s.tally = true, nil, gracefulTallies
	s.cancels = false // cancellations have exceptions of their own
	d.kept = d.addGroup("kept", false)
	d.warm = d.addGroup("warm", true)
	d.cold = d.addGroup("cold", true)
	d.warm.keys[0].next(false, false) // a missing key would be loaded for each Get
	d.cold.uncounted = true

	s.distance = oneOf(d.random, 0, time.Millisecond, 10*time.Millisecond)
	s.timeline.add(s, "each packet takes %v more", s.distance)
	for i := range 1 + d.random.IntN(4) {
		s.start(launch{name: fmt.Sprint("n", i), ip: ipOf(i), clockError: s.clockError(d.random)})
	}
	s.agree(30 * time.Second)
	time.Sleep(s.inTerms(2 * time.Second)) // no member counts as just joined
	for i := range keysOfDeploy {
		s.writeOnly(d.random, d.kept.keys[i], false)
		d.getAnywhere(d.warm.keys[i])
	}
	time.Sleep(2 * longestPeek) // no load during the first change counts as overlapping these
	d.cold.setMood(oneOf(d.random, healthy, slow))
	return d
}

// addGroup adds a group in which nothing expires or is evicted.
func (d *deploy) addGroup(name string, origin bool) *group {
	g := &group{s: d.simulation, name: name, index: len(d.groups), origin: origin}
	g.random, g.loading = fork(d.random), fork(d.random)
	g.many = origin && d.random.IntN(3) == 0
	for len(g.variants) == 0 || (d.differs && len(g.variants) < 3) {
		g.variants = append(g.variants, node.GroupConfig{
			Replicas: oneOf(d.random, 1, 1, 2, 3), HotTTL: oneOf(d.random, 0, time.Second, -1),
			LoadTimeout: loadTimeout, MaxBytes: 1 << 20,
		})
	}
	g.cfg = g.variants[0]
	g.growKeys(keysOfDeploy)
	d.groups = append(d.groups, g)
	return g
}

// getAnywhere gets a key at any member, and waits for the answer.
func (d *deploy) getAnywhere(k *key) {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	_ = d.callGet(ctx, call{key: k, at: oneOf(d.random, d.usable()...), patience: patience})
}

// whileUsed has callers use the groups while a step runs, and has some keys loaded.
func (d *deploy) whileUsed(unloaded []*key, step func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	for range 3 {
		own := fork(d.random)
		callers.Go(func() { d.use(ctx, own) })
	}
	for _, k := range unloaded {
		own := fork(d.random)
		callers.Go(func() { d.stampede(ctx, own, k) })
	}
	step()
}

// use has one caller get and write keys until ctx ends. Each key is rarely used, so that calls do
// not repair all that a handoff has missed.
func (d *deploy) use(ctx context.Context, random *rand.Rand) {
	for ctx.Err() == nil && !d.t.Failed() {
		at := oneOf(random, d.usable()...)
		keys := oneOf(random, d.kept, d.warm).keys
		switch n := random.IntN(20); {
		case n == 0:
			d.write(random, oneOf(random, d.cold.keys[:keysOfGroup]...))
		case n < 3:
			d.write(random, oneOf(random, d.kept.keys...))
		case n < 5:
			some := keys[random.IntN(len(keys)-keysOfGroup):][:keysOfGroup]
			d.callGetMany(d.t.Context(), call{at: at, patience: patience}, some)
		default:
			d.get(random, at, oneOf(random, keys...))
		}
		sleep(ctx, durationBelow(random, 200*time.Millisecond))
	}
}

// stampede has several members get a key that was never loaded, at some moment of a step.
func (d *deploy) stampede(ctx context.Context, random *rand.Rand, k *key) {
	sleep(ctx, durationBelow(random, oneOf(random, 50*time.Millisecond, time.Second, 3*time.Second)))
	var gets sync.WaitGroup
	defer gets.Wait()
	for range 2 {
		d.getAround(&gets, random, k)
		time.Sleep(durationBelow(random, 50*time.Millisecond))
	}
}

// pause lets some time pass. It is mostly too short for the handoffs to end.
func (d *deploy) pause() {
	time.Sleep(durationBelow(d.random, oneOf(d.random, 10*time.Millisecond, time.Second, 5*time.Second)))
}

func (d *deploy) scaleOut() { together(d.random, d.someJoins()...) }

func (d *deploy) scaleIn() { together(d.random, d.someLeaves()...) }

func (d *deploy) scaleBoth() { together(d.random, append(d.someJoins(), d.someLeaves()...)...) }

// someJoins returns the starts of up to three members.
func (d *deploy) someJoins() []func() {
	room := d.plan.members + 1 - len(d.running())
	return d.joins(d.random, min(1+d.random.IntN(3), room))
}

// someLeaves returns the leaves of any members but one.
func (d *deploy) someLeaves() (changes []func()) {
	for _, m := range d.shuffled()[1:] {
		if len(changes) == 0 || d.random.IntN(2) == 0 {
			changes = append(changes, func() { d.leave(m) })
		}
	}
	return changes
}

func (d *deploy) shuffled() []*member {
	members := d.running()
	d.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members
}

// roll replaces all members, one or several at a time. With a surge, a member leaves as soon as its
// successor has joined. Without one, it leaves first, and its successor may have its name.
func (d *deploy) roll() {
	members := d.shuffled()
	atOnce := 1 + d.random.IntN(min(len(members), 3))
	surges := atOnce == len(members) || d.random.IntN(2) == 0
	keepsNames := !surges && d.random.IntN(2) == 0
	for some := range slices.Chunk(members, atOnce) {
		var changes []func()
		for _, old := range some {
			next := d.newHost()
			if keepsNames {
				next = launch{name: old.name, ip: old.process.ip}
			}
			next.clockError, next.inWave = d.clockError(d.random), true
			changes = append(changes, func() { d.replace(old, next, surges) })
		}
		together(d.random, changes...)
		d.pause()
	}
}

func (d *deploy) replace(old *member, next launch, surges bool) {
	if surges {
		d.start(next)
		d.leave(old)
		return
	}
	d.leave(old)
	d.start(next)
}

// check gets each key once the handoffs must have ended, and judges all loads.
func (d *deploy) check() {
	d.agree(time.Minute)
	time.Sleep(lastPeek)
	for _, g := range d.groups {
		for _, k := range g.keys {
			d.getAnywhere(k)
		}
	}
	d.judgeLoads()
}

// repeatsOvertaken reports whether a key is loaded again because a change has overtaken one of the
// two loads: see "Singleflight and load shedding" in docs/trust.md.
func (s *simulation) repeatsOvertaken(last, again *load) bool {
	overlap := again.began <= last.ended+longestPeek
	return s.wasOvertaken(last) || (overlap && s.wasOvertaken(again))
}

// wasOvertaken reports whether a load ran during a graceful change or within a term after it, and
// its member was joining, was the only one, or has lost the key.
func (s *simulation) wasOvertaken(l *load) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.changes, func(t *trouble) bool {
		meets := !t.ends && (t.concerns(l.at.process.ip) || s.stayedLocked(t, l.ended) <= 1)
		return t.during(l.began-s.inTerms(time.Second), l.ended) && (meets || l.elsewhere)
	})
}

// wasHurried reports whether a load began during a graceful change, and a caller had then spent
// half of its time. It reads through instead of waiting for the new owner: see "Fault isolation" in
// docs/trust.md. k.mu is held.
func (k *key) wasHurried(l *load) bool {
	s := k.group.s
	isLate := func(c call) bool {
		return c.patience < patience && c.began+c.patience/2-late <= l.began && l.began <= c.ended+longestPeek
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	isRunning := func(t *trouble) bool { return t.during(l.began-longestPeek, l.began) }
	return slices.ContainsFunc(k.gets, isLate) && slices.ContainsFunc(s.changes, isRunning)
}

// stayedLocked counts the members that had joined before a change, and still ran at its end, or at
// a time if that is earlier. If the others leave during a join, the joiner meets a lone member.
func (s *simulation) stayedLocked(t *trouble, at time.Duration) (count int) {
	for _, m := range s.members {
		if !s.isAlone(m, t.from) && m.endedAt() > min(t.until, at) {
			count++
		}
	}
	return count
}

func TestAJoinExcusesARunningLoadOnlyIfItsMemberIsLeftAlone(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newSimulation(t, 1)
			s.groups, s.graceful = nil, true
			s.distance = 10 * time.Millisecond
			defer s.stopAll()
			stays := s.start(launch{name: "n0", ip: ipOf(0)})
			other := s.start(launch{name: "n1", ip: ipOf(1)})
			time.Sleep(notice)

			l := &load{at: stays, began: s.now()}
			var join sync.WaitGroup
			join.Go(func() { s.start(launch{name: "n2", ip: ipOf(2)}) })
			time.Sleep(time.Millisecond)
			if leaves {
				s.leave(other)
			}
			join.Wait()
			l.ended = s.now()
			if got := s.wasOvertaken(l); got != leaves {
				t.Errorf("the other member leaves: %v; the load may be repeated: %v", leaves, got)
			}
		})
	}
}

// A purge behind the model's back stands for a handoff that loses entries.
func TestAGracefulHistoryExcusesNeitherALossNorASecondLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSimulation(t, 1).newDeploy()
		defer d.stopAll()
		d.roll()
		at := d.running()[0]
		for _, g := range []*group{d.kept, d.warm} {
			if err := at.groups[g.index].Load().Purge(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		lost := call{key: d.kept.keys[0], at: at, began: d.now(), ended: d.now(), patience: patience}
		if d.wrong(lost, node.Value{}, node.ErrNotFound) == nil {
			t.Error("a lost value is excused")
		}
		d.getAnywhere(d.warm.keys[0])
		if d.warm.keys[0].wrongLoad() == nil {
			t.Error("a second load is excused")
		}
	})
}

func TestTheFirstJoinReloadsNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &deploy{simulation: newSimulation(t, 1)}
		d.random, d.distance = d.simulation.random(1), 10*time.Millisecond
		d.groups, d.graceful = nil, true
		keys := d.addGroup("warm", true).keys
		defer d.stopAll()
		d.start(launch{name: "n0", ip: ipOf(0)})
		time.Sleep(notice)
		for _, k := range keys {
			d.getAnywhere(k)
		}
		time.Sleep(notice)
		joiner := d.start(launch{name: "n1", ip: ipOf(1)})
		var gets sync.WaitGroup
		for _, k := range keys {
			gets.Go(func() { _ = d.callGet(t.Context(), call{key: k, at: joiner, patience: patience}) })
			time.Sleep(time.Millisecond)
		}
		gets.Wait()
		d.judgeLoads()
	})
}
