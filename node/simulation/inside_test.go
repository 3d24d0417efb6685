package simulation_test

import (
	"fmt"
	"slices"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/inspect"
)

// This file checks invariants inside the nodes. So a fault shows when it arises, and not only if a
// Get meets it:
//
//   - At most one member acts on a key.
//   - A write would reach each member that may serve its key, or wait for the end of its lease.

// inspectEvery is the longest time between two checks. Each write is followed by one, too.
const inspectEvery = 200 * time.Millisecond

// inside is a group on one member.
type inside struct {
	inspect.Probe
	*member
}

// watch observes the cluster, checks the invariants and plays the operator, until stop is called.
func (s *simulation) watch() (stop func()) {
	tick, stopped := time.NewTicker(inspectEvery), make(chan struct{})
	go func() {
		for !s.t.Failed() {
			select {
			case <-tick.C:
				s.operate()
			case <-s.written:
			case <-stopped:
				return
			}
			synctest.Wait() // from here on, no other goroutine runs
			s.noteAgreement()
			s.checkInside()
		}
	}()
	return func() { tick.Stop(); close(stopped) }
}

func (s *simulation) checkInside() {
	check := func(group string, keys ...string) {
		all := s.insides(group)
		for _, key := range keys {
			if err := checkKey(all, key); err != nil {
				s.broken("inside, %s %q at %.4f: %v\n%s", group, key, s.now().Seconds(), err, s.holders(group, key))
			}
		}
	}
	for _, g := range s.groups {
		var names []string
		for _, k := range g.keys {
			names = append(names, k.name)
		}
		check(g.name, names...)
	}
	for _, g := range s.shared {
		check(g.name, slices.Concat(sharedKeys, tokenKeys)...)
	}
}

// insides returns a group on all members of the cluster that have it, also on those that are
// leaving. It returns none while there may be two clusters.
func (s *simulation) insides(group string) (all []inside) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.period().split != none {
		return nil
	}
	for _, m := range s.members {
		if m.hasStoppedServing() || m.observed.wasAlone(s.now()) {
			continue
		}
		if g, ok := m.Group(group); ok {
			all = append(all, inside{inspect.Of(g), m})
		}
	}
	return all
}

// checkKey returns the first invariant that is broken for a key.
func checkKey(all []inside, key string) error {
	i := slices.IndexFunc(all, func(m inside) bool { return m.Orders(key) })
	if i < 0 {
		return nil
	}
	owner := all[i]
	waits := owner.View().HasLeasedOutsider(owner.Hash(key))
	for _, m := range all {
		kind, lender := m.Entry(key)
		switch {
		case m.member == owner.member:
		case m.Orders(key):
			return fmt.Errorf("%s and %s both act on it", owner.name, m.name)
		case kind == inspect.None, waits:
		case kind == inspect.Leased && (lender != owner.ID || !owner.Revokes(key, m.ID)):
			return fmt.Errorf("%s may serve a copy, which its owner %s would not revoke", m.name, owner.name)
		case kind != inspect.Leased && !slices.Contains(owner.Tells(key), m.Self().Name):
			return fmt.Errorf("%s may serve it (as a holder: %v), and its owner %s would not tell it of a write",
				m.name, kind == inspect.Held, owner.name)
		}
	}
	return nil
}
