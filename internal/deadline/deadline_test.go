package deadline_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
)

func TestBehavesLikeContextWithOrWithoutWaiters(t *testing.T) {
	type key struct{}
	for _, c := range []struct {
		end  func(cancel, cancelParent func())
		want error
	}{
		{func(_, _ func()) { time.Sleep(time.Second) }, context.DeadlineExceeded},
		{func(cancel, _ func()) { cancel(); time.Sleep(time.Minute) }, context.Canceled},
		{func(_, cancelParent func()) { cancelParent() }, context.Canceled},
	} {
		for _, waits := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				parent, cancelParent := context.WithCancel(context.WithValue(t.Context(), key{}, 1))
				defer cancelParent()
				ctx, cancel := deadline.With(parent, time.Now().Add(time.Second))
				defer cancel()
				child := ctx
				if waits {
					var cancelChild func()
					child, cancelChild = context.WithCancel(ctx)
					defer cancelChild()
				}
				before := ctx.Err()
				c.end(cancel, cancelParent)
				if synctest.Wait(); before != nil || !errors.Is(ctx.Err(), c.want) || !errors.Is(child.Err(), c.want) || child.Value(key{}) != 1 {
					t.Errorf("waits %v: %v, then %v and %v, want %v", waits, before, ctx.Err(), child.Err(), c.want)
				}
				<-ctx.Done()
			})
		}
	}
}

// late is a context whose timer has not fired yet.
type late struct {
	context.Context
	at time.Time
}

func (c late) Deadline() (time.Time, bool) { return c.at, true }

func TestErrDoesNotWaitForTheTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := late{t.Context(), time.Now().Add(time.Second)}
		if err := deadline.Err(ctx); err != nil {
			t.Errorf("%v before the deadline", err)
		}
		time.Sleep(time.Second)
		if err := deadline.Err(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v at the deadline", err)
		}
	})
}

// BenchmarkWith compares With and context.WithDeadline for a call that never waits.
func BenchmarkWith(b *testing.B) {
	for name, with := range map[string]func(context.Context, time.Time) (context.Context, context.CancelFunc){
		"deadline": deadline.With,
		"context":  context.WithDeadline,
	} {
		b.Run(name, func(b *testing.B) {
			parent, at := b.Context(), time.Now().Add(time.Hour)
			b.ReportAllocs()
			for b.Loop() {
				ctx, cancel := with(parent, at)
				if err := ctx.Err(); err != nil {
					b.Fatal(err)
				}
				cancel()
			}
		})
	}
}
