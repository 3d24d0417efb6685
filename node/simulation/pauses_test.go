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

// pause is a time in which a member's process stands still.
type pause struct {
	lasts  time.Duration
	frozen bool // its clock stands still too
	deaf   bool // it never gets what is sent to it meanwhile
}

func (p pause) String() string {
	what := "is paused"
	if p.frozen {
		what += ", and so is its clock"
	}
	if p.deaf {
		what += ", and gets nothing"
	}
	return what
}

// pause stops a member's process for a while, unless it is stopped already.
func (s *simulation) pause(m *member, p pause) {
	if m.pausing.Swap(true) {
		return
	}
	t := &trouble{what: m.name + " " + p.String(), members: []netip.Addr{m.process.ip}, apart: true, total: true, pause: &p}
	if p.deaf {
		t.link = func(path simnet.Path) simnet.Link { return simnet.Link{Cut: path.To == m.process.ip} }
	}
	end := s.begin(t)
	if m.process.pause(); p.frozen {
		m.process.freeze()
	}
	time.AfterFunc(p.lasts, func() {
		if p.deaf {
			m.process.reset()
		}
		end()
		m.pausing.Store(false)
		m.process.resume()
	})
}

// stumble has one member, several or all become slow or stand still.
func (s *simulation) stumble(ctx context.Context, random *rand.Rand) {
	members := s.healthy()
	random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	members = members[:[]int{1, 1 + random.IntN(len(members)), len(members)}[random.IntN(3)]]
	lasts := time.Duration(1000+random.IntN(9000)) * time.Millisecond
	switch n := random.IntN(8); {
	case n < 5:
		p := pause{lasts: lasts, frozen: random.IntN(3) == 0, deaf: random.IntN(3) == 0}
		for _, m := range members {
			s.pause(m, p)
			p.lasts += time.Duration(random.IntN(2)*random.IntN(1000)) * time.Millisecond
		}
	case n < 6:
		for _, m := range members {
			go s.starve(ctx, m, lasts, fork(random))
		}
	case n < 7:
		for _, m := range members {
			s.slowDown(m, time.Duration(1+random.IntN(100))*time.Millisecond, lasts)
		}
	default:
		time.AfterFunc(lasts, s.begin(slowLinks(members, time.Duration(20+random.IntN(300))*time.Millisecond)))
	}
}

// starve has a member stop and go on at random for a while, or until ctx ends.
func (s *simulation) starve(ctx context.Context, m *member, lasts time.Duration, random *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, lasts)
	defer cancel()
	for ctx.Err() == nil && !m.ending.Load() {
		stop := time.Duration(1+random.IntN(2000)) * time.Millisecond
		s.pause(m, pause{lasts: stop})
		select {
		case <-time.After(stop + time.Duration(1+random.IntN(1000))*time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// slowDown has a member take some time for each packet and each read, so that these queue up.
func (s *simulation) slowDown(m *member, lag, lasts time.Duration) {
	end := s.begin(&trouble{
		what: fmt.Sprintf("%s takes %v for each message", m.name, lag), members: []netip.Addr{m.process.ip}, apart: true, slow: true,
	})
	m.process.lag.Add(int64(lag))
	time.AfterFunc(lasts, func() {
		end()
		m.process.lag.Store(0)
	})
}

// slowLinks delays everything to and from some members. Gossip may take them for dead.
func slowLinks(members []*member, delay time.Duration) *trouble {
	var hosts []netip.Addr
	for _, m := range members {
		hosts = append(hosts, m.process.ip)
	}
	return &trouble{
		what: fmt.Sprintf("%v more to and from %s", delay, list(hosts)), members: hosts, apart: true,
		link: func(p simnet.Path) simnet.Link {
			if slices.Contains(hosts, p.From) || slices.Contains(hosts, p.To) {
				return simnet.Link{Delay: delay}
			}
			return simnet.Link{}
		},
	}
}
