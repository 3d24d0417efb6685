package origin_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// newOrigin returns an Origin with one slot, and its counters.
func newOrigin(cfg origin.Config) (*origin.Origin, *meter.Counters) {
	if cfg.KeyState == nil {
		cfg.KeyState = new(keystate.Table)
		cfg.KeyState.Init(keystate.Config{})
	}
	cfg.MaxLoads, cfg.MaxValueBytes = 1, 5
	cfg.Expiry, cfg.Meter, cfg.Sizes = new(expiry.Policy), new(meter.Counters), new(meter.Sizes)
	cfg.Expiry.SetTimes(expiry.Times{TTL: time.Minute, NegativeTTL: time.Second, LoadTimeout: 10 * time.Second})
	cfg.Error = func(err error) error { return fmt.Errorf("origin: %w", err) }
	return origin.New(cfg), cfg.Meter
}

func describe(a keystate.Answer, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case a.Absent:
		return fmt.Sprint("absent for ", a.TTL)
	}
	return fmt.Sprintf("%q for %v", a.Data, a.TTL)
}

func TestLoaderResultBecomesAnswer(t *testing.T) {
	for want, c := range map[string]struct {
		v      origin.Value
		err    error
		failed uint64
	}{
		`"" for 1m0s`:       {},
		`"v" for 2s`:        {v: origin.Value{Data: []byte("v"), TTL: 2 * time.Second}},
		"absent for 1s":     {err: fmt.Errorf("user: %w", origin.ErrNotFound)},
		"absent for 3s":     {v: origin.Value{TTL: 3 * time.Second}, err: origin.ErrNotFound},
		"origin: EOF":       {err: io.EOF, failed: 1},
		"origin: unchanged": {err: origin.ErrUnchanged, failed: 1},
		"too large: value of 6 bytes exceeds the limit of 5": {v: origin.Value{Data: []byte("123456")}},
	} {
		o, counts := newOrigin(origin.Config{Load: func(context.Context, string) (origin.Value, error) { return c.v, c.err }})
		if got := describe(o.Load(t.Context(), "k", nil)); got != want || counts.LoadErrors.Load() != c.failed {
			t.Errorf("%s, with %d errors; want %s", got, counts.LoadErrors.Load(), want)
		}
	}
}

func TestAnUnchangedValueIsKeptUnlessItsKeyWasWritten(t *testing.T) {
	cache, _ := lru.New(lru.Config{})
	flights, space := new(keystate.Table), hashring.NewNamespace("g")
	flights.Init(keystate.Config{Context: t.Context(), Clock: new(hlc.Clock), Cache: cache})
	o, _ := newOrigin(origin.Config{KeyState: flights, Space: space, Load: func(ctx context.Context, _ string) (origin.Value, error) {
		if _, ok := origin.CallOf(ctx).Previous(); ok {
			return origin.Value{}, origin.ErrUnchanged
		}
		return origin.Value{Data: []byte("new")}, nil
	}})
	previous := &origin.Previous{Data: []byte("old"), MinVersion: flights.MinVersion(space.Hash("k"), "k")}
	for _, want := range []string{`"old" for 1m0s`, `"new" for 1m0s`} {
		if got := describe(o.Load(t.Context(), "k", previous)); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		flights.DropOlder(space.Hash("k"), "k", new(hlc.Clock).NowWrite())
	}
}

func TestKeysOmittedByLoadManyAreAbsent(t *testing.T) {
	o, counts := newOrigin(origin.Config{LoadMany: func(_ context.Context, keys []string) []origin.Result {
		return origin.Split[keyErrors](keys, map[string]origin.Value{"b": {Data: []byte("2")}}, nil)
	}})
	got := make([]string, 2)
	o.LoadMany(t.Context(), []string{"a", "b"}, func(i int, a keystate.Answer, err error) { got[i] = describe(a, err) })
	if calls, _, _ := counts.LoadSeconds.Snapshot(); calls != 1 || !slices.Equal(got, []string{"absent for 1s", `"2" for 1m0s`}) {
		t.Errorf("%d calls gave %q", calls, got)
	}
}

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
