package origin_test

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// Loads beyond the queue are refused at once, and queued ones before their deadline.
func TestFullQueueShedsLoadsBeforeDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := newOrigin(origin.Config{Load: func(ctx context.Context, _ string) (origin.Value, error) {
			<-ctx.Done()
			return origin.Value{}, nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		began, ended := time.Now(), make(chan string)
		for range 13 {
			go func() {
				_, err := o.Load(ctx, "k", nil)
				ended <- fmt.Sprint(time.Since(began), " ", err)
			}()
		}
		got := make(map[string]int)
		for range 13 {
			got[<-ended]++
		}
		if want := (map[string]int{"0s origin: overloaded": 2, "9s origin: overloaded": 10, "10s <nil>": 1}); !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	})
}
