package keystate_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// closing is a keystate.Listener that closes its channel.
type closing chan struct{}

func (c closing) NoteUnwanted() { close(c) }

func TestRunIsDroppedOnlyWithoutWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began := newGroup(t), time.Now()
		var events []string
		load := func(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
			run, unwanted := keystate.RunOf(ctx), make(closing)
			run.SetListener(unwanted)
			events = append(events, fmt.Sprint("dropped ", run.Drop()))
			<-unwanted
			events = append(events, fmt.Sprint("unwanted after ", time.Since(began), ", ", ctx.Err()), fmt.Sprint("dropped ", run.Drop(), ", ", ctx.Err()))
			for i := range keys {
				finish(i, keystate.Outcome{Keep: &lru.Entry{}})
			}
		}
		together(2, func(i int) {
			time.Sleep(time.Duration(i))
			ctx, cancel := context.WithDeadline(t.Context(), began.Add(time.Duration(i+1)*timeout/4))
			defer cancel()
			g.caller().DoMany(ctx, many(i, 2), 2, load)
		})
		synctest.Wait()
		want := []string{"dropped false", "unwanted after 500ms, <nil>", "dropped true, context canceled"}
		if !slices.Equal(events, want) || g.store.Len() != 2 {
			t.Errorf("%q, and %d values were stored; want %q, and 2", events, g.store.Len(), want)
		}
	})
}

// needing returns a Load that gets another key first.
func (g *group) needing(next map[string]string, key string) keystate.Load {
	return func(ctx context.Context) (out keystate.Outcome) {
		time.Sleep(time.Millisecond)
		if other, ok := next[key]; ok {
			keystate.RunOf(ctx).NoteGet()
			out.Answer, out.Err = g.Loads.Do(ctx, hash, other, g.needing(next, other))
		}
		return out
	}
}

func TestCycleFailsAtOnceWithSeveralCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began := newGroup(t), time.Now()
		keys, next := []string{"a", "b", "c"}, map[string]string{"a": "b", "b": "c", "c": "a"}
		together(len(keys), func(i int) {
			_, err := g.Loads.Do(t.Context(), hash, keys[i], g.needing(next, keys[i]))
			_, path, _ := strings.Cut(fmt.Sprint(err), ":")
			order := strings.NewReplacer(" ", "", `"`, "", "needs", "").Replace(path)
			if !errors.Is(err, keystate.ErrCycle) || len(order) != 4 || !strings.Contains("abcabc", order) {
				t.Errorf("%s: %v", keys[i], err)
			}
		})
		if took := time.Since(began); took > 5*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

func TestCycleIsNotReportedForKeysThatNeedTheSameKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		keys, next := []string{"a", "b", "c"}, map[string]string{"a": "c", "b": "c", "c": "d"}
		together(len(keys), func(i int) {
			if _, err := g.Loads.Do(t.Context(), hash, keys[i], g.needing(next, keys[i])); err != nil {
				t.Errorf("%s: %v", keys[i], err)
			}
		})
	})
}

func TestRunYieldsOnlyOnceForACallerOfAConstantlyWrittenKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		runs := 0
		load := func(ctx context.Context) keystate.Outcome {
			runs++
			run := keystate.RunOf(ctx)
			if run.MayYield(0) {
				t.Error("a load may yield before it is detached")
			}
			g.InvalidateAll(0, func() {})
			if run.MayYield(0) && runs < 10 {
				return keystate.Outcome{Err: keystate.ErrYielded}
			}
			return keystate.Outcome{}
		}
		if _, err := g.Loads.Do(t.Context(), hash, key, load); err != nil || runs != 2 {
			t.Errorf("Do has returned %v after %d loads, want 2", err, runs)
		}

		runs = 0
		loadMany := func(ctx context.Context, _ []keystate.Key, finish func(int, keystate.Outcome)) {
			finish(0, load(ctx))
		}
		results := g.caller().DoMany(t.Context(), []keystate.Key{{Hash: hash, Name: key}}, 1, loadMany)
		if err := results[0].Err; err != nil || runs != 2 {
			t.Errorf("DoMany has returned %v after %d loads, want 2", err, runs)
		}
	})
}
