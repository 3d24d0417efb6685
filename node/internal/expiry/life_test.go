package expiry_test

import (
	"encoding/hex"
	"math"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

func policyWith(t expiry.Times) *expiry.Policy {
	p := &expiry.Policy{Clock: newPolicy().Clock}
	p.SetTimes(t)
	return p
}

func TestLifeIgnoresReaderSettings(t *testing.T) {
	from := policyWith(expiry.Times{StaleFor: 1500 * time.Millisecond, StaleIfError: 30 * 24 * time.Hour})
	to := policyWith(expiry.Times{StaleFor: time.Hour})
	written := *from.Outcome(keystate.Answer{TTL: second}).Keep
	written.Version, written.Mark = from.Clock.NowWrite(), 7<<32|9
	for _, e := range []lru.Entry{
		written, load(from, 0, 0), load(from, second, 0), load(from, second, expiry.NewMark(-1, time.Minute)),
		load(from, second, expiry.NeverStale|expiry.ForPrevious), load(from, -1, expiry.ForPrevious),
	} {
		l, rest, ok := expiry.CutLife(from.LifeOf(&e).Append(nil))
		got := lru.Entry{Version: e.Version}
		if !ok || len(rest) > 0 || !to.Apply(l, &got) || got.TTL != e.TTL || got.Mark != e.Mark || to.LifeOf(&got) != from.LifeOf(&e) {
			t.Errorf("%+v has become %+v", from.LifeOf(&e), to.LifeOf(&got))
		}
	}
}

func TestALifeEndsAfterItsStaleTimes(t *testing.T) {
	p := policyWith(expiry.Times{StaleFor: second, StaleIfError: time.Minute})
	for age, want := range map[time.Duration][2]bool{
		-second: {false, true}, second - 1: {false, true}, second: {true, true}, time.Minute: {true, true},
		61 * second: {true, false}, math.MaxInt64: {true, false},
	} {
		l, kept := p.NewLife(second, 0).Aged(age)
		if [2]bool{l.IsStale(), kept} != want || p.Apply(l, new(lru.Entry)) != kept {
			t.Errorf("after %v: stale %v, kept %v", age, l.IsStale(), kept)
		}
	}
	if l, kept := p.NewLife(0, 0).Aged(math.MaxInt64); !kept || l.IsStale() {
		t.Error("a value without a TTL expires")
	}
}

func TestStaleIfErrorCountsUnlessALoaderOverridesIt(t *testing.T) {
	for _, c := range []struct {
		mark, failed expiry.Mark
		noOrigin     bool
		want         time.Duration
	}{
		{want: time.Minute}, {mark: expiry.ForPrevious, failed: expiry.ForPrevious, want: time.Minute},
		{mark: expiry.NewMark(0, time.Hour), want: time.Hour}, {mark: expiry.NewMark(5*second, 0), want: 5 * second},
		{mark: expiry.NeverStale | expiry.ForPrevious}, {failed: expiry.NeverStale}, {noOrigin: true},
	} {
		p := &expiry.Policy{Clock: newPolicy().Clock, NoOrigin: c.noOrigin}
		p.SetTimes(expiry.Times{StaleIfError: time.Minute})
		e := load(p, second, c.mark)
		p.SetTimes(expiry.Times{StaleIfError: 2 * time.Hour})
		e.TTL -= second + c.want - 1
		if c.want > 0 && !p.MayReplaceError(&e, c.failed) {
			t.Errorf("%+v: it replaces errors too briefly", c)
		}
		if e.TTL--; e.TTL > 0 && p.MayReplaceError(&e, c.failed) {
			t.Errorf("%+v: it replaces errors for too long", c)
		}
	}
}

func TestTheEncodingOfALifeStays(t *testing.T) {
	for want, l := range map[string]expiry.Life{
		"00":     {},
		"0100":   {Expires: true},
		"300709": {Flags: 7, Touched: 9},
		"0fffa7d6b907e807e0d4038180808010": {
			Expires: true, Fresh: -second, StaleFor: second, StaleIfError: time.Minute, Mark: expiry.NeverStale,
		},
	} {
		var buf [expiry.MaxLifeBytes]byte
		if got := hex.EncodeToString(l.Append(buf[:0])); got != want {
			t.Errorf("%+v: %s, want %s", l, got, want)
		}
		if n := testing.AllocsPerRun(1, func() { expiry.CutLife(l.Append(buf[:0])) }); n > 0 {
			t.Errorf("%+v: %v allocations", l, n)
		}
	}
}

func FuzzCutLife(f *testing.F) {
	const most = expiry.MaxLife
	for _, l := range []expiry.Life{
		{}, {Flags: 1}, {Expires: true, Fresh: math.MinInt64}, {Expires: true, Mark: math.MaxUint64},
		{Expires: true, Fresh: most, StaleFor: most, StaleIfError: most, Mark: expiry.ForPrevious},
	} {
		f.Add(l.Append(nil), int64(second))
	}
	p := newPolicy()
	f.Fuzz(func(t *testing.T, b []byte, age int64) {
		l, _, ok := expiry.CutLife(b)
		if !ok {
			return
		}
		l, kept := l.Aged(time.Duration(age))
		if again, rest, ok := expiry.CutLife(append(l.Append(nil), 1)); !ok || again != l || len(rest) != 1 {
			t.Fatalf("%+v has become %+v", l, again)
		}
		var e lru.Entry
		if p.Apply(l, &e) && (!kept || e.TTL < 0 || e.TTL > 2*most || (e.TTL != 0) != l.Expires || p.LifeOf(&e).Fresh != l.Fresh) {
			t.Fatalf("%+v is stored as %+v", l, e)
		}
	})
}

func TestStaleIfErrorNeedsBothLoadsToAllowIt(t *testing.T) {
	p := newPolicy()
	e := load(p, second, expiry.NewMark(0, time.Minute)|expiry.ForPrevious)
	e.TTL -= time.Minute
	if !p.MayReplaceError(&e, 0) || !p.MayReplaceError(&e, expiry.NewMark(0, second)) || p.MayReplaceError(&e, expiry.NeverStale) {
		t.Error("within its time, the failed load does not decide")
	}
	if p.MayReplaceError(&e, expiry.NewMark(0, -1)) {
		t.Error("a negative IfError allows more than a group without StaleIfError")
	}
	if e.TTL -= second; p.MayReplaceError(&e, 0) {
		t.Error("it replaces an error after its time")
	}
}
