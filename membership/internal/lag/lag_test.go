package lag_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/lag"
)

const tolerance = 100 * time.Millisecond

func TestOnlyLagExtendsWait(t *testing.T) {
	late := tolerance + time.Second
	for name, test := range map[string]struct {
		happen func(*lag.Meter)
		extra  time.Duration
	}{
		"answers in time":        {func(m *lag.Meter) { m.Answered(tolerance) }, 0},
		"silence":                {func(*lag.Meter) { time.Sleep(time.Minute) }, 0},
		"a late answer":          {func(m *lag.Meter) { m.Answered(late) }, 4 * time.Second},
		"a late timer":           {func(m *lag.Meter) { m.Woke(time.Now().Add(-late)) }, 4 * time.Second},
		"a very late answer":     {func(m *lag.Meter) { m.Answered(time.Hour) }, 16 * time.Second},
		"late, then an answer":   {func(m *lag.Meter) { m.Answered(late); m.Answered(0) }, 3200 * time.Millisecond},
		"late, then a timer":     {func(m *lag.Meter) { m.Answered(late); m.Woke(time.Now()) }, 4 * time.Second},
		"late, then no more yet": {func(m *lag.Meter) { m.Answered(late); time.Sleep(5 * time.Second) }, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := lag.NewMeter(tolerance)
			test.happen(m)
			if extra := m.Stretch(time.Second) - time.Second; extra != test.extra || m.IsHigh() != (extra > 0) {
				t.Errorf("%s: a wait is %v longer, want %v; IsHigh is %v", name, extra, test.extra, m.IsHigh())
			}
		})
	}
}

func TestAWaitEndsSoonAfterTheLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, began := lag.NewMeter(tolerance), time.Now()
		m.Answered(time.Minute)
		time.AfterFunc(3*time.Second, func() {
			for range 20 {
				m.Answered(0)
			}
		})
		due := began.Add(time.Second)
		for wait := m.Until(due); wait > 0; wait = m.Until(due) {
			time.Sleep(wait)
		}
		if took := time.Since(began); took < 3*time.Second || took > 3250*time.Millisecond {
			t.Errorf("the wait took %v, and the lag ended after 3s", took)
		}
	})
}
