package gap_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/gap"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// members is a cluster whose members acknowledge the node when a test says so.
type members struct {
	standing atomic.Pointer[membership.Standing]
	asked    atomic.Uint64 // rounds of acknowledgements
}

func (m *members) Standing() membership.Standing { return *m.standing.Load() }
func (m *members) IsSettled() bool               { return m.Standing().Settled }
func (m *members) Settled() <-chan struct{}      { return nil }
func (m *members) Patience() time.Duration       { return time.Second }

func (m *members) Ask() uint64 {
	round := m.asked.Add(1)
	m.standing.Store(&membership.Standing{Times: round, Known: true})
	return round
}

// acknowledge has all members tell the node that they have known it since a time.
func (m *members) acknowledge(t *gap.Tracker, since time.Time) {
	s := membership.Standing{Times: m.asked.Load(), Known: true, Settled: true, Since: since}
	m.standing.Store(&s)
	t.OnJoined(s)
}

// track calls test with the Tracker of a node that has joined.
func track(t *testing.T, test func(*gap.Tracker, *members, *hlc.Clock)) {
	synctest.Test(t, func(t *testing.T) {
		var clock hlc.Clock
		var tracker gap.Tracker
		m := &members{}
		m.Ask()
		tracker.Init(&clock, zerolog.Nop())
		tracker.Start(m)
		if s := tracker.State(); s != gap.Joining {
			t.Errorf("at first it is %v", s)
		}
		m.acknowledge(&tracker, time.Time{})
		stateIs(t, &tracker, gap.Current)
		test(&tracker, m, &clock)
	})
}

func stateIs(t *testing.T, tracker *gap.Tracker, want gap.State) {
	t.Helper()
	if s := tracker.State(); s != want {
		t.Errorf("it is %v, want %v", s, want)
	}
}

func TestAGapEndsAndIsRevalidated(t *testing.T) {
	track(t, func(tracker *gap.Tracker, _ *members, clock *hlc.Clock) {
		old := clock.Now()
		tracker.Suspect(5 * time.Second)
		stateIs(t, tracker, gap.Gap)
		during := clock.Now()
		if tracker.Trusts(during) {
			t.Error("it trusts what it gets during the gap")
		}
		time.Sleep(5 * time.Second)
		stateIs(t, tracker, gap.Revalidating)
		if tracker.Trusts(old) || tracker.Trusts(during) || !tracker.Trusts(clock.Now()) {
			t.Error("it does not trust what is newer than the gap, and nothing else")
		}
		from := tracker.TrustedFrom()
		tracker.Suspect(time.Second) // a new gap
		tracker.Revalidated(from)
		stateIs(t, tracker, gap.Gap)
		time.Sleep(time.Second)
		tracker.Revalidated(tracker.TrustedFrom())
		stateIs(t, tracker, gap.Current)
		if !tracker.Trusts(old) || tracker.KnowsWritesSince() < from {
			t.Error("it does not trust what was revalidated, or claims to know the writes of the gap")
		}
	})
}

func TestAPauseThatNobodyNoticedLeavesNoGap(t *testing.T) {
	track(t, func(tracker *gap.Tracker, m *members, clock *hlc.Clock) {
		old, before := clock.Now(), time.Now()
		time.Sleep(2 * time.Second) // without a tick
		tracker.CheckPause(time.Now())
		if tracker.Trusts(old) {
			t.Error("it trusts what it holds before the others have answered")
		}
		m.acknowledge(tracker, before)
		stateIs(t, tracker, gap.Current)

		time.Sleep(2 * time.Second)
		tracker.CheckPause(time.Now())
		m.acknowledge(tracker, time.Now()) // they had taken it for dead
		stateIs(t, tracker, gap.Gap)
		time.Sleep(gap.AfterOutage)
		stateIs(t, tracker, gap.Revalidating)
	})
}

func TestANodeThatIsNotAcknowledgedForLongStoresWhatItDoesNotTrust(t *testing.T) {
	track(t, func(tracker *gap.Tracker, m *members, _ *hlc.Clock) {
		m.Ask()
		stateIs(t, tracker, gap.Joining)
		for range 50 {
			tracker.Tick()
			time.Sleep(100 * time.Millisecond)
		}
		stateIs(t, tracker, gap.Gap)
	})
}
