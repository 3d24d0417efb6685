package slow_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/slow"
)

// run lets time pass while the process runs.
func run(w *slow.Watch, d time.Duration) {
	for range d / slow.TickEvery {
		time.Sleep(slow.TickEvery)
		w.Tick()
	}
}

func wait(w *slow.Watch, d time.Duration, members ...string) {
	began := w.Now()
	run(w, d)
	for _, name := range members {
		w.Waited(name, slow.Replica, began)
	}
}

func wantRecent(t *testing.T, w *slow.Watch, want string) {
	t.Helper()
	var got []string
	for _, s := range w.Recent() {
		got = append(got, fmt.Sprint(s.Member, " ", s.Count, " ", s.Longest))
	}
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLongWaitsAreRememberedForSomeMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := slow.New(zerolog.Nop())
		wait(w, 200*time.Millisecond, "fast")
		wait(w, 2*time.Second, "b", "a", "")
		run(w, 3*time.Minute)
		wait(w, time.Second, "b")
		wantRecent(t, w, "a 1 2s, b 2 2s")
		run(w, 2*time.Minute)
		wantRecent(t, w, "b 1 1s")
		wait(w, time.Second/2, "a")
		wantRecent(t, w, "a 1 500ms, b 1 1s")
	})
}

func TestAPauseOfTheProcessBlamesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := slow.New(zerolog.Nop())
		began := w.Now()
		time.Sleep(time.Minute)
		w.Tick()
		run(w, slow.TickEvery)
		w.Waited("a", slow.Owner, began)
		wantRecent(t, w, "")
	})
}

func TestTheLogAndTheMembersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		w := slow.New(zerolog.New(&log))
		for range 11 {
			wait(w, time.Second, "a", "a")
		}
		if lines := log.String(); strings.Count(lines, "\n") != 2 || !strings.Contains(lines, `"took_ms":1000,"waits":20`) {
			t.Errorf("the log has\n%s", lines)
		}
		began := w.Now()
		run(w, time.Second)
		for i := range 1000 {
			w.Waited(fmt.Sprint("m", i), slow.Told, began)
		}
		if all, lines := w.Recent(), strings.Count(log.String(), "\n"); len(all) != 64 || all[0].Member == "a" || lines > 12 {
			t.Errorf("%d lines, and the members %v", lines, all)
		}
	})
}

func TestAWaitAddsUpTheTimeOfEachMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := slow.New(zerolog.Nop())
		step := w.Begin()
		for _, awaited := range []string{"a b c", "b c", "b c", "c", "d"} {
			if run(w, slow.TickEvery); !step.Lap() {
				t.Fatal("no time has passed")
			}
			for name := range strings.FieldsSeq(awaited) {
				step.Blame(name, slow.FormerOwner)
			}
		}
		step.End()
		wantRecent(t, w, "b 1 300ms, c 1 400ms")
	})
}
