package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// In this part of a history, each member has a directory for snapshots. At first members restart
// while nothing else is wrong, and no value may be lost. Then restarts come with all other
// troubles.

const (
	// snapshotWait is for how long after its start a member has Gets wait for the other members.
	snapshotWait = 8 * time.Second

	// restoring is how long it may take to restore the values once all members are back.
	restoring = 2 * time.Second
)

// awaitDirectory waits until the killed nodes that had a directory are closed. A real process loses
// its lock at once.
func (s *simulation) awaitDirectory(dir string) {
	for _, m := range s.everyone() {
		if s.snapshots != "" && m.dir == dir {
			<-m.closed
		}
	}
}

// runRestarts runs the part of a history in which members have snapshots.
func (s *simulation) runRestarts() {
	random := s.random(600)
	s.snapshots = s.t.TempDir()
	// A member that draws another weight may get more keys than fit.
	s.fills = !s.differs && random.IntN(4) > 0
	stopMute := s.openMuteHost()
	for i := range 1 + max(random.IntN(min(s.plan.members, 5)), random.IntN(3)) {
		s.start(launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random)})
	}
	s.agree(30 * time.Second)
	if s.fills {
		s.stopFilled(fork(random))
	}
	for i, restart := range []func(*rand.Rand, bool){oneOf(random, s.restart, s.walk), s.walk, oneOf(random, s.restart, s.walk)} {
		time.Sleep(s.notice + time.Second)
		s.writeAll(random)
		s.whileUsed(random, random.IntN(3), func() { restart(fork(random), i == 2) })
		s.agree(time.Minute)
		s.getAll()
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Duration(20+random.IntN(50))*time.Second)
	defer cancel()
	var closes sync.WaitGroup
	closes.Go(func() { s.closeGroups(ctx, s.random(601)) })
	s.whileUsed(random, 1+random.IntN(users/2), func() { s.disturb(ctx, random) })
	closes.Wait()
	s.calm()
	calm := s.now()
	s.agree(2 * time.Minute)
	s.healed = s.now() - calm
	s.getAll()
	for _, m := range s.running() {
		s.stop(m)
	}
	stopMute()
	s.closing.Wait()
}

// writeAll writes most keys, and has the others loaded.
func (s *simulation) writeAll(random *rand.Rand) {
	for _, g := range s.groups {
		for _, k := range g.keys {
			if random.IntN(4) > 0 {
				s.write(random, k)
			}
		}
	}
	s.getAll()
}

// whileUsed has some users call members while a function runs.
func (s *simulation) whileUsed(random *rand.Rand, count int, run func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var all sync.WaitGroup
	for range count {
		own := fork(random)
		all.Go(func() { s.use(ctx, own) })
	}
	run()
	cancel()
	all.Wait()
}

// restart is a time in which some or all members stop and start again.
type restart struct {
	*simulation
	random  *rand.Rand
	stopped []*member
	faulty  bool // members may crash, or lose their snapshots
	unsure  bool // it is not promised that values survive

	filled bool // a group is full, so members keep their names, and have the time to save it

	// Gets do not wait for a member that had gone before the others stopped. That matters if it has
	// saved entries.
	saved        atomic.Bool // a member has not handed over everything
	savedEarlier atomic.Bool // and another one has stopped without it in its view
}

// restart has all members stop and start again, or sometimes only some of them. Unless it is
// faulty, the conditions hold under which all values survive.
func (s *simulation) restart(random *rand.Rand, faulty bool) {
	r := s.newRestart(random, faulty)
	all := random.IntN(4) > 0
	if !all {
		r.stopped = r.stopped[:1+random.IntN(len(r.stopped))]
	}
	hosts := hostsOf(r.stopped)
	defer s.begin(&trouble{what: "a restart of " + list(hosts), members: hosts, ends: true})()
	r.noteLoss()
	back := s.begin(&trouble{what: "values may be on disk only", members: hosts, onDisk: true})
	r.stopAll()
	r.changeOrigins()
	time.Sleep(r.gap(50 * time.Second))
	if r.startAll(back); all {
		s.getAll()
	}
	time.Sleep(s.inTerms(restoring))
	back()
	r.noteLoss()
}

// newRestart returns a restart of all members, in a random order.
func (s *simulation) newRestart(random *rand.Rand, faulty bool) *restart {
	r := &restart{simulation: s, random: random, stopped: s.healthy(), faulty: faulty, unsure: faulty}
	r.shuffle()
	return r
}

func hostsOf(members []*member) (hosts []netip.Addr) {
	for _, m := range members {
		hosts = append(hosts, m.process.ip)
	}
	return hosts
}

func (r *restart) shuffle() {
	r.random.Shuffle(len(r.stopped), func(i, j int) { r.stopped[i], r.stopped[j] = r.stopped[j], r.stopped[i] })
}

// gap draws a time that is mostly much shorter than most.
func (r *restart) gap(most time.Duration) time.Duration {
	return time.Duration(r.random.Int64N(int64(most) / []int64{1, 10, 1000}[r.random.IntN(3)]))
}

// fails draws whether a fault happens.
func (r *restart) fails(oneIn int) bool { return r.random.IntN(oneIn) == 0 && r.faulty }

// noteLoss notes that all replicas of any value may be gone, unless it is promised that they
// survive.
func (r *restart) noteLoss() {
	if r.unsure {
		r.noteLossOfAll()
	}
}

// stopAll has the members stop at once, nearly at once, or one after the other.
func (r *restart) stopAll() {
	var leaves sync.WaitGroup
	how := r.random.IntN(4)
	for _, m := range r.stopped {
		if r.saved.Load() && len(m.Members()) < len(r.stopped) {
			r.savedEarlier.Store(true)
		}
		stop := r.drawStop(m)
		switch how {
		case 0:
			leaves.Go(stop)
		case 1:
			leaves.Go(stop)
			time.Sleep(r.gap(200 * time.Millisecond))
		default:
			stop()
			r.writeSome()
			time.Sleep(r.gap(10 * time.Second))
		}
	}
	leaves.Wait()
}

// drawStop draws how a member stops.
func (r *restart) drawStop(m *member) func() {
	if r.fails(8) {
		return func() { r.kill(m) }
	}
	within, loses := 15*time.Second, r.fails(8)
	if r.random.IntN(3) == 0 && !r.filled { // too short to hand over
		within = time.Duration(1+r.random.IntN(1000)) * time.Microsecond
	}
	return func() {
		r.end(m)
		defer r.begin(&trouble{what: fmt.Sprintf("%s leaves within %v", m.name, within), members: []netip.Addr{m.process.ip}})()
		ctx, cancel := context.WithTimeout(r.t.Context(), within)
		defer cancel()
		if err := m.Leave(ctx); err != nil {
			r.timeline.add(r.simulation, "%s has left: %v", m.name, err)
			r.saved.Store(true)
		}
		r.stop(m)
		if loses {
			r.timeline.add(r.simulation, "%s loses its snapshot", m.name)
			if err := os.RemoveAll(filepath.Join(r.snapshots, m.dir)); err != nil {
				r.t.Error(err)
			}
		}
	}
}

// writeSome writes a few keys, if a member has users.
func (r *restart) writeSome() {
	for range r.random.IntN(4) {
		if g := r.groups[r.random.IntN(len(r.groups))]; len(r.usable()) > 0 {
			r.write(r.random, g.keys[r.random.IntN(keysOfGroup)])
		}
	}
}

// changeOrigins gives some keys a new state, and tells no member. Only the TTL ends their values.
func (r *restart) changeOrigins() {
	for _, g := range r.groups {
		for _, k := range g.keys {
			if g.origin && g.cfg.TTL > 0 && r.random.IntN(3) == 0 {
				k.writing <- struct{}{}
				k.next(false, false)
				<-k.writing
			}
		}
	}
}

// startAll starts the members in any order. If they all start soon, it calls back after the first
// one: Gets must wait for the values then.
func (r *restart) startAll(back func()) {
	r.shuffle()
	soon := r.random.IntN(2) == 0
	waits := soon && len(r.running()) == 0 && !r.unsure && !r.savedEarlier.Load()
	for i, old := range r.stopped {
		if i == 0 && waits {
			back()
		}
		r.startAgain(old)
		switch {
		case i == len(r.stopped)-1:
		case soon:
			time.Sleep(r.gap(snapshotWait / 2 / time.Duration(len(r.stopped))))
		default:
			r.writeSome()
			time.Sleep(r.gap(2 * snapshotWait))
		}
	}
}

// startAgain starts the next process of a member. Some get a new name and address, as a pod does.
func (r *restart) startAgain(old *member) {
	how := launch{name: old.name, ip: old.process.ip}
	if r.random.IntN(6) == 0 && !r.filled {
		how = r.newHost()
	}
	how.dir, how.clockError = old.dir, old.process.clockError
	r.start(how)
}

// addMember starts a new member, which has no snapshot.
func (r *restart) addMember() {
	how := r.newHost()
	how.clockError = r.clockError(r.random)
	r.start(how)
}

// newHost returns a name and an address that no member has had.
func (s *simulation) newHost() launch {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hosts++
	return launch{name: fmt.Sprintf("n%d", 100+s.hosts), ip: ipOf(100 + s.hosts)}
}

// The member has not seen the last versions of the other one, so its removal has a lower version.
func TestARemovalWithASlowClockOutlastsASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.groups, s.snapshots = nil, t.TempDir()
		slow, fast := launch{name: "n0", ip: ipOf(0)}, launch{name: "n1", ip: ipOf(1), clockError: 5 * time.Minute}
		s.add(slow, node.GroupConfig{})
		s.add(fast, node.GroupConfig{})
		s.agree(30 * time.Second)
		s.leave(s.members[0])
		time.Sleep(10 * time.Second)
		for _, key := range []string{"removed", "kept"} {
			s.must(s.group(1, "kept").Set(t.Context(), key, node.Value{Data: []byte("0")}))
		}
		s.leave(s.members[1])
		s.add(slow, node.GroupConfig{})
		defer s.stop(s.members[2])
		s.must(s.group(2, "kept").Remove(t.Context(), "removed"))
		s.add(fast, node.GroupConfig{})
		defer s.stop(s.members[3])
		time.Sleep(restoring)
		s.want(3, "kept", []string{"removed"}, "")
		s.want(3, "kept", []string{"kept"}, "0")
	})
}

// playWithSnapshots runs a script whose members have snapshots. It begins without any member.
func playWithSnapshots(t *testing.T, run func(*script)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.groups, s.snapshots = nil, t.TempDir()
		defer s.stopAll()
		run(s)
	})
}

// n1 returns with a higher weight, and owns keys that only n0 has saved. n0 still holds all keys,
// so none is a stray. It must send them before Gets stop waiting for the restore.
func TestRestoreSendsEntriesAtOnceAfterAChangeOfWeight(t *testing.T) {
	playWithSnapshots(t, func(s *script) {
		start := func(weight int) {
			s.add(launch{name: "n1", ip: ipOf(1), weight: weight}, node.GroupConfig{})
			s.add(launch{name: "n0", ip: ipOf(0)}, node.GroupConfig{Replicas: 2})
		}
		start(1)
		s.fill()
		s.leaveTogether()

		start(5)
		s.want(2, "kept", s.keys[:1], "0") // it waits for the restore
		time.Sleep(500 * time.Millisecond)
		for _, key := range s.ownedBy(2) {
			if _, ok := hook.Of(s.group(2, "loaded")).Held(key); !ok {
				s.t.Fatalf("the owner lacks %q", key)
			}
		}
	})
}

// The member joins only after it has made its groups, so these must not wait for the others.
func TestAFileThatWaitsForOthersDoesNotDelayTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.groups, s.snapshots = nil, t.TempDir()
		first := launch{name: "n0", ip: ipOf(0)}
		defer s.stopAll()
		s.add(first, node.GroupConfig{Replicas: 2})
		s.add(launch{name: "n1", ip: ipOf(1)}, node.GroupConfig{Replicas: 2})
		s.agree(30 * time.Second)
		s.must(s.group(0, "kept").Set(t.Context(), "key", node.Value{Data: []byte("0")}))
		s.leaveTogether()
		s.add(first, node.GroupConfig{})
		s.leave(s.members[2])
		began := s.now()
		if s.add(first, node.GroupConfig{}); s.now()-began > time.Second {
			t.Errorf("the start has taken %v", s.now()-began)
		}
	})
}

// n1 learns of the Set from the log of n0. By its slow clock, that is a write after its start.
func TestASetDoesNotReplaceItsOwnValueInASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.groups, s.snapshots = nil, t.TempDir()
		fast, slow := launch{name: "n0", ip: ipOf(0), clockError: 5 * time.Minute}, launch{name: "n1", ip: ipOf(1)}
		defer s.stopAll()
		for i, how := range []launch{slow, fast} {
			s.add(how, node.GroupConfig{})
			s.must(s.group(i, "kept").Set(t.Context(), "key", node.Value{Data: []byte(how.name)}))
			time.Sleep(10 * time.Second)
			s.leave(s.members[i])
		}
		s.add(slow, node.GroupConfig{})
		n0 := s.start(fast)
		time.Sleep(restoring) // they meet before the group is restored
		s.members = append(s.members, n0)
		_, err := n0.NewGroup("kept", node.GroupConfig{})
		s.must(err)
		time.Sleep(restoring)
		s.want(3, "kept", []string{"key"}, "n0")
	})
}

func TestASnapshotThatCannotBeRestoredFailsNoGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.useDefaults()
		s.snapshots = t.TempDir()
		defer s.stopAll()
		startBoth := func() {
			s.add(launch{name: "n0", ip: ipOf(0)}, node.GroupConfig{Replicas: 2})
			s.add(launch{name: "n1", ip: ipOf(1)}, node.GroupConfig{Replicas: 2})
			s.agree(30 * time.Second)
		}
		startBoth()
		s.must(s.group(0, "kept").Set(t.Context(), "key", node.Value{Data: []byte("0")}))
		s.leaveTogether()
		s.must(os.RemoveAll(filepath.Join(s.snapshots, "n1")))

		startBoth()
		time.Sleep(restoring)
		s.want(2, "kept", []string{"key"}, "")
		s.want(3, "kept", []string{"key"}, "")
	})
}

// leaveTogether shuts all members down at once.
func (s *simulation) leaveTogether() {
	var leaves sync.WaitGroup
	for _, m := range s.running() {
		leaves.Go(func() { s.leave(m) })
	}
	leaves.Wait()
}
