package deadline_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
)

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
