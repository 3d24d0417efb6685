package simulation_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

var onlyLinks = flag.Bool("links", false, "run only the part with cut links, and in each history")

// cutSettles is the time within which calls must succeed again while a link stays cut.
const cutSettles = 30 * time.Second

// cutLinks are links that let nothing pass, while their ends reach other members.
type cutLinks struct {
	links    [][2]netip.Addr
	oneWay   bool // packets from the second end to the first one arrive
	onlyHTTP bool
}

// drawCutLinks draws up to three links. Each member still reaches half of the others, so all stay
// on the ring.
func drawCutLinks(random *rand.Rand, members int) cutLinks {
	c := cutLinks{oneWay: random.IntN(2) == 0, onlyHTTP: random.IntN(3) == 0}
	cuts := make([]int, members)
	for range 1 + random.IntN(3) {
		ends := random.Perm(members)[:2]
		if 2*(max(cuts[ends[0]], cuts[ends[1]])+1) > members-1 {
			continue
		}
		cuts[ends[0]]++
		cuts[ends[1]]++
		c.links = append(c.links, [2]netip.Addr{ipOf(ends[0]), ipOf(ends[1])})
	}
	return c
}

func (c cutLinks) drops(p simnet.Path) bool {
	if c.onlyHTTP && p.Port != httpPort {
		return false
	}
	isWayBack := slices.Contains(c.links, [2]netip.Addr{p.To, p.From})
	return slices.Contains(c.links, [2]netip.Addr{p.From, p.To}) || (isWayBack && !c.oneWay)
}

// trouble returns what the model knows of the cut while it excuses anything. It then counts as a
// partition around each end.
func (c cutLinks) trouble() *trouble {
	t := &trouble{apart: true}
	var names []string
	for _, link := range c.links {
		t.members = append(t.members, link[:]...)
		names = append(names, fmt.Sprintf("%v to %v", link[0], link[1]))
	}
	t.what = fmt.Sprintf("links may be felt (one way %v, only HTTP %v): %s", c.oneWay, c.onlyHTTP, strings.Join(names, ", "))
	return t
}

// runCutLinks is the part of a history in which links are cut for long. The model is told only of
// the beginning of the cut. From cutSettles on, it demands all that it does of a healthy cluster.
func (s *simulation) runCutLinks() {
	defer s.stopAll()
	random := s.random(3100)
	probes := s.addConvergence(probesOfCase)
	members := 3 + random.IntN(3)
	for i := range members {
		s.start(launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random)})
	}
	s.agree(30 * time.Second)
	probes.fill()
	lasts := cutSettles - settling + s.settling + 20*time.Second
	probes.use(s.random(3101), probes.share(0, 1), lasts+20*time.Second)
	ctx, stopUsers := context.WithCancel(s.t.Context())
	var all sync.WaitGroup
	for i := range users {
		all.Go(func() { s.use(ctx, s.random(uint64(3110+i))) })
	}
	time.Sleep(5 * time.Second)

	cut := drawCutLinks(random, members)
	time.AfterFunc(cutSettles-settling, s.begin(cut.trouble()))
	s.net.Shape(func(p simnet.Path) simnet.Link {
		link := s.link(p)
		link.Cut = link.Cut || cut.drops(p)
		return link
	})
	s.wantStableRing(lasts)
	if random.IntN(2) == 0 {
		// Another fault may take away the relay, and so make a partition.
		s.begin(cut.trouble())
		faults, cancel := context.WithTimeout(ctx, 20*time.Second)
		s.disturb(faults, s.random(3102))
		cancel()
	}
	s.timeline.add(s, "the links are repaired")
	s.net.Shape(s.link)
	s.calm()
	time.Sleep(15 * time.Second)
	stopUsers()
	all.Wait()
	s.agree(2 * time.Minute)
	s.getAll()
	probes.check()
}

// wantStableRing checks for some time that no member's ring changes.
func (s *simulation) wantStableRing(lasts time.Duration) {
	members := s.healthy()
	ring := members[0].Stats().RingHash
	for end := s.now() + lasts; s.now() < end; time.Sleep(500 * time.Millisecond) {
		for _, m := range members {
			if m.Stats().RingHash != ring {
				s.broken("a cut link has changed the ring of %s at %.4f: %+v", m.name, s.now().Seconds(), m.Members())
			}
		}
	}
}
