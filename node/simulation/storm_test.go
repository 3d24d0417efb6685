package simulation_test

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

// stormPackets is how many packets one host may send to another in a second. A read of a stream
// counts like a packet. The calls of a history stay well below that, and a loop of requests without
// a pause exceeds it within a fraction of a second.
const stormPackets = 6000

// uncachedPackets is added to stormPackets for each key that a caller gets from nested caches
// without a quorum. Nothing is cached then, so each level asks the owners for its values and
// stamps. That takes about 70 packets for each key, so a loop still exceeds the limit.
const uncachedPackets = 50

// traffic counts the packets of the current second.
type traffic struct {
	mu      sync.Mutex // guards following
	second  time.Duration
	packets map[[2]netip.Addr]int // by sender and receiver
	allowed int                   // beyond stormPackets
	peak    int                   // of any second
	storm   error                 // the first one
}

// count counts a packet. It returns an error once there has been a message storm.
func (t *traffic) count(p simnet.Path, now time.Duration) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked(now)
	pair := [2]netip.Addr{p.From, p.To}
	t.packets[pair]++
	t.peak = max(t.peak, t.packets[pair])
	if t.packets[pair] > stormPackets+t.allowed && t.storm == nil {
		t.storm = fmt.Errorf("a message storm: %v has sent over %d packets to %v in the second from %v on",
			p.From, stormPackets+t.allowed, p.To, t.second)
	}
	return t.storm
}

// allow raises the limit of the current second.
func (t *traffic) allow(packets int, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked(now)
	t.allowed += packets
}

func (t *traffic) advanceLocked(now time.Duration) {
	if second := now.Truncate(time.Second); second != t.second || t.packets == nil {
		t.second = second
		t.packets = make(map[[2]netip.Addr]int)
		t.allowed = 0
	}
}

func (t *traffic) busiest() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peak
}

// stormDelay returns the delay that a packet gets because of a message storm, and reports the
// storm. The delay slows the loop down, so that the history can end.
func (s *simulation) stormDelay(p simnet.Path) time.Duration {
	if s.traffic == nil {
		return 0
	}
	if err := s.traffic.count(p, s.now()); err != nil {
		s.broken("%v", err)
		return 100 * time.Millisecond
	}
	return 0
}

// allowUncached raises the limit for a Get from nested caches. Nested Gets do not count, or a loop
// of loads would excuse itself.
func (s *simulation) allowUncached(get call) {
	if s.traffic != nil && !get.nested && !s.isCalm(get) {
		s.traffic.allow(uncachedPackets, get.ended)
	}
}

// findings keeps the errors that would fail a test.
type findings struct {
	testing.TB
	text string
}

func (f *findings) Errorf(format string, args ...any) { f.text += fmt.Sprintf(format, args...) }

func TestALoopOfRequestsIsAMessageStorm(t *testing.T) {
	for pause, isStorm := range map[time.Duration]bool{0: true, 5 * time.Millisecond: false} {
		synctest.Test(t, func(t *testing.T) {
			found := &findings{TB: t}
			s := newSimulation(found, 1)
			s.traffic = new(traffic)
			for s.now() < 2*time.Second {
				// A request and its reply cross the link three times in each direction.
				var link simnet.Link
				for range 3 {
					link = s.link(simnet.Path{From: ipOf(0), To: ipOf(1), Port: httpPort})
				}
				time.Sleep(2*link.Delay + pause)
			}
			if strings.Contains(found.text, "a message storm") != isStorm {
				t.Errorf("with pauses of %v, the findings are %q", pause, found.text)
			}
		})
	}
}
