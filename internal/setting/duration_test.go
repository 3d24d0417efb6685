package setting_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/setting"
)

func TestDurationsParseInCommonFormats(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "0s": 0, "300": 5 * time.Minute, "0.5": 500 * time.Millisecond, ".5s": 500 * time.Millisecond, "5.": 5 * time.Second,
		"500ms": 500 * time.Millisecond, "1h2m3s4ms5us6ns": time.Hour + 2*time.Minute + 3*time.Second + 4*time.Millisecond + 5006*time.Nanosecond,
		"7µs": 7 * time.Microsecond, "7μs": 7 * time.Microsecond,
		"10 min": 10 * time.Minute, " 10  minutes ": 10 * time.Minute, "10 Min": 10 * time.Minute, "5S": 5 * time.Second,
		"1h30": 90 * time.Minute, "1h 30": 90 * time.Minute, "1m30": 90 * time.Second, "1d12": 36 * time.Hour, "1h30m": 90 * time.Minute,
		"2.592e+06": 30 * day, "1e+06ms": 1000 * time.Second, "5e-05": 50 * time.Microsecond, "1E1h1e1m": 610 * time.Minute,
		"1d": day, "1.5 days": 36 * time.Hour, "2w": 14 * day, "1 week 1 day": 8 * day, "1 hour": time.Hour, "3hrs": 3 * time.Hour,
	} {
		if got, err := setting.ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: %v, error %v; want %v", text, got, err, want)
		}
	}
}

func TestAHugeDurationIsVeryLong(t *testing.T) {
	for _, text := range []string{"2562047h", "9223372036", "9223372036854775807ns", "9223372036854775807", "300000w"} {
		if got, err := setting.ParseDuration(text); err != nil || got != setting.Longest {
			t.Errorf("%q: %v, error %v; want %v", text, got, err, setting.Longest)
		}
	}
}

func TestInvalidDurationIsRejected(t *testing.T) {
	for _, text := range []string{
		"", " ", "-5s", "+5s", "soon", "5 apples", "5M", "1M30", "1,5h", "1:30", "1s30", "30s1h", "1h1h", "1h,30m", "1e", "1e3.5", "1.2.3e4", "1e999", "..5s", "1 30", "5s!", "\xff",
	} {
		if got, err := setting.ParseDuration(text); err == nil {
			t.Errorf("%q: %v, want an error", text, got)
		}
	}
}

// FuzzParseDuration checks that all durations of package time mean the same here.
func FuzzParseDuration(f *testing.F) {
	for _, text := range []string{"1h2m3.5s", "10 min", "1h30", "2w", "9223372036s"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := setting.ParseDuration(text)
		if err == nil && got < 0 {
			t.Errorf("%q: %v", text, got)
		}
		// Beyond some months, a nanosecond more or less is no matter.
		if want, timeErr := time.ParseDuration(text); timeErr == nil && err == nil && (got-min(want, setting.Longest)).Abs() > want/1e15+1 {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	})
}
