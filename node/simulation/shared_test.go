package simulation_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

// In this part of a history, callers share keys. At first all members answer, and the calls on each
// key must be linearizable: see linear_test.go. Then anything may go wrong: see once_test.go.
//
// The calls come in rounds. In a round, some callers use a group at once. When they are done, all
// members get the keys, and these Gets overlap no write. Rounds keep the search for an order short,
// and a finding too. Members join, leave and make groups regardless of the rounds.

const (
	sharedGroups = 2
	rounds       = 60
	fullBytes    = 1 << 20 // MaxBytes of a full group
)

// sharedKeys are the keys of each group. Callers prefer the first ones.
var sharedKeys = []string{"a/0", "a/1", "b/0"}

// sharedGroup is a group without an origin whose keys many callers write at once.
type sharedGroup struct {
	name     string
	index    int
	variants variants
	partial  bool // only some members have it
	full     bool // other keys push the shared ones out of the members' memory

	counter atomic.Int64 // numbers the beginnings and ends of calls, and makes values unique

	mu      sync.Mutex
	round   int                     // guarded by mu
	calls   map[string][]*operation // guarded by mu; by key
	lastCAS map[string]uint64       // guarded by mu; by key
	failed  []*operation            // guarded by mu; the writes of this round that failed
}

func newSharedGroup(index int, random *rand.Rand) *sharedGroup {
	return &sharedGroup{
		name: fmt.Sprintf("shared%d", index), index: index, partial: index > 0 && random.IntN(3) > 0,
		variants: variants{{
			Replicas: []int{1, 1, 2, 3}[random.IntN(4)], LoadTimeout: loadTimeout,
			HotTTL: []time.Duration{0, 0, time.Second, -1}[random.IntN(4)],
		}},
		calls: make(map[string][]*operation), lastCAS: make(map[string]uint64),
	}
}

func (g *sharedGroup) String() string {
	return fmt.Sprintf("group %s: %d replicas, hot TTL %v, only on some members %v, full %v",
		g.name, g.variants[0].Replicas, g.variants[0].HotTTL, g.partial, g.full) + g.variants.String()
}

// runShared runs the part of a history in which callers share keys.
func (s *simulation) runShared() {
	random := s.random(300)
	stopMute := s.openMuteHost()
	for i := range sharedGroups {
		s.shared = append(s.shared, newSharedGroup(i, random))
	}
	if g := s.shared[0]; s.random(304).IntN(3) == 0 {
		g.full, g.variants[0].MaxBytes = true, fullBytes
	}
	if random := s.random(703); s.differs {
		for _, g := range s.shared {
			g.variants = append(g.variants, g.drawVariant(random))
		}
	}
	s.begin(s.unevenDelay([]time.Duration{0, 2, 20, 60}[random.IntN(4)] * time.Millisecond))
	if random.IntN(4) == 0 {
		s.begin(lostSegments(0.005 + 0.03*random.Float64()))
	}
	for range 2 + random.IntN(3) {
		s.startShared(random)
	}
	s.agree(30 * time.Second)
	time.Sleep(s.notice) // from now on, the starts explain no failure
	s.playRounds(s.random(301), s.random(302))
	s.judgeOrder()
	s.calm()
	if random := s.random(303); random.IntN(2) == 0 && !s.t.Failed() {
		s.appendInTrouble(random)
	}
	for _, m := range s.running() {
		s.stop(m)
	}
	stopMute()
	s.closing.Wait()
}

// unevenDelay gives the way from each host to each other one a delay of its own.
func (s *simulation) unevenDelay(most time.Duration) *trouble {
	return &trouble{what: fmt.Sprintf("up to %v between members", most), harmless: true, link: func(p simnet.Path) simnet.Link {
		from, to := p.From.As4(), p.To.As4()
		way := uint64(binary.BigEndian.Uint32(from[:]))<<32 | uint64(binary.BigEndian.Uint32(to[:]))
		return simnet.Link{Delay: time.Duration(s.random(way).Int64N(int64(most) + 1))}
	}}
}

// lostSegments has all members lose a share of HTTP's segments.
func lostSegments(loss float64) *trouble {
	return &trouble{what: fmt.Sprintf("%.1f%% of HTTP's segments are lost", 100*loss), link: func(p simnet.Path) simnet.Link {
		if p.Port != httpPort {
			return simnet.Link{}
		}
		return simnet.Link{Loss: loss}
	}}
}

// playRounds plays all rounds. In most histories, the cluster changes meanwhile, by one call of
// changeMembers at a time.
func (s *simulation) playRounds(calls, changes *rand.Rand) {
	var changing atomic.Bool
	var change sync.WaitGroup
	stable := changes.IntN(4) == 0
	for i := 0; i < rounds && !s.t.Failed(); i++ {
		g, own := s.shared[calls.IntN(sharedGroups)], fork(changes)
		switch n := own.IntN(10); {
		case stable, changing.Load():
		case n == 0 && g.partial:
			s.closeShared(own, g)
		case n < 4:
			changing.Store(true)
			change.Go(func() {
				defer changing.Store(false)
				time.Sleep(time.Duration(own.IntN(50_000)) * time.Microsecond)
				s.changeMembers(own)
			})
		}
		s.playRound(fork(calls), g)
		time.Sleep(time.Duration(calls.IntN(1+calls.IntN(400))) * time.Millisecond)
	}
	change.Wait()
	for _, g := range s.shared { // the last change must not lose anything either
		s.playRound(fork(calls), g)
	}
}

// fork returns a source of choices for another goroutine, or for a varying number of choices.
func fork(random *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(random.Uint64(), 0)) }

// playRound has some callers use a group at once.
func (s *simulation) playRound(random *rand.Rand, g *sharedGroup) {
	var callers sync.WaitGroup
	pause := []int{300, 3000, 30_000}[random.IntN(3)] // before each call, at most, in microseconds
	for range 2 + random.IntN(4) {
		c := caller{s: s, g: g, random: fork(random)}
		callers.Go(func() {
			for range 1 + c.random.IntN(4) {
				time.Sleep(time.Duration(c.random.IntN(pause)) * time.Microsecond)
				c.callAny()
			}
		})
	}
	if g.full {
		c := caller{s: s, g: g, random: fork(random), patience: patience}
		callers.Go(c.fill)
	}
	callers.Wait()
	g.awaitFailed()
	for _, m := range s.having(g) {
		c := caller{s: s, g: g, random: fork(random), patience: patience}
		if c.choose(m) {
			callers.Go(func() { c.getItems(sharedKeys) })
		}
	}
	callers.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.round++
}

// awaitFailed waits until the writes that failed cannot take effect any more.
func (g *sharedGroup) awaitFailed() {
	g.mu.Lock()
	failed := g.failed
	g.failed = nil
	g.mu.Unlock()
	if len(failed) > 0 {
		time.Sleep(loadTimeout)
	}
	for _, o := range failed {
		o.last = g.counter.Add(1)
	}
}

// note adds a call that has ended to the history of a key.
func (g *sharedGroup) note(key string, o operation) {
	g.mu.Lock()
	defer g.mu.Unlock()
	o.round = g.round
	g.calls[key] = append(g.calls[key], &o)
	if o.got.cas != 0 {
		g.lastCAS[key] = o.got.cas
	}
	if o.writes() && o.failed() {
		g.failed = append(g.failed, &o)
	}
}

// casOf returns the CAS number that a call has last returned for a key, or 0.
func (g *sharedGroup) casOf(key string) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lastCAS[key]
}

// judgeOrder checks the history of each key. No call is under way.
func (s *simulation) judgeOrder() {
	for _, g := range s.shared {
		for _, key := range sharedKeys {
			if err := checkOrder(g.calls[key], leeway{evicts: g.full, replicated: most(g.variants, replicasOf) > 1}, mostSteps); err != nil {
				s.broken("%s %q, seed %d: %v", g.name, key, s.seed, err)
				return
			}
		}
	}
}

// having lists the members that have users and a group.
func (s *simulation) having(g *sharedGroup) []*member {
	return slices.DeleteFunc(s.usable(), func(m *member) bool { return m.shared[g.index].Load() == nil })
}

// changeMembers makes a change during which all members answer, and waits until all agree.
func (s *simulation) changeMembers(random *rand.Rand) {
	members := s.healthy()
	m, g := members[random.IntN(len(members))], s.shared[sharedGroups-1]
	switch n := random.IntN(8); {
	case random.IntN(3) == 0:
		s.scale(random, 6)
	case n < 4 && m.shared[g.index].Load() == nil:
		s.makeShared(m, g)
	case n%2 == 0 && len(members) < 5:
		s.startShared(random)
	case n < 6 && len(members) > 2:
		s.leaveShared(m)
	default:
		for _, m := range members {
			s.leaveShared(m)
			s.start(launch{name: m.name, ip: m.process.ip, clockError: s.clockError(random), without: s.leftOut(random)})
			s.agree(30 * time.Second)
		}
	}
	s.agree(30 * time.Second)
}

// startShared starts a member on a new machine.
func (s *simulation) startShared(random *rand.Rand) {
	const firstMachine = 120 // beyond those of disturb
	s.mu.Lock()
	i := firstMachine + len(s.members)
	s.mu.Unlock()
	s.start(launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random), without: s.leftOut(random)})
}

// leftOut draws the groups that a new member does not make. Some member has each group.
func (s *simulation) leftOut(random *rand.Rand) (groups []*sharedGroup) {
	for _, g := range s.shared {
		if random.IntN(2) == 0 && g.partial && len(s.having(g)) > 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// leaveShared has a member leave. If it alone has a group, another member makes that group first.
func (s *simulation) leaveShared(m *member) {
	for _, g := range s.shared {
		if slices.Equal(s.having(g), []*member{m}) {
			other := slices.DeleteFunc(s.healthy(), func(other *member) bool { return other == m })[0]
			s.makeShared(other, g)
			time.Sleep(s.notice)
		}
	}
	s.leave(m)
}

// makeShared makes a group on a member.
func (s *simulation) makeShared(m *member, g *sharedGroup) {
	s.timeline.add(s, "%s makes %s", m.name, g.name)
	made, err := m.NewGroup(g.name, s.choose(m, g.name, g.variants))
	if err != nil && !m.ending.Load() {
		s.broken("%s makes a group: %v", m.name, err)
	}
	m.shared[g.index].Store(made)
}

// closeShared has a member close a group between two rounds, unless it alone has the group. That
// may lose keys, and leave copies of them. So each key is written before it is used again.
func (s *simulation) closeShared(random *rand.Rand, g *sharedGroup) {
	having := s.having(g)
	if len(having) < 2 {
		return
	}
	s.dropShared(having[random.IntN(len(having))], g)
	for _, key := range sharedKeys {
		c := caller{s: s, g: g, random: random, patience: patience}
		for written := false; !written && !s.t.Failed(); {
			written = c.chooseAny() && c.set(key) == nil
		}
	}
	g.awaitFailed()
}

// dropShared has a member close a group, if it has the group.
func (s *simulation) dropShared(m *member, g *sharedGroup) {
	if made := m.shared[g.index].Swap(nil); made != nil {
		s.timeline.add(s, "%s closes %s", m.name, g.name)
		s.noteLoss(m, g.name)
		if err := made.Close(); err != nil && !m.ending.Load() {
			s.broken("%s closes a group: %v", m.name, err)
		}
	}
}
