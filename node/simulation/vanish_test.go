package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Rows vanish from an origin, and nobody tells the cluster. The first Get that reports such a row
// as not found counts as a write: no later Get may return the row.

// mayVanish reports whether the cluster finds out if a row of a group vanishes. If the origin lags,
// a later load may find the row again.
func (g *group) mayVanish() bool { return g.s.vanishes && g.cfg.TTL > 0 && g.cfg.OriginLag == 0 }

// vanish takes the row of a key from the origin, if it has one.
func (k *key) vanish() {
	k.writing <- struct{}{}
	defer func() { <-k.writing }()
	if k.state().absent {
		return
	}
	st := k.next(true, false)
	k.mu.Lock()
	st.vanished = true
	k.mu.Unlock()
	k.note("the row vanishes: state %d", st.number)
}

// vanishRows has a row vanish now and then, until ctx ends.
func (s *simulation) vanishRows(ctx context.Context, random *rand.Rand) {
	for s.vanishes && ctx.Err() == nil {
		if g := oneOf(random, s.groups...); g.mayVanish() {
			oneOf(random, g.keys...).vanish()
		}
		sleep(ctx, time.Duration(random.IntN(6000))*time.Millisecond)
	}
}

// judgeVanished judges a Get that has not found a key, if nothing but a vanished row explains that.
// oldest is the oldest state that the Get may see. k.mu is held.
//
// During a trouble, another member than the owner may have asked the origin. That tells nothing of
// what the owner holds.
func (s *simulation) judgeVanished(c call, oldest *state) error {
	k := c.key
	gone := k.states[len(k.states)-1]
	if !gone.vanished || gone.acked > 0 || oldest.number != gone.number-1 || oldest.absent || k.laggedAbsent(oldest) {
		return nil
	}
	if !s.isCalm(call{at: c.at, began: oldest.told, ended: c.ended}) {
		return nil
	}
	if oldest.wasSet && c.ended < oldest.told+least(k.group.variants, ttlOf) && !k.failedSince(oldest.told-removalEnds) {
		return fmt.Errorf("state %d was Set at %.4f, and its TTL is not over", oldest.number, oldest.told.Seconds())
	}
	gone.by, gone.told, gone.acked = c.at, gone.since, c.ended
	return nil
}

// failedSince reports whether a write has failed since a time. A removal may go on. k.mu is held.
func (k *key) failedSince(from time.Duration) bool {
	return slices.ContainsFunc(k.writes, func(w *write) bool { return w.err != nil && w.ended >= from })
}

// loseRow has a row vanish while nothing is wrong, and callers ask for it until it is not found.
func (s *simulation) loseRow(random *rand.Rand, k *key) {
	s.write(random, k)
	s.getAll()
	k.vanish()
	ttl := most(k.group.variants, ttlOf)
	time.Sleep(least(k.group.variants, ttlOf) * 4 / 10)
	for end := s.now() + ttl; s.now() < end && !s.t.Failed(); time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(s.t.Context(), patience)
		err := s.callGet(ctx, call{key: k, at: oneOf(random, s.healthy()...), patience: patience})
		if cancel(); errors.Is(err, node.ErrNotFound) {
			return
		}
	}
}

// endOwner has a removal lose its caller and a row vanish, and then ends the owner of their key.
// Most histories have too much trouble for the model to judge these strictly otherwise.
func (s *simulation) endOwner(random *rand.Rand) {
	groups := slices.DeleteFunc(slices.Clone(s.groups), func(g *group) bool { return !g.origin })
	if len(groups) == 0 || s.t.Failed() {
		return
	}
	g := oneOf(random, groups...)
	k := oneOf(random, g.keys...)
	if !g.mayVanish() && !s.cancels {
		return
	}
	if s.getAll(); s.cancels {
		s.hangUp(random, k)
		s.getAll()
	}
	if g.mayVanish() {
		s.loseRow(random, k)
	}
	healthy := s.healthy()
	owner := healthy[0].Owners(g.name, k.name, 1)[0].Name
	i := slices.IndexFunc(healthy, func(m *member) bool { return m.name == owner })
	if i < 0 || len(healthy) < 2 {
		return
	}
	oneOf(random, s.kill, s.leave)(healthy[i])
	if s.cancels && !g.mayVanish() {
		s.hangUp(random, k)
	}
	for range 4 {
		s.getAll()
		time.Sleep(700 * time.Millisecond)
	}
}
