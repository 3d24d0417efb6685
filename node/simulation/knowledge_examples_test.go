package simulation_test

import (
	"net/netip"
	"testing"
	"time"
)

// life is a process in an example. Its times are in seconds.
type life struct {
	from, until int  // 0 for until: it runs in the end
	leaves      bool // it ends gracefully
	isFar       bool // it is cut off from 10 s to 60 s
	pausedUntil int  // it is paused from 15 s until then; 0: it is not
}

// The first process orders a write at 20 s. The one that is far runs in the end.
// The group has an origin. A witness is a member that knew of the write.
func TestStaleLoadIsExcusedOnlyIfWitnessesAreGone(t *testing.T) {
	for name, example := range map[string]struct {
		side    []life
		excused bool
	}{
		"the writer runs on":            {[]life{{}}, false},
		"the writer crashes alone":      {[]life{{until: 30}}, true},
		"the writer leaves alone":       {[]life{{until: 30, leaves: true}}, true},
		"it crashes after the meeting":  {[]life{{until: 70}}, false},
		"a neighbor runs on":            {[]life{{until: 30}, {}}, false},
		"it crashes before an exchange": {[]life{{until: 22}, {}}, true},
		"it leaves before an exchange":  {[]life{{until: 22, leaves: true}, {}}, false},
		"the neighbor was paused":       {[]life{{until: 30}, {pausedUntil: 29}}, true},
		"the neighbor has resumed":      {[]life{{until: 30}, {pausedUntil: 25}}, false},
		"the neighbor crashes too":      {[]life{{until: 30}, {until: 40}}, true},
		"successors overlap":            {[]life{{until: 30}, {from: 25, until: 40}, {from: 35}}, false},
		"a successor comes too late":    {[]life{{until: 30}, {from: 25, until: 40}, {from: 39}}, true},
		"its successor crashes":         {[]life{{until: 22, leaves: true}, {until: 30}}, true},
		"one successor crashes soon":    {[]life{{until: 21, leaves: true}, {until: 22}, {}}, true},
	} {
		past, p := pastOf(append(example.side, life{isFar: true}))
		if got := past.excusesStale(p); got != example.excused {
			t.Errorf("%s: a stale value is excused: %v, want %v", name, got, example.excused)
		}
	}
}

// pastOf returns the evidence of some lives, and a probe that the first process has written.
func pastOf(lives []life) (evidence, *probe) {
	seconds := func(n int) time.Duration { return time.Duration(n) * time.Second }
	s := &simulation{notice: notice}
	var members []*member
	for i, l := range lives {
		m := &member{name: letter(i), process: &process{ip: ipOf(i)}, from: seconds(l.from)}
		m.met.Store(1)
		m.ending.Store(l.until > 0)
		m.killed.Store(l.until > 0 && !l.leaves)
		m.until.Store(int64(seconds(l.until)))
		members = append(members, m)
		hosts := []netip.Addr{m.process.ip}
		if l.isFar {
			s.troubles = append(s.troubles, &trouble{members: hosts, apart: true, from: seconds(10), until: seconds(60)})
		}
		if l.pausedUntil > 0 {
			paused := &trouble{members: hosts, apart: true, pause: &pause{}, from: seconds(15), until: seconds(l.pausedUntil)}
			s.troubles = append(s.troubles, paused)
		}
	}
	rings := &ringLog{of: make(map[*member][]ringSpan), met: []time.Duration{seconds(5), seconds(65)}}
	rings.settled = rings.met
	all := &ring{names: namesOf(members), owners: [][]string{namesOf(members)}}
	for _, m := range members {
		// A new ring begins whenever a member starts.
		for _, other := range members {
			if other.from > m.from {
				rings.of[m] = append(rings.of[m], ringSpan{all, m.from, other.from})
			}
		}
		rings.of[m] = append(rings.of[m], ringSpan{all, m.from, ongoing})
	}
	p := &probe{group: &probeGroup{replicas: 1, origin: true}, by: members[0], confirmed: true}
	p.began, p.ended = seconds(20), seconds(20)
	return evidence{rings, s, members, []*probe{p}}, p
}

func TestAValueLoadedInPlaceOfASlowOwnerHasNoExcuse(t *testing.T) {
	owner, other := &member{name: "owner"}, &member{name: "other"}
	slow := &slowOwner{member: owner, trouble: &trouble{from: 10 * time.Second, until: 13 * time.Second}}
	for name, example := range map[string]struct {
		by      *member
		began   time.Duration
		standIn *slowOwner
		want    bool
	}{
		"the slow owner writes":     {owner, 12 * time.Second, slow, true},
		"it has recovered":          {owner, 14 * time.Second, slow, false},
		"another member writes":     {other, 12 * time.Second, slow, false},
		"nobody loads in its place": {owner, 12 * time.Second, nil, false},
	} {
		p := &probe{by: example.by, began: example.began}
		p.standIn.Store(example.standIn)
		if got := p.wasWrittenBySlowOwner(); got != example.want {
			t.Errorf("%s: the value has no excuse: %v, want %v", name, got, example.want)
		}
	}
}
