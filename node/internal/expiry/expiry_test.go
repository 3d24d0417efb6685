package expiry_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

const second = time.Second

func newPolicy() *expiry.Policy {
	p := &expiry.Policy{Clock: new(hlc.Clock)}
	p.SetTimes(expiry.Times{TTL: 100 * second, StaleFor: 10 * second, RefreshAhead: 0.1})
	return p
}

// load returns the entry for a value that was just loaded.
func load(p *expiry.Policy, ttl time.Duration, m expiry.Mark) lru.Entry {
	e := *p.Outcome(keystate.Answer{Data: []byte("v"), TTL: ttl, Mark: uint64(m)}).Keep
	e.Version = p.Clock.Now()
	return e
}

// stateAfter waits for a time, and returns what an entry is then.
func stateAfter(p *expiry.Policy, e lru.Entry, d time.Duration) string {
	time.Sleep(d)
	if e.TTL -= d; e.TTL <= 0 {
		return "gone"
	}
	stage, _, _ := p.StageOf(&e)
	return [...]string{expiry.Fresh: "fresh", expiry.Due: "due", expiry.Stale: "stale", expiry.Expired: "expired"}[stage]
}

func TestAValueGoesThroughItsStates(t *testing.T) {
	longer := expiry.NewMark(20*second, 50*second)
	for _, c := range []struct {
		mark  expiry.Mark
		after time.Duration
		want  string
	}{
		{0, 89, "fresh"}, {0, 91, "due"}, {0, 101, "stale"}, {0, 110, "gone"},
		{expiry.NeverStale, 99, "due"}, {expiry.NeverStale, 100, "gone"},
		{longer, 119, "stale"}, {longer, 121, "expired"}, {longer, 150, "gone"},
		{expiry.NewMark(-1, 0), 109, "stale"},
		{expiry.ForPrevious, 109, "stale"}, {expiry.ForPrevious, 80_000, "expired"},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPolicy()
			if got := stateAfter(p, load(p, p.TTLOrDefault(0), c.mark), c.after*second); got != c.want {
				t.Errorf("mark %x, after %d s: %s, want %s", c.mark, c.after, got, c.want)
			}
		})
	}
}

func TestEntryKeepsOriginalStaleFor(t *testing.T) {
	for _, staleFor := range []time.Duration{0, 5 * second, 10 * second, time.Hour} {
		for _, mark := range []expiry.Mark{0, expiry.NewMark(-1, 0)} {
			wants := map[time.Duration]string{89 * second: "fresh", 91 * second: "due", 100*second + staleFor: "gone"}
			if staleFor > 0 {
				wants[101*second], wants[99*second+staleFor] = "stale", "stale"
			}
			for after, want := range wants {
				synctest.Test(t, func(t *testing.T) {
					p := newPolicy()
					p.SetTimes(expiry.Times{StaleFor: staleFor})
					e := load(p, 100*second, mark)
					p.SetTimes(expiry.Times{StaleFor: time.Minute, RefreshAhead: 0.1})
					if got := stateAfter(p, e, after); got != want {
						t.Errorf("StaleFor %v, mark %x, after %v: %s, want %s", staleFor, mark, after, got, want)
					}
				})
			}
		}
	}
}

func TestOutcomeDecidesHowLongAnswerIsKept(t *testing.T) {
	for want, a := range map[string]keystate.Answer{
		"kept for 1m10s":   {TTL: time.Minute},
		"kept for 0s":      {},
		"kept for 2s":      {Absent: true, TTL: 2 * second},
		"dropped":          {TTL: -1},
		"kept for 24h0m0s": {TTL: -1, Mark: uint64(expiry.ForPrevious)},
	} {
		out, got := newPolicy().Outcome(a), "dropped"
		if out.Keep != nil {
			got = fmt.Sprint("kept for ", out.Keep.TTL)
		}
		if got != want || out.TTL < 0 {
			t.Errorf("%+v: %s, served with the TTL %v; want %s", a, got, out.TTL, want)
		}
	}
}

func TestJitterTakesHalfOfATTLAtMost(t *testing.T) {
	p, shortest := newPolicy(), time.Minute
	p.SetTimes(expiry.Times{Jitter: time.Hour})
	for range 1000 {
		shortest = min(shortest, p.Jittered(time.Minute))
	}
	if shortest < 30*second || shortest > 35*second || p.Jittered(0) != 0 {
		t.Errorf("a minute becomes %v", shortest)
	}
}

func TestAPeerServesAValueNoLongerThanItsMarkAllows(t *testing.T) {
	p := newPolicy()
	if ttl, ok := p.TTLForPeer(&keystate.Answer{TTL: 30 * second, Mark: uint64(expiry.NeverStale)}); ttl != 20*second || !ok {
		t.Errorf("the peer gets %v, %v", ttl, ok)
	}
	if _, ok := p.TTLForPeer(&keystate.Answer{TTL: 9 * second, Mark: uint64(expiry.NeverStale)}); ok {
		t.Error("the peer would serve the value stale")
	}
}
