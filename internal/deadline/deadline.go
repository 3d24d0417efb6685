// Package deadline tells whether a context has expired without waiting for its timer.
package deadline

import (
	"context"
	"time"
)

// Err is ctx.Err, but it also looks at the clock. The clock tells that the time is up before the
// timer of ctx does, above all after a pause of the process.
func Err(ctx context.Context) error {
	err := ctx.Err()
	if end, ok := ctx.Deadline(); err == nil && ok && !time.Now().Before(end) {
		return context.DeadlineExceeded
	}
	return err
}
