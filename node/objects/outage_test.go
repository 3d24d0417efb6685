package objects_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

func TestExpiredInfoIsServedWhileStatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		cfg, outage := b.config(), time.Now().Add(time.Minute)
		cfg.TTL, cfg.StaleIfError, cfg.SoftTimeout = time.Minute, time.Hour, time.Second
		cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
			if time.Now().After(outage) {
				<-ctx.Done()
				return objects.Info{}, ctx.Err()
			}
			return b.stat(ctx, key)
		}
		g, data := alone(t, cfg), b.put("a", "1", content(1, 3*chunk))
		wantContent(t, g, "a", data)
		time.Sleep(2 * time.Minute)
		began := time.Now()
		if wantContent(t, g, "a", data); time.Since(began) != time.Second {
			t.Errorf("it took %v", time.Since(began))
		}
	})
}
