package simulation_test

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// The exceptions of docs/trust.md speak of a key's owner and replicas, and of the moment at which
// the sides of a partition meet. This file records both, from what members tell any user.

// ringsEvery is the longest time between two looks at the rings.
const ringsEvery = 250 * time.Millisecond

// ringLog is the rings that the members have had.
type ringLog struct {
	mu      sync.Mutex             // guards following
	byID    map[string]*ring       // all that were seen
	of      map[*member][]ringSpan // in the order of time
	met     []time.Duration        // when all members had been in touch, on one ring, for a while
	settled []time.Duration        // when, besides, all entries were at all their holders
}

// ring says who owns the probes.
type ring struct {
	names  []string   // of its members, sorted
	owners [][]string // for each probe, these names in the order in which they own it; nil: it is partial
}

// holders returns the names of a probe's owner and replicas.
func (r *ring) holders(p *probe) []string {
	return r.owners[p.index][:min(p.group.replicas, len(r.owners[p.index]))]
}

// ringSpan is a time in which a member had a ring. It changed between two looks, so spans overlap.
type ringSpan struct {
	*ring
	from, until time.Duration
}

// watchRings records the rings until stop is called. The cluster must have settled.
func (c *convergence) watchRings() (stop func()) {
	c.rings.byID, c.rings.of = make(map[string]*ring), make(map[*member][]ringSpan)
	c.rings.met, c.rings.settled = []time.Duration{c.s.now()}, []time.Duration{c.s.now()}
	c.noteRings()
	tick, stopped := time.NewTicker(ringsEvery), make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for {
			select {
			case <-tick.C:
				c.noteRings()
				c.noteAgreement()
			case <-stopped:
				return
			}
		}
	})
	return func() {
		tick.Stop()
		close(stopped)
		watcher.Wait()
	}
}

// noteRings records the present ring of each member, once the rings are watched.
func (c *convergence) noteRings() {
	l, now, running := &c.rings, c.s.now(), c.s.running()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		return
	}
	for _, m := range running {
		r, spans := c.ringOfLocked(m), l.of[m]
		if len(spans) > 0 {
			last := &spans[len(spans)-1]
			if last.ring == r {
				continue
			}
			last.until = now
		}
		l.of[m] = append(spans, ringSpan{r, now - ringsEvery, ongoing})
	}
}

// ringOfLocked returns a member's ring. It does not ask Stats for the hash, which is slow.
func (c *convergence) ringOfLocked(m *member) *ring {
	owners := func(p *probe) []node.Member { return m.Owners(p.group.name, p.key, 2*mostMembers) }
	first := c.probes[slices.IndexFunc(c.probes, func(p *probe) bool { return !p.group.partial })]
	var id []byte
	for _, owner := range owners(first) {
		id = append(id, owner.Name...)
		id = append(id, 0, byte(owner.Weight))
		id = append(id, owner.Zone...)
		id = append(id, 0)
	}
	if r := c.rings.byID[string(id)]; r != nil {
		return r
	}
	r := &ring{owners: make([][]string, len(c.probes))}
	for _, p := range c.probes {
		if p.group.partial {
			continue
		}
		for _, owner := range owners(p) {
			r.owners[p.index] = append(r.owners[p.index], owner.Name)
		}
	}
	r.names = slices.Sorted(slices.Values(r.owners[first.index]))
	c.rings.byID[string(id)] = r
	return r
}

// noteAgreement records whether all members have met, and whether the cluster has settled.
func (c *convergence) noteAgreement() {
	s, l, now := c.s, &c.rings, c.s.now()
	running, healthy := s.running(), s.healthy()
	if len(healthy) == 0 || s.any(now-s.notice, now, func(t *trouble) bool { return t.apart }) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	names := slices.Sorted(slices.Values(namesOf(healthy)))
	for _, m := range running {
		// Members that have found each other need a moment to exchange their journals.
		rings := l.during(m, now-s.inTerms(time.Second), now)
		if len(rings) != 1 || !slices.Equal(rings[0].names, names) {
			return
		}
	}
	l.met = append(l.met, now)
	changed := s.any(l.settled[len(l.settled)-1], now, func(t *trouble) bool { return t.ends || t.link != nil || t.apart })
	stayed := !changed && now-l.settled[len(l.settled)-1] <= ringsEvery
	if stayed || holdsForAll(healthy, func(m *member) bool { return incomplete(m.Stats()) == "" }) {
		l.settled = append(l.settled, now)
	}
}

// incomplete says why a member's entries may not be at all their holders, as `members --wait` does.
// A member that is alone can do no more.
func incomplete(stats node.Stats) string {
	switch {
	case !strings.HasPrefix(stats.Incomplete, "is the only member with"):
		return stats.Incomplete
	case hook.Of(stats).HandOver.Running:
		return "hands off entries"
	}
	return ""
}

// during returns the rings that a member may have had at any moment of a time.
func (l *ringLog) during(m *member, from, until time.Duration) (rings []*ring) {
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
	return slices.ContainsFunc(l.during(m, from, until), func(r *ring) bool { return slices.Contains(r.holders(p), name) })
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
