package simulation_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFaultExcusesNoStaleValueAndOnlyTheLossOfAllHolders(t *testing.T) {
	const owner, replica, third = 0, 1, 2
	cut := func(s *simulation, m *member) { s.begin(cutOff([]netip.Addr{m.process.ip})) }
	for name, c := range map[string]struct {
		fault    func(*simulation, *member)
		hits     []int
		replicas int
		want     excuse
	}{
		"the owner is cut off":        {cut, []int{owner}, 2, none},
		"the owner crashes":           {(*simulation).kill, []int{owner}, 2, none},
		"the only holder crashes":     {(*simulation).kill, []int{owner}, 1, "all holders lost it"},
		"two others crash":            {(*simulation).kill, []int{replica, third}, 1, none},
		"the owner and replica crash": {(*simulation).kill, []int{owner, replica}, 2, "all holders lost it"},
	} {
		t.Run(name, func(t *testing.T) {
			runPart(t, 1, func(s *simulation) {
				defer s.stopAll()
				k, holders := s.writeTwice(c.replicas)
				for _, i := range c.hits {
					c.fault(s, holders[i])
				}
				time.Sleep(notice)
				get := call{key: k, at: s.running()[0], began: s.now(), ended: s.now()}
				if s.wrongState(get, 1, false) == nil {
					s.t.Error("a stale value is excused")
				}
				if got := s.whyGone(k.group.subject(k.name), k.state().told, get); got != c.want {
					s.t.Errorf("the excuse for a lost value is %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestASeedlessMemberExcusesStaleValuesOnlyUntilItJoins(t *testing.T) {
	runPart(t, 1, func(s *simulation) {
		defer s.stopAll()
		k, _ := s.writeTwice(1)
		began := s.now()
		lone := s.start(launch{name: "lone", ip: ipOf(3), alone: 2 * time.Second})
		s.agree(time.Minute)
		time.Sleep(inspectEvery)
		for at, want := range map[time.Duration]excuse{began + time.Second: seedless, s.now(): none} {
			if got := s.whyUnknown(new(k.state()), call{at: lone, began: at, ended: at}, false); got != want {
				s.t.Errorf("at %v, the excuse is %q, want %q", at, got, want)
			}
		}
	})
}

func TestTwoMembersMustNotActOnAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, 1)
		defer s.stopAll()
		s.start(launch{name: "n0", ip: ipOf(0)}).wrong = "so it is no seed"
		s.start(launch{name: "n1", ip: ipOf(1)})
		time.Sleep(notice)
		if err := checkKey(s.insides("g0"), "key"); err == nil {
			t.Error("two clusters break no invariant")
		}
	})
}

// writeTwice starts three members, and sets a key without an origin twice. It returns the members
// in the order in which they own the key.
func (s *simulation) writeTwice(replicas int) (k *key, holders []*member) {
	s.useDefaults()
	s.cancels = false
	g := &group{s: s, name: "kept", variants: variants{{Replicas: replicas}}}
	g.makeKeys()
	s.groups, k = []*group{g}, g.keys[0]
	for i := range 3 {
		s.start(launch{name: fmt.Sprint("n", i), ip: ipOf(i)})
	}
	s.agree(time.Minute)
	for range 2 {
		s.writeOnly(s.random(1), k, false)
	}
	all := s.running()
	for _, owner := range all[0].Owners(g.name, k.name, 3) {
		holders = append(holders, all[slices.IndexFunc(all, func(m *member) bool { return m.name == owner.Name })])
	}
	return k, holders
}
