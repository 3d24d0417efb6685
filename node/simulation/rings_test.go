package simulation_test

import (
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The exceptions of docs/trust.md speak of a key's owner and replicas, and of the moment at which
// the sides of a partition meet. This file records both, from what members tell any user.

// ringsEvery is the longest time between two looks at the rings.
const ringsEvery = 250 * time.Millisecond

// ringLog is the rings that the members have had.
type ringLog struct {
	mu      sync.Mutex             // guards following
	byHash  map[uint64]ring        // all that were seen
	of      map[*member][]ringSpan // in the order of time
	met     []time.Duration        // when all members had been in touch, on one ring, for a while
	settled []time.Duration        // when, besides, all entries were at all their holders
}

// ring has for each probe the names of all members, in the order in which they own it.
type ring map[*probe][]string

// holders returns the names of a probe's owner and replicas.
func (r ring) holders(p *probe) []string { return r[p][:min(p.group.replicas, len(r[p]))] }

// ringSpan is a time in which a member had a ring. It changed between two looks, so spans overlap.
type ringSpan struct {
	ring
	hash        uint64
	from, until time.Duration
}

// watchRings records the rings until stop is called.
func (c *convergence) watchRings() (stop func()) {
	c.rings.byHash, c.rings.of = make(map[uint64]ring), make(map[*member][]ringSpan)
	c.noteRings()
	c.rings.met, c.rings.settled = []time.Duration{c.s.now()}, []time.Duration{c.s.now()}
	tick, stopped := time.NewTicker(ringsEvery), make(chan struct{})
	go func() {
		for {
			select {
			case <-tick.C:
				c.noteRings()
			case <-stopped:
				return
			}
		}
	}()
	return func() { tick.Stop(); close(stopped) }
}

// noteRings records the present ring of each member.
func (c *convergence) noteRings() {
	s, l := c.s, &c.rings
	now, running, healthy := s.now(), s.running(), len(s.healthy())
	met := len(running) > 0 && !s.any(now-s.notice, now, func(t *trouble) bool { return t.apart })
	complete := !s.any(now, now, func(t *trouble) bool { return t.ends })
	var first uint64
	for i, m := range running {
		if m.pausing.Load() {
			continue
		}
		stats := m.Stats()
		c.noteRing(m, stats.RingHash)
		if i == 0 {
			first = stats.RingHash
		}
		met = met && stats.RingHash == first
		if m.wrong == "" {
			met = met && stats.Settled && stats.Members == healthy
			complete = complete && incomplete(stats) == ""
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if met {
		l.met = append(l.met, now)
	}
	if met && complete {
		l.settled = append(l.settled, now)
	}
}

func (c *convergence) noteRing(m *member, hash uint64) {
	l, now := &c.rings, c.s.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if spans := l.of[m]; len(spans) > 0 {
		last := &spans[len(spans)-1]
		if last.hash == hash {
			return
		}
		last.until = now
	}
	if l.byHash[hash] == nil {
		l.byHash[hash] = c.ringOf(m)
	}
	l.of[m] = append(l.of[m], ringSpan{l.byHash[hash], hash, now - ringsEvery, ongoing})
}

func (c *convergence) ringOf(m *member) ring {
	r := make(ring, len(c.probes))
	for _, p := range c.probes {
		for _, owner := range m.Owners(p.group.name, p.key, 2*mostMembers) {
			r[p] = append(r[p], owner.Name)
		}
	}
	return r
}

// incomplete says why a member's entries may not be at all their holders, as `members --wait` does.
// A member that is alone can do no more. Earlier releases tell only of their handoff.
func incomplete(stats node.Stats) string {
	field := reflect.ValueOf(&stats).Elem().FieldByName("Incomplete")
	switch {
	case field.IsValid() && !strings.HasPrefix(field.String(), "is the only holder"):
		return field.String()
	case stats.HandOver.Running:
		return "hands off entries"
	}
	return ""
}

// during returns the rings that a member may have had at any moment of a time.
func (l *ringLog) during(m *member, from, until time.Duration) (rings []ring) {
	if from > m.endedAt() {
		return nil
	}
	for _, span := range l.of[m] {
		if span.from <= until && span.until >= from {
			rings = append(rings, span.ring)
		}
	}
	return rings
}

// mayHold reports whether a member was a probe's owner or replica, by its own ring, at any moment
// of a time.
func (l *ringLog) mayHold(m *member, p *probe, from, until time.Duration) bool {
	name := strings.TrimSuffix(m.name, "'") // see startTwice
	return slices.ContainsFunc(l.during(m, from, until), func(r ring) bool { return slices.Contains(r.holders(p), name) })
}

// endedAt is when a member began to leave, or was killed. It is ongoing if the member runs.
func (m *member) endedAt() time.Duration {
	if !m.ending.Load() {
		return ongoing
	}
	return time.Duration(m.until.Load())
}

// lastBefore returns the last of some sorted moments that is before a time, or else the first one.
func lastBefore(moments []time.Duration, at time.Duration) time.Duration {
	i, _ := slices.BinarySearch(moments, at)
	return moments[max(i-1, 0)]
}

// firstAfter returns the first of some sorted moments that is after a time, or else ongoing.
func firstAfter(moments []time.Duration, at time.Duration) time.Duration {
	i, _ := slices.BinarySearch(moments, at+1)
	if i == len(moments) {
		return ongoing
	}
	return moments[i]
}
