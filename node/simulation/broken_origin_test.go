package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// In this part of a history, the origin fails or hangs for some members, as with a wrong password
// or a firewall, and works for the others.

const (
	// loadsToSettle is how many LoadTimeouts members have to find out whose origin fails. With one
	// slot, each of the keys that show it must time out in turn. If one key takes that slot again
	// and again, they have loadsToDelegate from when enough different keys have failed.
	loadsToSettle   = keysToNotice + loadsToDelegate
	loadsToDelegate = 3

	// A member notices a broken origin only if keysToNotice different keys fail. With manyKeys in
	// each group, most members own that many.
	keysToNotice = 3
	manyKeys     = 24

	// queuedPerSlot is how many loads may wait for each one that runs: see GroupConfig.MaxLoads.
	queuedPerSlot = 10

	// mostProbes is how many values a member may load a second time after a failure.
	mostProbes = 3
)

// errPassword is never in GroupConfig.Errors, whose errors cause no delegation.
var errPassword = errors.New("the origin refuses the password")

// moodFor returns the origin's mood towards a member.
func (g *group) moodFor(m *member) int32 {
	if mood := g.mood.Load(); mood != refusing {
		return mood
	}
	return m.originMood.Load()
}

// runBrokenOrigin runs the part of a history in which members must load for each other.
func (s *simulation) runBrokenOrigin() {
	random := s.random(3100)
	groups := slices.DeleteFunc(slices.Clone(s.groups), func(g *group) bool { return !g.origin })
	if len(groups) == 0 {
		return
	}
	for _, g := range s.groups {
		g.growKeys(manyKeys)
	}
	for i := range 2 + random.IntN(3) {
		s.start(launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random)})
	}
	s.agree(30 * time.Second)
	time.Sleep(s.settling)
	if random.IntN(2) == 0 { // otherwise the broken members have never had an answer
		s.getAll()
	}
	var settle time.Duration
	for _, g := range groups {
		settle = max(settle, loadsToSettle*g.longestLoad())
	}
	working := s.breakOrigins(random, groups)
	s.loadAgain(random, groups, working, settle, nil)
	if s.allOwnEnoughKeys(groups) {
		for i := 0; i < loadsToSettle && slices.ContainsFunc(groups, (*group).mayNotDelegateYet); i++ {
			s.loadAgain(random, groups, working, settle/2, nil)
		}
		s.loadAgain(random, groups, working, 10*time.Second, wrongBesideBrokenOrigin)
	}
	s.calm()
	s.loadAgain(random, groups, s.running(), settle/2, nil)
	s.checkRecovered(groups)
	s.breakOriginsAtRandom(random, groups)
	s.stopAll()
}

// allOwnEnoughKeys reports whether each member could notice that its origins are broken.
func (s *simulation) allOwnEnoughKeys(groups []*group) bool {
	for _, m := range s.running() {
		for _, g := range groups {
			isOfOther := func(k *key) bool { return m.Owners(g.name, k.name, 1)[0].Name != m.name }
			if len(slices.DeleteFunc(slices.Clone(g.keys), isOfOther)) < keysToNotice {
				return false
			}
		}
	}
	return true
}

// mayNotDelegateYet reports whether too few different keys have failed on a member, or the last of
// them only lately.
func (g *group) mayNotDelegateYet() bool {
	return !g.doubts.hadNoticed(g.s.now() - loadsToDelegate*g.longestLoad())
}

// breakOrigins has the origins refuse some of the members, and returns the others.
func (s *simulation) breakOrigins(random *rand.Rand, groups []*group) (working []*member) {
	members := s.running()
	random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	count := 1 + random.IntN(max(len(members)-1, 1))
	for i, m := range members {
		mood := healthy
		if i >= count {
			mood = oneOf(random, down, hanging)
		}
		m.originMood.Store(mood)
		s.timeline.add(s, "for %s, the origins are %s", m.name, moodNames[mood])
	}
	for _, g := range groups {
		g.setMood(refusing)
	}
	return members[:count]
}

// loadAgain purges some groups and gets their keys on some members, twice a second for a time. also
// is call.also.
func (s *simulation) loadAgain(random *rand.Rand, groups []*group, at []*member, lasts time.Duration, also func(call, error) error) {
	var callers sync.WaitGroup
	defer callers.Wait()
	for end := s.now() + lasts; s.now() < end && !s.t.Failed(); time.Sleep(500 * time.Millisecond) {
		for _, g := range groups {
			s.purge(random, g)
			c := call{key: oneOf(random, g.keys...), at: oneOf(random, at...), patience: patience, also: also}
			isMany := random.IntN(2) == 0
			get := func() {
				ctx, cancel := context.WithTimeout(s.t.Context(), patience)
				defer cancel()
				if isMany {
					s.callGetMany(ctx, c, g.keys)
				} else {
					_ = s.callGet(ctx, c)
				}
			}
			if also != nil && g.mayBeFloodedBy(groups) {
				callers.Wait()
				get()
			} else {
				callers.Go(get)
			}
		}
	}
}

// mayBeFloodedBy reports whether the Loaders of other groups can fill the group's load queue, by
// getting each of its keys at once. Then a Get beside them may be shed, whatever origins work.
func (g *group) mayBeFloodedBy(groups []*group) bool {
	needsIt := func(other *group) bool { return other != g && other.needs == g }
	return slices.ContainsFunc(groups, needsIt) && len(g.keys) > queuedPerSlot*least(g.variants, maxLoadsOf)
}

// wrongBesideBrokenOrigin says what is wrong with the answer on a member whose origin works.
func wrongBesideBrokenOrigin(c call, err error) error {
	if err == nil || errors.Is(err, node.ErrNotFound) {
		return nil
	}
	// An owner paces a batch by its own MaxLoads, so a helper with a lower one may shed loads.
	variants := c.key.group.variants
	if errors.Is(err, node.ErrOverloaded) && least(variants, maxLoadsOf) < most(variants, maxLoadsOf) {
		return nil
	}
	return fmt.Errorf("the origin works for %s, and the others have had time to find that out", c.at.name)
}

// checkRecovered checks that no member that has loads takes its origin for broken any more.
func (s *simulation) checkRecovered(groups []*group) {
	for _, m := range s.running() {
		for _, g := range groups {
			owns := func(k *key) bool { return m.Owners(g.name, k.name, 1)[0].Name == m.name }
			if slices.ContainsFunc(g.keys, owns) && m.groups[g.index].Load().Stats().OriginBroken {
				s.broken("the origin of %s works again, and %s still has others load for it", g.name, m.name)
			}
		}
	}
}

// breakOriginsAtRandom changes whom the origins refuse, while all other faults go on.
func (s *simulation) breakOriginsAtRandom(random *rand.Rand, groups []*group) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 40*time.Second)
	defer cancel()
	var all sync.WaitGroup
	for range users {
		own := fork(random)
		all.Go(func() { s.use(ctx, own) })
	}
	breaks := fork(random)
	all.Go(func() {
		for ctx.Err() == nil {
			if len(s.running()) > 0 {
				s.breakOrigins(breaks, groups)
			}
			sleep(ctx, time.Duration(2+breaks.IntN(15))*time.Second)
		}
	})
	s.disturb(ctx, random)
	all.Wait()
	s.calm()
	s.agree(2 * time.Minute)
	s.getAll()
}

// doubts knows which members may doubt their access to an origin, from the outcomes of their loads.
type doubts struct {
	mu     sync.Mutex
	probes map[*member]int // guarded by mu; how many more values may be probes; never 0

	refused map[*member]refusedKeys // guarded by mu
}

// refusedKeys are the first different keys that a broken origin has failed, up to keysToNotice.
type refusedKeys struct {
	names []string
	last  time.Duration
}

// noteRefusedLocked notes a failed call. It counts as one key, because one can fail a whole batch.
func (d *doubts) noteRefusedLocked(m *member, names []string, now time.Duration) {
	known := d.refused[m].names
	i := slices.IndexFunc(names, func(name string) bool { return !slices.Contains(known, name) })
	if i < 0 || len(known) == keysToNotice {
		return
	}
	if d.refused == nil {
		d.refused = make(map[*member]refusedKeys)
	}
	d.refused[m] = refusedKeys{append(known, names[i]), now}
}

// hadNoticed reports whether enough keys had failed by a time, on each member on which any has.
func (d *doubts) hadNoticed(at time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, keys := range d.refused {
		if len(keys.names) < keysToNotice || keys.last > at {
			return false
		}
	}
	return true
}

func TestOnlyDifferentKeysShowABrokenOrigin(t *testing.T) {
	var d doubts
	m := new(member)
	for i, names := range [][]string{{"a", "b", "c"}, {"a"}, {"a"}, {"b"}, {"a"}, {"a", "b", "c"}, {"d"}} {
		d.noteRefusedLocked(m, names, time.Duration(i)*time.Second)
	}
	if early, due := d.hadNoticed(4*time.Second), d.hadNoticed(5*time.Second); early || !due {
		t.Errorf("it had noticed before the third key: %v; after it: %v", early, due)
	}
}

// watch marks the loads of a call of the Loader, and returns what must be called at its end.
func (d *doubts) watch(b *batch) (end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.probes == nil {
		d.probes = make(map[*member]int)
	}
	if b.mood == hanging {
		d.probes[b.at] = mostProbes
	}
	b.mark(func(l *load) {
		l.mayProbe = d.probes[b.at] > 0 && len(b.names) == 1
		l.mayHelp = len(d.probes) > 0
	})
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		// A call that is cancelled before it has stalled shows nothing.
		now := b.g.s.now()
		if b.mood == down || (b.mood == hanging && now-b.loads[0].began >= b.g.longestLoad()/5) {
			d.noteRefusedLocked(b.at, b.names, now)
		}
		switch {
		case slices.ContainsFunc(b.loads, func(l load) bool { return l.ok && !l.absent }):
			d.probes[b.at]--
		case slices.ContainsFunc(b.loads, func(l load) bool { return !l.ok && (!l.cancelled || b.mood == hanging) }):
			d.probes[b.at] = mostProbes
		}
		if d.probes[b.at] <= 0 {
			delete(d.probes, b.at)
		}
	}
}

// mayHaveLostOwner reports whether a load may have been cancelled because it was made for another
// member, which has stopped waiting, or because it hung and was made again on another member.
func (g *group) mayHaveLostOwner(l *load) bool {
	s := g.s
	return l.mayHelp && (g.failed(l.began, l.ended) || s.troubled(l.began-s.settling, l.ended))
}
