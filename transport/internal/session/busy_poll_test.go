package session_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/session"
)

func TestAReaderPollsWhileThatHelps(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	session.SetCPUQuota(t, 2)
	poll := session.NewPoll(new(atomic.Uint64), 0)
	// polled returns in how many of 1,000 waits the reader polls, and in how many something comes
	// with the third attempt.
	polled := func(comes bool) (waits, successes int) {
		for range 1000 {
			attempts := 0
			came := poll(func() bool { attempts++; return comes && attempts == 3 })
			if attempts > 0 {
				waits++
			}
			if came {
				successes++
			}
		}
		return waits, successes
	}
	if _, successes := polled(true); successes < 900 { // on a busy machine, some fail
		t.Errorf("polling brought something in %d of 1000 waits", successes)
	}
	if waits, successes := polled(false); waits > 12 || successes > 0 {
		t.Errorf("%d of 1000 waits polled for nothing, and %d brought something", waits, successes)
	}
	if waits, _ := polled(true); waits < 700 {
		t.Errorf("only %d of 1000 waits polled once that helped again", waits)
	}
}

func TestAReaderPollsLongerForManyKeys(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	session.SetCPUQuota(t, 2)
	synctest.Test(t, func(t *testing.T) {
		for keys, want := range map[int]time.Duration{
			0:    50 * time.Microsecond,
			30:   80 * time.Microsecond,
			1024: 150 * time.Microsecond,
		} {
			began := time.Now()
			session.NewPoll(new(atomic.Uint64), keys)(func() bool { <-time.After(time.Microsecond); return false })
			if got := time.Since(began); got != want {
				t.Errorf("polled for %v with %d keys, want %v", got, keys, want)
			}
		}
	})
}

func TestAReaderGivesWayToOtherSessions(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	session.SetCPUQuota(t, 2)
	var received atomic.Uint64
	attempts := 0
	if session.NewPoll(&received, 0)(func() bool { attempts++; received.Add(1); return false }) || attempts != 1 {
		t.Errorf("tried %d times while another session received something", attempts)
	}
}

func TestAReaderDoesNotPollWithASingleProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if session.NewPoll(new(atomic.Uint64), 0)(func() bool { return true }) {
		t.Error("polled, though the sender may need the processor")
	}
}
