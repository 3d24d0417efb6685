package origin_test

import (
	"context"
	"io"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// The confirmations of package objects return a value even while their origin is down.
func TestInconclusiveAnswersDoNotHideAFailingOrigin(t *testing.T) {
	o, _ := newOrigin(origin.Config{Load: func(ctx context.Context, key string) (origin.Value, error) {
		if key == "failing" {
			return origin.Value{}, io.EOF
		}
		origin.CallOf(ctx).SetInconclusive()
		return origin.Value{}, nil
	}})
	for range 3 {
		o.Load(t.Context(), "failing", nil)
		for range 10 {
			o.Load(t.Context(), "inconclusive", nil)
		}
	}
	if got, want := o.Failures(), (origin.Failures{Failed: 3, Calls: 3, IsDown: true, LastError: "EOF"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
