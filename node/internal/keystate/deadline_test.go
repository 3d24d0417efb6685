package keystate_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// awaitEnd is a Load that waits for the end of a context that is derived from its own.
func awaitEnd(ctx context.Context) keystate.Outcome {
	ctx, cancel := context.WithCancel(keystate.WithHint(ctx, 1))
	defer cancel()
	<-ctx.Done()
	return keystate.Outcome{Err: errors.Join(ctx.Err(), context.Cause(ctx))}
}

func TestEachLoadEndsAtItsOwnDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		timeouts := []time.Duration{time.Hour, time.Millisecond, time.Minute, time.Second, 30 * time.Millisecond, time.Minute}
		together(len(timeouts), func(i int) {
			time.Sleep(time.Duration(i) * 7 * time.Millisecond)
			g.SetTimeout(timeouts[i])
			began := time.Now()
			_, err := g.Loads.Do(t.Context(), hash, string(rune('a'+i)), awaitEnd)
			if took := time.Since(began); took != timeouts[i] || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
				t.Errorf("%v after %v, want a timeout after %v", err, took, timeouts[i])
			}
		})
	})
}

func TestQuickAndSlowLoadsEndWithTheirGroup(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, timeout / 2} {
		synctest.Test(t, func(t *testing.T) {
			g, began := newGroup(t), time.Now()
			time.AfterFunc(after, g.stop)
			_, err := g.Loads.Do(t.Context(), hash, key, awaitEnd)
			if took := time.Since(began); took != after || !errors.Is(err, context.Canceled) {
				t.Errorf("%v after %v, want a cancellation after %v", err, took, after)
			}
		})
	}
}

func TestContextsDerivedFromALoadNeedNoGoroutinesAndEndWithIt(t *testing.T) {
	const derived = 100
	g := newGroup(t)
	defer g.stop()
	var last context.Context
	_, err := g.Loads.Do(t.Context(), hash, key, func(ctx context.Context) keystate.Outcome {
		before := runtime.NumGoroutine()
		for range derived {
			child, cancel := context.WithCancel(keystate.WithHint(ctx, 1))
			t.Cleanup(cancel)
			last = child
		}
		if started := runtime.NumGoroutine() - before; started > derived/2 {
			t.Errorf("%d contexts have started %d goroutines", derived, started)
		}
		return keystate.Outcome{}
	})
	if err != nil {
		t.Fatal(err)
	}
	<-last.Done()
}

func TestAStaleValueIsServedWhenDueHoweverSoon(t *testing.T) {
	for _, patience := range []time.Duration{time.Millisecond, timeout / 2} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t)
			defer g.stop()
			stale := lookup(func() (keystate.Answer, bool) { return keystate.Answer{From: keystate.FromStale}, true })
			c := keystate.Caller{Loads: &g.Loads, StaleValues: stale, Since: time.Now(), Patience: patience}
			a, err := c.Do(t.Context(), hash, key, awaitEnd)
			if took := time.Since(c.Since); took != patience || err != nil || a.From != keystate.FromStale {
				t.Errorf("a value from %v and %v after %v, want a stale one after %v", a.From, err, took, patience)
			}
		})
	}
}
