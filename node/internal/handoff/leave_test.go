package handoff_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/transport"
)

// leaves has the member leave within a time.
func (m *member) leaves(within time.Duration) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), within)
	defer cancel()
	m.Stop()
	m.StopAccepting()
	m.set.DrainSelf()
	return m.Leave(ctx, false)
}

func TestALeavingMemberGivesEachKeyToItsNextOwner(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.sees("abc")
		toB, toC := peerstest.KeysOf("abc", "ab", 3), peerstest.KeysOf("abc", "ac", 3)
		m.loads(slices.Concat(toB, toC)...)
		if err := m.leaves(time.Minute); err != nil {
			t.Error(err)
		}
		m.hasSent('b', toB...)
		m.hasSent('c', toC...)
		if p := m.Progress(); !p.Leaving || p.Running || p.Given != 6 {
			t.Errorf("the progress is %+v", p)
		}
	})
}

func TestLeaveTriesNextSuccessorAfterLongRefusal(t *testing.T) {
	for refusesFor, isReplaced := range map[time.Duration]bool{3 * time.Second: false, time.Hour: true} {
		asMember(t, func(t *testing.T, m *member) {
			m.sees("abcd")
			key := peerstest.KeyOf("abcd", "abcd")
			m.loads(key)
			m.peers['b'].Answers(refusal, 0)
			defer time.AfterFunc(refusesFor, func() { m.peers['b'].Answers(transport.Response{}, 0) }).Stop()
			if err, p := m.leaves(30*time.Second), m.Progress(); err != nil || p.Given != 1 || p.Took > 11*time.Second {
				t.Errorf("refused for %v: error %v, progress %+v", refusesFor, err, p)
			}
			if isReplaced {
				m.hasSent('c', key)
			}
			m.hasSent('c')
			m.hasSent('d')
		})
	}
}

func TestALeaveRetriesWhileItHasTime(t *testing.T) {
	for _, hasOrigin := range []bool{true, false} {
		asMember(t, func(t *testing.T, m *member) {
			m.rebalancer.Store.HasOrigin = hasOrigin
			m.sees("ab")
			m.loads(peerstest.KeyOf("ab", "a"))
			m.peers['b'].Answers(refusal, 0)
			time.AfterFunc(20*time.Second, func() { m.peers['b'].Answers(transport.Response{}, 0) })
			if err, p := m.leaves(time.Minute), m.Progress(); err != nil || p.Given != 1 || p.Took > 21*time.Second {
				t.Errorf("origin %v: error %v, progress %+v", hasOrigin, err, p)
			}
			if attempts := len(m.peers['b'].Requests()); attempts > 100 {
				t.Errorf("origin %v: %d attempts in 20 s", hasOrigin, attempts)
			}
		})
	}
}

func TestALeaveEndsOnceNoMemberStays(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.HasOrigin = false
		m.sees("ab")
		m.loads(peerstest.KeyOf("ab", "a"))
		m.peers['b'].Answers(refusal, 0)
		m.peers['a'].Draining = true
		m.peers['b'].Draining = true
		go func() {
			time.Sleep(time.Second)
			m.sees("ab")
		}()
		if err, p := m.leaves(time.Minute), m.Progress(); err != nil || p.Refused != 1 || p.Took > 2*time.Second {
			t.Errorf("error %v, progress %+v", err, p)
		}
		pass(moment)
	})
}

func TestALeaveFromAStaticListWaitsOnlyBriefly(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.static, m.rebalancer.Store.HasOrigin = true, false
		m.sees("ab")
		m.loads(peerstest.KeyOf("ab", "a"))
		m.peers['b'].Answers(refusal, 0)
		if err, p := m.leaves(time.Minute), m.Progress(); err != nil || p.Refused != 1 || p.Took > 2*time.Second {
			t.Errorf("error %v, progress %+v", err, p)
		}
	})
}

func TestDeclinedEntriesFailALeaveIfTheyHaveNoOrigin(t *testing.T) {
	for _, hasOrigin := range []bool{true, false} {
		asMember(t, func(t *testing.T, m *member) {
			m.rebalancer.Store.HasOrigin = hasOrigin
			m.sees("ab")
			m.loads(peerstest.KeysOf("ab", "a", 3)...)
			m.peers['b'].Answers(transport.Response{Code: transport.TooLarge}, 0)
			err, p := m.leaves(time.Minute), m.Progress()
			isReported := strings.Contains(fmt.Sprint(err), "3 of them have no origin")
			if isReported == hasOrigin || (hasOrigin && err != nil) || p.Refused != 3 || p.Took > time.Second {
				t.Errorf("origin %v: error %v, progress %+v", hasOrigin, err, p)
			}
		})
	}
}

func TestAReplicaGetsALeaversKeyOnlyIfItIsTheFirstHolder(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.Replicas = 3
		m.sees("abcd")
		key := peerstest.KeyOf("abcd", "abcd")
		m.loads(key)
		if err := m.leaves(time.Minute); err != nil {
			t.Error(err)
		}
		m.hasSent('b', key)
		m.hasSent('c')
		m.hasSent('d', key)
	})
}

func TestLeaveSendsNoPossiblyStaleEntry(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.sees("ab")
		m.loads(peerstest.KeyOf("ab", "a"))
		m.hides(true)
		if err := m.leaves(time.Minute); err != nil {
			t.Error(err)
		}
		m.hasSent('b')
	})
}

func TestLeaveTimeoutReportsRemainingEntries(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.sees("ab")
		m.loads(peerstest.KeysOf("ab", "a", 100)...)
		m.peers['b'].Answers(transport.Response{}, time.Hour)
		err := m.leaves(moment)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "100 of 100 entries") {
			t.Errorf("the error is %v", err)
		}
	})
}
