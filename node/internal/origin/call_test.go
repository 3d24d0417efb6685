package origin_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

func TestALoaderThatWaitsForAGetHasNoSlot(t *testing.T) {
	var o *origin.Origin
	var busy []bool
	o, _ = newOrigin(origin.Config{Load: func(ctx context.Context, _ string) (origin.Value, error) {
		call := origin.CallOf(ctx)
		for _, step := range []func(){func() { call.Suspend() }, func() { call.Suspend() }, func() { call.Resume(ctx) }, func() { call.Resume(ctx) }} {
			step()
			busy = append(busy, !o.HasSpareSlot())
		}
		return origin.Value{}, nil
	}})
	if _, err := o.Load(t.Context(), "k", nil); err != nil || !o.HasSpareSlot() || !slices.Equal(busy, []bool{false, false, false, true}) {
		t.Errorf("the slot was taken: %v, and is now: %v; error %v", busy, !o.HasSpareSlot(), err)
	}
}

func TestTheLastStaleOfALoaderCounts(t *testing.T) {
	o, _ := newOrigin(origin.Config{Load: func(ctx context.Context, _ string) (origin.Value, error) {
		call := origin.CallOf(ctx)
		call.SetStale(expiry.NewMark(time.Hour, time.Hour))
		call.KeepForPrevious()
		call.SetStale(expiry.NeverStale)
		return origin.Value{}, nil
	}})
	if a, _ := o.Load(t.Context(), "k", nil); expiry.Mark(a.Mark) != expiry.NeverStale|expiry.ForPrevious {
		t.Errorf("the mark is %x", a.Mark)
	}
}
