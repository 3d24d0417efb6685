package origin_test

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

func TestRetryAfterHoldsBackTheWholeGroup(t *testing.T) {
	var asked atomic.Int64
	s := service(t, func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	from, err := origin.New(origin.Config{Spec: s.URL + "/{key}", Retries: 3}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range []string{"a", "b"} {
		asked.Store(0)
		load, err := from.Loader(group, limit)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for i := range 50 {
			if _, err := load(t.Context(), fmt.Sprint(i)); !errors.Is(err, origin.ErrThrottled) {
				t.Fatalf("error %v, want throttling", err)
			}
		}
		if most := 3 + int64(time.Since(began)/time.Second); asked.Load() < 3 || asked.Load() > most {
			t.Errorf("group %s: asked %d times, want %d", group, asked.Load(), most)
		}
	}
}

func TestRetryAfterOfSingleKeysHoldsBackNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p origin.Pauses
		throttle := func(keys ...string) {
			for _, key := range keys {
				p.Note(key, 429, "30", time.Now())
				if p.Admit(key) || !p.Admit("other") {
					t.Fatalf("after %q of %q, want only that key paused", key, keys)
				}
			}
		}
		throttle("a", "a", "a", "b", "b")
		p.Note("other", 200, "", time.Now())
		throttle("a", "b", "c", "d")
		time.Sleep(time.Minute)
		throttle("e")
	})
}

func TestOnlyARequestToSlowDownIsThrottling(t *testing.T) {
	for code, want := range map[int]bool{401: false, 403: false, 429: true, 500: false, 503: false} {
		_, err := loader(t, service(t, status(code)).URL+"/{key}", "g")(t.Context(), "k")
		if err == nil || errors.Is(err, origin.ErrThrottled) != want {
			t.Errorf("%d: got %v, want throttling: %v", code, err, want)
		}
	}
}

// loadsDuring returns how many loads go through when there are ten a second.
func loadsDuring(p *origin.Pauses, d time.Duration) (through int) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if p.Admit("k") {
			through++
		}
	}
	return through
}

func TestOneLoadASecondGoesThroughAPause(t *testing.T) {
	for _, c := range []struct {
		status int
		after  string
		want   int // loads in ten seconds
	}{
		{503, "5", 4 + 50},
		{429, "5", 4 + 50},
		{503, "Sat, 01 Jan 2000 00:00:05 GMT", 4 + 50},
		{503, "3600", 9},
		{503, "Sat, 01 Jan 2000 01:00:00 GMT", 9},
		{503, "0", 100},
		{503, "soon", 100},
		{503, "", 100},
		{500, "5", 100},
	} {
		synctest.Test(t, func(t *testing.T) { // begins on 1 January 2000
			var p origin.Pauses
			p.Note("k", c.status, c.after, time.Now())
			if got := loadsDuring(&p, 10*time.Second); got != c.want {
				t.Errorf("%d with Retry-After %q: %d loads in 10 s, want %d", c.status, c.after, got, c.want)
			}
		})
	}
}

func TestAPauseEndsAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p origin.Pauses
		p.Note("k", 503, "3600", time.Now())
		time.Sleep(time.Minute)
		if got := loadsDuring(&p, time.Second); got != 10 {
			t.Errorf("%d loads go through, want 10", got)
		}
	})
}

func TestRecoveredServiceEndsPause(t *testing.T) {
	for _, c := range []struct {
		status int
		asked  time.Duration // before the pause, or after it began
		want   int
	}{
		{503, time.Second, 10},
		{503, -time.Second, 1}, // a reply to an earlier request says nothing
		{429, time.Second, 1},  // a rate limit lets single requests through
	} {
		synctest.Test(t, func(t *testing.T) {
			var p origin.Pauses
			began := time.Now()
			p.Note("k", c.status, "60", began)
			time.Sleep(2 * time.Second)
			p.Note("k", 200, "", began.Add(c.asked))
			if got := loadsDuring(&p, time.Second); got != c.want {
				t.Errorf("after %d, and a reply to a request %v later: %d loads a second, want %d", c.status, c.asked, got, c.want)
			}
		})
	}
}
