package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The convergence check uses many keys that are written at most once, so no later write hides a
// missed one. It reads them when the cluster has settled, so no temporary exception applies.

// The values of a probe.
const (
	oldValue = "old"
	newValue = "new"
	noValue  = ""

	// standInValue is oldValue, if a member has loaded it in place of a slow owner.
	standInValue = "old, loaded in place of the owner"
)

// convergence is the keys of the convergence check, and what it knows about the cluster.
type convergence struct {
	s       *simulation
	groups  []*probeGroup
	probes  []*probe // of all groups, in random order
	rings   ringLog
	calls   sync.WaitGroup
	unwatch func()

	quiet time.Duration             // from the last meeting of the members to the check; 0: a second more than notice
	slow  atomic.Pointer[slowOwner] // nil: no member is slow
}

// probeGroup is a group of the convergence check. Nothing in it expires or is evicted.
type probeGroup struct {
	name     string
	replicas int
	origin   bool
	partial  bool              // some members lack it at times
	probes   map[string]*probe // by their keys
	layer    probeLayer        // what callers read in place of the group; or nil
}

// probeLayer has values that are made of probes: see memo_probes_test.go.
type probeLayer interface {
	open(m *member, cfg node.GroupConfig) error // makes the group, too
	get(ctx context.Context, p *probe, at *member) (string, error)
}

// probe is a key that has oldValue before the faults, and is written at most once.
type probe struct {
	group *probeGroup
	index int // in convergence.probes
	key   string
	next  string // its value after the write
	isSet bool   // the write is a Set, and not a Remove

	changed atomic.Bool               // the origin has next
	standIn atomic.Pointer[slowOwner] // in whose place standInValue was loaded last

	// The write sets these. Read them only after convergence.calls has been waited for.
	by           *member // nil if there was no write
	began, ended time.Duration
	confirmed    bool
}

// addConvergence gives all members that start from now on the groups of the convergence check.
func (s *simulation) addConvergence(keysPerGroup int) *convergence {
	return s.addProbes(keysPerGroup, keysPerGroup)
}

// addProbes is addConvergence with so many keys in each group without and with an origin.
func (s *simulation) addProbes(kept, loaded int) *convergence {
	c, random := &convergence{s: s}, s.random(2100)
	for _, origin := range []bool{false, true} {
		for _, replicas := range []int{1, oneOf(random, 2, 2, 3)} {
			g := &probeGroup{replicas: replicas, origin: origin, probes: make(map[string]*probe)}
			g.name = fmt.Sprint("kept", replicas)
			keys := kept
			if origin {
				g.name, keys = fmt.Sprint("loaded", replicas), loaded
			}
			for i := range keys {
				p := &probe{group: g, key: fmt.Sprint("probe/", i)}
				p.drawWrite(random)
				c.addProbe(p)
			}
			c.groups = append(c.groups, g)
		}
	}
	c.shuffle(random)
	s.convergence = c
	return c
}

func (c *convergence) addProbe(p *probe) {
	p.group.probes[p.key] = p
	c.probes = append(c.probes, p)
}

func (c *convergence) shuffle(random *rand.Rand) {
	random.Shuffle(len(c.probes), func(i, j int) { c.probes[i], c.probes[j] = c.probes[j], c.probes[i] })
	for i, p := range c.probes {
		p.index = i
	}
}

func (p *probe) drawWrite(random *rand.Rand) {
	p.isSet = random.IntN(2) == 0
	if p.isSet || (p.group.origin && random.IntN(3) > 0) {
		p.next = newValue
	}
}

// makeProbeGroups makes the groups of the convergence check that a member lacks, if the history has
// that check. withPartial includes the groups that only some members have.
func (s *simulation) makeProbeGroups(m *member, withPartial bool) {
	if s.convergence == nil {
		return
	}
	for _, g := range s.convergence.groups {
		if _, has := m.Group(g.name); has || (g.partial && !withPartial) {
			continue
		}
		if err := s.convergence.open(g, m); err != nil {
			s.broken("%s makes a group: %v", m.name, err)
		}
	}
}

func (c *convergence) open(g *probeGroup, m *member) error {
	cfg := node.GroupConfig{Replicas: g.replicas, MaxBytes: 4 << 20}
	if g.layer != nil {
		return g.layer.open(m, cfg)
	}
	if g.origin {
		cfg.Load = func(ctx context.Context, key string) (node.Value, error) { return c.load(ctx, g.probes[key], m) }
	}
	_, err := m.NewGroup(g.name, cfg)
	return err
}

// load loads a probe at a member.
func (c *convergence) load(ctx context.Context, p *probe, at *member) (node.Value, error) {
	value := oldValue
	if p.changed.Load() {
		value = p.next
	} else if slow := c.slow.Load(); slow != nil && slow.isOwnerFor(at, p) {
		p.standIn.Store(slow)
		value = standInValue
	}
	sleep(ctx, 2*time.Millisecond) // a write may overtake the load
	if value == noValue {
		return node.Value{}, noRow(p.key)
	}
	return node.Value{Data: []byte(value)}, nil
}

// isOwnerFor reports whether a member gossips with the slow one, and takes it for a probe's owner.
func (s *slowOwner) isOwnerFor(m *member, p *probe) bool {
	owners := m.Owners(p.group.name, p.key, 1)
	return slices.Contains(s.gossipsWith, m) && len(owners) > 0 && owners[0].Name == s.name
}

// wasWrittenBySlowOwner reports whether a probe was written through its owner while that was slow,
// and another member loaded it in its place. That member knew of the owner, so it needs no news of
// the write to know that it must not keep the value.
func (p *probe) wasWrittenBySlowOwner() bool {
	slow := p.standIn.Load()
	return slow != nil && p.by == slow.member && slow.trouble.during(p.began, p.began)
}

// fill stores the old values, and begins to watch the rings. Call it while nothing is wrong.
func (c *convergence) fill() {
	s, random := c.s, c.s.random(2101)
	s.agree(30 * time.Second)
	c.awaitReplicas()
	members := s.healthy()
	for _, p := range c.probes {
		at := oneOf(random, p.group.among(members)...)
		c.calls.Go(func() {
			if err := c.fillProbe(p, at); err != nil {
				s.broken("%s stores the old value of %v, and nothing is wrong: %v", at.name, p, err)
			}
		})
	}
	c.calls.Wait()
	c.awaitReplicas()
	c.unwatch = c.watchRings()
}

func (c *convergence) fillProbe(p *probe, at *member) error {
	if p.group.origin {
		_, err := c.get(p, at)
		return err
	}
	return p.group.call(c.s, at, func(ctx context.Context, g *node.Group) error {
		return g.Set(ctx, p.key, node.Value{Data: []byte(oldValue)})
	})
}

// among returns those of some members that have the group, if others may lack it.
func (g *probeGroup) among(members []*member) []*member {
	if !g.partial {
		return members
	}
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool {
		_, has := m.Group(g.name)
		return !has
	})
}

// awaitReplicas waits until all entries are at all their holders.
func (c *convergence) awaitReplicas() {
	deadline := c.s.now() + c.s.inTerms(time.Minute)
	for _, m := range c.s.healthy() {
		for incomplete(m.Stats()) != "" {
			if c.s.now() > deadline {
				c.s.broken("nothing is wrong, and %s still %s", m.name, incomplete(m.Stats()))
				return
			}
			time.Sleep(ringsEvery)
		}
	}
}

// call calls a function with the group on a member.
func (g *probeGroup) call(s *simulation, at *member, f func(context.Context, *node.Group) error) error {
	made, ok := at.Group(g.name)
	if !ok {
		return node.ErrClosed
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	return f(ctx, made)
}

// get returns the value of a probe at a member, or noValue if it is not found.
func (c *convergence) get(p *probe, at *member) (value string, err error) {
	err = p.group.call(c.s, at, func(ctx context.Context, g *node.Group) (err error) {
		if layer := p.group.layer; layer != nil {
			value, err = layer.get(ctx, p, at)
			return err
		}
		v, err := g.Get(ctx, p.key)
		value = v.String()
		return err
	})
	if errors.Is(err, node.ErrNotFound) {
		return noValue, nil
	}
	return value, err
}

// share returns the i-th of some equal shares of the probes to write. An eighth of the probes is in
// no share, and must keep its old value.
func (c *convergence) share(i, shares int) []*probe {
	written := len(c.probes) * 7 / 8
	return c.probes[i*written/shares : (i+1)*written/shares]
}

// use writes each of some probes at a random moment within a time, and returns at once. It also
// reads probes, so that the other side of a partition loads, copies and hands off their old values.
// The members take turns, so each side gets writes.
func (c *convergence) use(random *rand.Rand, written []*probe, within time.Duration) {
	for turn, p := range written {
		writeAt := durationBelow(random, within)
		c.callAfter(writeAt, p.group, turn, func(at *member) { c.write(p, at) })

		// A read shortly before the write is the likeliest to leave an old value behind.
		readAt := writeAt - durationBelow(random, oneOf(random, 3*time.Millisecond, time.Second, 10*time.Second))
		c.callAfter(readAt, p.group, random.IntN(1000), func(at *member) { _, _ = c.get(p, at) })
		if other := oneOf(random, c.probes...); turn%2 == 0 {
			c.callAfter(writeAt, other.group, random.IntN(1000), func(at *member) { _, _ = c.get(other, at) })
		}
	}
}

// readAndWrite is like use, but all members read each probe before its write. So each side has the
// old value, and so has each member that cannot reach the owner.
func (c *convergence) readAndWrite(random *rand.Rand, written []*probe, within time.Duration) {
	const longestRead = 2 * time.Second
	for turn, p := range written {
		readAt := durationBelow(random, max(within/3, within-longestRead))
		c.calls.Go(func() {
			time.Sleep(readAt)
			readers := c.callers(p.group)
			read := make(chan struct{}, len(readers))
			for _, at := range readers {
				c.calls.Go(func() {
					_, _ = c.get(p, at)
					read <- struct{}{}
				})
			}
			ctx, cancel := context.WithTimeout(c.s.t.Context(), longestRead)
			defer cancel()
			for range readers {
				select {
				case <-read:
				case <-ctx.Done():
				}
			}
			c.callAfter(time.Millisecond, p.group, turn, func(at *member) { c.write(p, at) })
		})
	}
}

// callers returns the members whose users may call a group. Those of a paused one are paused too.
func (c *convergence) callers(g *probeGroup) []*member {
	return slices.DeleteFunc(g.among(c.s.usable()), func(m *member) bool { return m.pausing.Load() })
}

// callAfter calls a function after a delay, with the caller of a group whose turn it is.
func (c *convergence) callAfter(delay time.Duration, g *probeGroup, turn int, f func(*member)) {
	c.calls.Add(1)
	time.AfterFunc(delay, func() {
		defer c.calls.Done()
		members := c.callers(g)
		if len(members) > 0 && !c.s.t.Failed() {
			f(members[turn%len(members)])
		}
	})
}

// write changes a probe at the origin, and tells the cluster through a member.
func (c *convergence) write(p *probe, at *member) {
	c.noteRings()
	p.changed.Store(true)
	p.by, p.began = at, c.s.now()
	err := p.group.call(c.s, at, func(ctx context.Context, g *node.Group) error {
		if p.isSet {
			return g.Set(ctx, p.key, node.Value{Data: []byte(p.next)})
		}
		return g.Remove(ctx, p.key)
	})
	p.ended, p.confirmed = c.s.now(), err == nil && !at.ending.Load()
	c.noteRings()
}

// check lets the cluster settle, and reports the stale and lost values that nothing excuses. Call
// it after the faults have ended.
func (c *convergence) check() convergenceResult {
	c.settle()
	if c.s.t.Failed() {
		return convergenceResult{}
	}
	result, findings := c.judgeAll()
	c.s.t.Log(result)
	convergenceTotals.add(result)
	if len(findings) == 0 {
		return result
	}
	const shown = 6
	var text strings.Builder
	for _, f := range findings[:min(shown, len(findings))] {
		fmt.Fprintf(&text, "%v is %v: %s\n%s", f.probe, f.verdict, f.answers, c.evidence().describe(f.probe))
	}
	counts := make(map[string]int)
	for _, f := range findings {
		counts[fmt.Sprintf("%v in %s", f.verdict, f.probe.group.name)]++
	}
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		kinds = append(kinds, fmt.Sprint(counts[kind], " ", kind))
	}
	c.s.broken("after the cluster has settled, %d of %d keys are wrong (%s):\n%s",
		len(findings), len(c.probes), strings.Join(kinds, ", "), text.String())
	return result
}

// settle waits until the temporary exceptions of docs/trust.md have ended.
func (c *convergence) settle() {
	c.calls.Wait()
	c.s.agree(2 * time.Minute)
	time.Sleep(cmp.Or(c.quiet, c.s.notice+time.Second))
	c.s.agree(2 * time.Minute)
	c.unwatch()
}

// wrongProbe is a probe with a wrong answer that nothing excuses.
type wrongProbe struct {
	probe   *probe
	verdict verdict
	answers string
}

// judgeAll reads each probe on each member.
func (c *convergence) judgeAll() (result convergenceResult, findings []wrongProbe) {
	members, past := c.s.healthy(), c.evidence()
	for _, p := range c.probes {
		result.keys++
		if p.by != nil && !p.confirmed {
			result.unconfirmed++
		}
		mayBeStale, mayBeLost := past.excusesStale(p), past.excusesLoss(p)
		if mayBeStale {
			result.mayBeStale++
		}
		if mayBeLost {
			result.mayBeLost++
		}
		worst, answers := c.readEverywhere(p, members)
		if strings.Contains(answers, standInValue) && p.wasWrittenBySlowOwner() {
			mayBeStale = false
		}
		switch {
		case worst == probeCurrent:
		case worst == probeStale && mayBeStale:
			result.stale++
		case worst == probeLost && mayBeLost, worst == probeHidden && past.excusesHiding(p, inDoubt(members)):
			result.lost++
		default:
			findings = append(findings, wrongProbe{p, worst, answers})
		}
	}
	return result, findings
}

// inDoubt returns the members that hide entries, which they drop unless a missing journal arrives
// within 5 minutes.
func inDoubt(members []*member) []*member {
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return m.Stats().Incomplete != "may have missed writes" })
}

// excusesHiding reports whether Gets of a probe may fail while some members are in doubt. These may
// hide the last entry of its value, or an old value that its removal has not reached.
func (e evidence) excusesHiding(p *probe, doubting []*member) bool {
	isRemoved := p.by != nil && !p.isSet
	mayHaveOldValue := func(m *member) bool {
		wasAway := e.awaySince(m, p.began-e.s.notice, p.ended) != ongoing
		return (wasAway || e.excusesStale(p)) && e.mayHold(m, p, e.settled[0], ongoing)
	}
	if isRemoved && slices.ContainsFunc(doubting, mayHaveOldValue) {
		return true
	}
	return len(doubting) > 0 && e.excusesLoss(p)
}

// verdict says how wrong an answer is. A higher one is worse.
type verdict int

const (
	probeCurrent verdict = iota
	probeLost
	probeHidden
	probeStale
	probeUnreadable
)

func (v verdict) String() string {
	return [...]string{"current", "lost", "hidden", "stale", "unreadable"}[v]
}

// readEverywhere returns the worst verdict of a probe's answers, and a list of these.
func (c *convergence) readEverywhere(p *probe, members []*member) (worst verdict, answers string) {
	var all []string
	for _, m := range members {
		value, err := c.get(p, m)
		if err != nil {
			value = err.Error()
		}
		worst = max(worst, p.judge(value))
		all = append(all, fmt.Sprintf("%s returns %s", m.name, cmp.Or(value, "no value")))
	}
	return worst, strings.Join(all, ", ")
}

// judge judges a value of the probe. A write that was not confirmed may have taken effect or not.
func (p *probe) judge(value string) verdict {
	isOld := value == oldValue || value == standInValue
	switch {
	case isOld && p.confirmed:
		return probeStale
	case isOld, value == p.next && p.by != nil:
		return probeCurrent
	case value == noValue && !p.group.origin:
		return probeLost
	case strings.Contains(value, "cannot determine whether the key exists") && !p.group.origin:
		return probeHidden
	default:
		return probeUnreadable
	}
}

func (p *probe) String() string { return fmt.Sprintf("%s %q", p.group.name, p.key) }

// convergenceResult counts the keys of convergence checks.
type convergenceResult struct {
	keys                  int
	unconfirmed           int // their writes failed
	stale, lost           int // they were wrong, and were excused
	mayBeStale, mayBeLost int // they had an excuse, whether they needed it or not
}

func (r convergenceResult) String() string {
	return fmt.Sprintf("convergence: %d keys, %d unconfirmed writes; excused %d stale and %d lost values, and would have excused %d and %d",
		r.keys, r.unconfirmed, r.stale, r.lost, r.mayBeStale, r.mayBeLost)
}

// convergenceTotals is the sum of all checks of this process. Histories run one after the other.
var convergenceTotals convergenceResult

func (r *convergenceResult) add(other convergenceResult) {
	r.keys += other.keys
	r.unconfirmed += other.unconfirmed
	r.stale += other.stale
	r.lost += other.lost
	r.mayBeStale += other.mayBeStale
	r.mayBeLost += other.mayBeLost
}
