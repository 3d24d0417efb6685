package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

// This file has the faults that only histories with a quorum have.

// disturbQuorum sometimes takes a step in place of disturb, and reports whether it did.
func (s *simulation) disturbQuorum(ctx context.Context) bool {
	if s.quorum.size == 0 {
		return false
	}
	if changes := s.quorum.changes; changes != nil && changes.IntN(4) == 0 {
		s.raiseQuorum(ctx, fork(changes)) // the step follows at once
	}
	random := fork(s.quorum.random)
	lasts := time.Duration(1+random.IntN(40)) * time.Second
	switch n := random.IntN(20); {
	case len(s.healthy()) <= s.quorum.size && !s.isFull() && n >= 8: // else nobody can be excluded
		s.replenish(s.quorum.size + 1)
	case n == 0:
		time.AfterFunc(lasts, s.begin(s.cutInbound(random)))
	case n == 1:
		time.AfterFunc(lasts, s.begin(s.bridge(random)))
	case n == 2:
		time.AfterFunc(lasts, s.begin(s.cutAnyLinks(random)))
	case n == 3, n == 4:
		s.cutGossipFirst(ctx, random, lasts)
	case n == 5:
		s.crashMajority(ctx, random)
	default:
		return false
	}
	return true
}

// restoreQuorum starts new members until a quorum runs.
func (s *simulation) restoreQuorum() { s.replenish(s.quorum.size) }

// replenish starts new members until so many are healthy, as far as there is room.
func (s *simulation) replenish(members int) {
	for len(s.healthy()) < members && !s.isFull() && !s.t.Failed() {
		s.start(s.newHost())
	}
}

// cutWhere completes a trouble that cuts some paths.
func cutWhere(t *trouble, isCut func(simnet.Path) bool) *trouble {
	t.apart = true
	t.link = func(p simnet.Path) simnet.Link { return simnet.Link{Cut: isCut(p)} }
	return t
}

func crosses(p simnet.Path, some []netip.Addr) bool {
	return slices.Contains(some, p.From) != slices.Contains(some, p.To)
}

// cutInbound lets packets leave some members, and none arrive.
func (s *simulation) cutInbound(random *rand.Rand) *trouble {
	some := s.someHosts(random)
	t := &trouble{what: "nothing gets into " + list(some), members: some, total: true}
	return cutWhere(t, func(p simnet.Path) bool { return crosses(p, some) && slices.Contains(some, p.To) })
}

// bridge makes two sides, and one member that reaches both.
func (s *simulation) bridge(random *rand.Rand) *trouble {
	hosts := hostsOf(s.running())
	random.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	middle := hosts[0]
	side := hosts[1:][:len(hosts)/2]
	t := &trouble{what: fmt.Sprintf("only %v reaches %s", middle, list(side)), members: hosts[1:], mutual: true}
	return cutWhere(t, func(p simnet.Path) bool { return crosses(p, side) && p.From != middle && p.To != middle })
}

// cutAnyLinks cuts each direction of each link with a probability of a third.
func (s *simulation) cutAnyLinks(random *rand.Rand) *trouble {
	hosts := hostsOf(s.running())
	var cut [][2]netip.Addr
	for _, from := range hosts {
		for _, to := range hosts {
			if from != to && random.IntN(3) == 0 {
				cut = append(cut, [2]netip.Addr{from, to})
			}
		}
	}
	t := &trouble{what: fmt.Sprint("cut one way: ", cut), members: hosts, mutual: true}
	return cutWhere(t, func(p simnet.Path) bool { return slices.Contains(cut, [2]netip.Addr{p.From, p.To}) })
}

// cutGossipFirst cuts some members off in two steps. So they still have their leases when the
// others take them for dead.
func (s *simulation) cutGossipFirst(ctx context.Context, random *rand.Rand, lasts time.Duration) {
	some := s.someHosts(random)
	gossip := &trouble{what: "no gossip to and from " + list(some), members: some}
	defer s.begin(cutWhere(gossip, func(p simnet.Path) bool { return crosses(p, some) && p.Port != httpPort }))()
	sleep(ctx, s.inTerms(time.Second+durationBelow(random, 3*time.Second)))
	all := &trouble{what: "cut off: " + list(some), members: some, total: true}
	time.AfterFunc(lasts, s.begin(cutWhere(all, func(p simnet.Path) bool { return crosses(p, some) })))
}

// crashMajority cuts a member off, and kills some or all of the others before it is back.
func (s *simulation) crashMajority(ctx context.Context, random *rand.Rand) {
	m := oneOf(random, s.healthy()...)
	hosts := []netip.Addr{m.process.ip}
	t := &trouble{what: "cut off: " + list(hosts), members: hosts, total: true}
	heal := s.begin(cutWhere(t, func(p simnet.Path) bool { return crosses(p, hosts) }))
	sleep(ctx, s.inTerms(3*time.Second+durationBelow(random, 10*time.Second)))
	for _, other := range s.healthy() {
		if other != m && random.IntN(3) > 0 {
			s.kill(other)
		}
	}
	heal()
	s.restoreQuorum()
}
