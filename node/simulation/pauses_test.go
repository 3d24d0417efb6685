package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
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
	onRing := slices.DeleteFunc(m.Members(), func(other node.Member) bool { return other.Draining })
	t.unknown = slices.DeleteFunc(s.running(), func(other *member) bool {
		return slices.ContainsFunc(onRing, func(known node.Member) bool { return known.Name == other.name })
	})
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

// inPlaceFor is for how long a member may serve what it has loaded in place of the key's owner.
const inPlaceFor = 5 * time.Second

// wasJustPaused reports whether a member is paused at a time, or was so recently that the calls
// which failed in the pause may still keep its circuit breakers open.
func (s *simulation) wasJustPaused(m *member, at time.Duration) bool {
	const untilFirstReply = 100 * time.Millisecond
	return s.any(at-untilFirstReply, at, func(t *trouble) bool { return t.pauses() && t.concerns(m.process.ip) })
}

// loadedInPause reports whether the member of a Get has just loaded the state with a number in
// place of the owner, because of its own pause. A real process sends no request then. Here its
// callers go on, and their clock readings can hide the pause from it. So it acts like a member that
// cannot reach the owner: see "No stale reads after a write" in docs/trust.md. c.key.mu is held.
func loadedInPause(c call, found int) bool {
	return slices.ContainsFunc(c.key.loads, func(l *load) bool {
		isFound := l.number == found || (found == 0 && l.absent)
		return isFound && l.ok && l.standsIn && l.at == c.at && c.began <= l.ended+inPlaceFor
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
		what: fmt.Sprintf("%v more to and from %s", delay, list(hosts)), members: hosts, apart: true, mutual: true,
		link: func(p simnet.Path) simnet.Link {
			if slices.Contains(hosts, p.From) || slices.Contains(hosts, p.To) {
				return simnet.Link{Delay: delay}
			}
			return simnet.Link{}
		},
	}
}
