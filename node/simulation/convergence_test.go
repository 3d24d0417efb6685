package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The convergence check uses many keys that are written at most once, so no later write hides a
// missed one. Each read is judged, and in the end all members read all keys.

// The values of a probe.
const (
	oldValue = "old"
	newValue = "new"
	noValue  = ""
)

// convergence is the keys of the convergence check, and what it knows about the cluster.
type convergence struct {
	s      *simulation
	groups []*probeGroup
	probes []*probe // of all groups, in random order
	calls  sync.WaitGroup
	filled time.Duration // when the old values were stored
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
	key   string
	next  string // its value after the write
	isSet bool   // the write is a Set, and not a Remove

	changed atomic.Bool // the origin has next

	mu      sync.Mutex
	written state // guarded by mu; by is nil before the write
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
	}
	sleep(ctx, 2*time.Millisecond) // a write may overtake the load
	if value == noValue {
		return node.Value{}, noRow(p.key)
	}
	return node.Value{Data: []byte(value)}, nil
}

// fill stores the old values. Call it while nothing is wrong.
func (c *convergence) fill() {
	s, random := c.s, c.s.random(2101)
	s.agree(30 * time.Second)
	c.filled = s.now()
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
		c.callAfter(readAt, p.group, random.IntN(1000), func(at *member) { _ = c.read(p, at) })
		if other := oneOf(random, c.probes...); turn%2 == 0 {
			c.callAfter(writeAt, other.group, random.IntN(1000), func(at *member) { _ = c.read(other, at) })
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
					_ = c.read(p, at)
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
	p.changed.Store(true)
	p.mu.Lock()
	p.written = state{by: at, told: c.s.now()}
	p.mu.Unlock()
	err := p.group.call(c.s, at, func(ctx context.Context, g *node.Group) error {
		if p.isSet {
			return g.Set(ctx, p.key, node.Value{Data: []byte(p.next)})
		}
		return g.Remove(ctx, p.key)
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && !at.ending.Load() {
		p.written.acked = c.s.now()
	}
}

func (p *probe) lastWrite() state {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.written
}

// read gets a probe at a member, and judges the answer unless that is an error.
func (c *convergence) read(p *probe, at *member) error {
	s := c.s
	get := call{at: at, began: s.now()}
	value, err := c.get(p, at)
	if get.ended = s.now(); err != nil {
		return err
	}
	w := p.lastWrite()
	if wrong := c.wrong(p, &w, get, value); wrong != nil && !at.ending.Load() {
		if w.by != nil {
			wrong = fmt.Errorf("%w; its write (a Set: %v) went through %s from %.4f to %.4f", wrong, p.isSet, w.by.name, w.told.Seconds(), w.acked.Seconds())
		}
		s.broken("Get(%v) at %s, from %.4f to %.4f, = %q: %v\n%s", p, at.name, get.began.Seconds(), get.ended.Seconds(), value, wrong,
			s.holders(p.group.name, p.key))
	}
	return nil
}

// wrong says what promise a value of a probe breaks. A write that was not confirmed may have taken
// effect or not.
func (c *convergence) wrong(p *probe, w *state, get call, value string) error {
	s, g := c.s, p.group
	isConfirmed := w.acked > 0 && w.acked < get.began
	mayBeOld, since := !isConfirmed, c.filled
	if isConfirmed {
		why := s.whyUnknown(w, get, g.origin)
		s.tally.count(s.tally.stale, why, excuseCount{gets: 1, needed: oneIf(value == oldValue)})
		mayBeOld = why != none
	}
	if !mayBeOld {
		since = w.told
	}
	var gone excuse
	if !g.origin && (w.by == nil || p.isSet) {
		gone = s.whyGone(subject{g.name, p.key, g.replicas}, since, get)
		s.tally.count(s.tally.lost, gone, excuseCount{gets: 1, needed: oneIf(value == noValue)})
	}
	switch {
	case value == oldValue && !mayBeOld:
		return errors.New("it is stale")
	case value == oldValue, value == p.next && w.by != nil, value == noValue && gone != none:
		return nil
	case value == noValue:
		return errors.New("it is lost")
	}
	return errors.New("nobody has written it")
}

// check lets the cluster settle, and has each member read each probe. Call it after the faults.
func (c *convergence) check() {
	c.calls.Wait()
	c.s.agree(2 * time.Minute)
	for _, m := range c.s.healthy() {
		for _, p := range c.probes {
			c.calls.Go(func() {
				if err := c.read(p, m); err != nil {
					c.s.broken("the cluster has settled, and at %.4f, Get(%v) at %s fails: %v", c.s.now().Seconds(), p, m.name, err)
				}
			})
		}
		c.calls.Wait()
	}
}

func (p *probe) String() string { return fmt.Sprintf("%s %q", p.group.name, p.key) }
