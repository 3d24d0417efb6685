package endpoint

import (
	"context"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// DeadlineOf returns r.Until, or ctx's deadline if that is zero. The result is zero if there is no
// deadline.
func DeadlineOf(ctx context.Context, r *wire.Request) time.Time {
	if !r.Until.IsZero() {
		return r.Until
	}
	deadline, _ := ctx.Deadline()
	return deadline
}

// maxTimeLeft is the longest time that can be rounded up to milliseconds without an overflow.
const maxTimeLeft = math.MaxInt64 - time.Millisecond

// TimeLeft returns the deadline of r, and the time until then. It counts from r.At, or from now if
// that is zero. The time is in whole milliseconds. It is 0 if there is no deadline, and negative if
// the deadline has passed.
func TimeLeft(ctx context.Context, r *wire.Request) (timeout time.Duration, deadline time.Time) {
	deadline, at := DeadlineOf(ctx, r), r.At
	if deadline.IsZero() {
		return 0, deadline
	}
	if at.IsZero() {
		at = time.Now()
	}
	left := deadline.Sub(at)
	if left <= 0 {
		return -1, deadline
	}
	return time.Duration(wire.CeilMillis(min(left, maxTimeLeft))) * time.Millisecond, deadline
}

// WithDeadline returns a context that ends at deadline. If ctx itself ends by then, it returns ctx.
// With two timers for the same moment, a request could fail before its caller's ctx has ended. A
// zero deadline means none.
func WithDeadline(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if deadline.IsZero() || ok && !deadline.Before(end) && ctx.Done() != nil {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, deadline)
}
