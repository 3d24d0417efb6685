package halfclose_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/internal/halfclose"
)

func TestOnlySoManyRequestsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := halfclose.Requests{MaxConns: 80}
		for range 2 { // the first round must leave its places
			ctx, cancel := context.WithCancel(t.Context())
			var ended atomic.Int64
			for range 10 + 3 {
				go func() {
					requests.Await(ctx, new(atomic.Bool))
					ended.Add(1)
				}()
			}
			synctest.Wait()
			if n := ended.Load(); n != 3 {
				t.Errorf("%d requests have ended, want 3", n)
			}
			cancel()
			synctest.Wait()
		}
	})
}
