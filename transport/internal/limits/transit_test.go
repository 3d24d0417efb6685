package limits_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// The last of them waits for 12 s, longer than a request does if no memory returns.
func TestManyLargeWritesTakeTurnsAndAllSucceed(t *testing.T) {
	for _, side := range []limits.Side{limits.SideOfBody(wire.Set, false), limits.SideOfBody(wire.Order, true)} {
		synctest.Test(t, func(t *testing.T) {
			b := limits.NewTransit(budget)
			var all sync.WaitGroup
			for range 40 {
				all.Go(func() {
					r, err := b.Reserve(t.Context(), limits.Reservation{Side: side}, limits.ExactSize(chunkBytes))
					if used := b.Used(); err != nil || used > budget/8 {
						t.Errorf("with %d bytes in use: %v", used, err)
					}
					time.Sleep(900 * time.Millisecond)
					r.Release()
				})
			}
			all.Wait()
		})
	}
}
