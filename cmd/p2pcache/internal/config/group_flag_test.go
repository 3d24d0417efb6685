package config_test

import (
	"reflect"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/node"
)

func TestAGroupIsANameASizeAndOptions(t *testing.T) {
	for text, want := range map[string]node.GroupConfig{
		"scores=64MiB":                 {MaxBytes: 64 << 20},
		"scores=64MB":                  {MaxBytes: 64e6},
		"scores=1B":                    {MaxBytes: 1},
		"scores=1.5GiB":                {MaxBytes: 3 << 29},
		"scores=64MiB,":                {MaxBytes: 64 << 20},
		" scores = 64 MiB , TTL = 300": {MaxBytes: 64 << 20, TTL: 5 * time.Minute},
		"scores=64MiB,ttl=5m":          {MaxBytes: 64 << 20, TTL: 5 * time.Minute},
		"scores=1k,ttl=0":              {MaxBytes: 1000},
		"scores=1KiB,hot-ttl=0":        {MaxBytes: 1 << 10, HotTTL: -1},
		"scores=1KiB,refresh-ahead=0":  {MaxBytes: 1 << 10, RefreshAhead: -1},
		"scores=1KiB,refresh-ahead=0.2,expose-errors=true": {MaxBytes: 1 << 10, RefreshAhead: 0.2, ExposeErrors: true},
		"scores=1KiB,replicas=16":                          {MaxBytes: 1 << 10, Replicas: 16},
		"scores=1KiB,max-value=1G":                         {MaxBytes: 1 << 10, MaxValueBytes: 1e9},
		"scores=1KiB,stale-if-error=1d,soft-timeout=50ms": {
			MaxBytes: 1 << 10, StaleIfError: 24 * time.Hour, SoftTimeout: 50 * time.Millisecond,
		},
		"scores=1KiB,ttl=1s,jitter=2s,negative-ttl=3s,stale-for=4s,hot-ttl=5s,replicas=6,load-timeout=7s,max-loads=8,max-key=9,max-value=10": {
			MaxBytes: 1 << 10, TTL: time.Second, Jitter: 2 * time.Second, NegativeTTL: 3 * time.Second, StaleFor: 4 * time.Second,
			HotTTL: 5 * time.Second, Replicas: 6, LoadTimeout: 7 * time.Second, MaxLoads: 8, MaxKeyBytes: 9, MaxValueBytes: 10,
		},
	} {
		name, got, err := config.ParseGroup(text)
		if err != nil || name != "scores" || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: group %q %+v, error %v; want scores %+v", text, name, got, err, want)
		}
	}
}

func TestInvalidGroupErrorSuggestsFix(t *testing.T) {
	for text, want := range map[string]string{
		"":                       "must be NAME=SIZE",
		"scores":                 "must be NAME=SIZE",
		"=1MiB":                  "must be NAME=SIZE",
		"s=":                     `size "" of group s: must be a positive size such as 64MiB`,
		"s=0":                    "must be a positive size",
		"s=-1":                   "must be a positive size",
		"s=lots":                 "must be a positive size",
		"s=16EiB":                "must be a positive size",
		"s=1MiB,tll=5s":          "unknown option; did you mean ttl?",
		"s=1MiB,colour=blue":     "unknown option; valid options are ttl,",
		"s=1MiB,ttl":             `ttl "" of group s: must be a duration such as`,
		"s=1MiB,ttl=5 apples":    "must be a duration such as 500ms, 30s or 1h30m (units: ms, s, m, h, d or w; a number alone is seconds)",
		"s=1MiB,ttl=-5s":         "must be a duration",
		"s=1MiB,replicas=0":      "must be an integer from 1 to 16",
		"s=1MiB,replicas=17":     "must be an integer from 1 to 16",
		"s=1MiB,replicas=two":    "must be an integer from 1 to 16",
		"s=1MiB,load-timeout=0s": "must be a positive duration",
		"s=1MiB,refresh-ahead=1": "must be a number from 0 to 0.5",
		"s=1MiB,expose-errors=x": "must be true or false",
		"s=1MiB,max-loads=0":     "must be an integer",
		"s=1MiB,max-key=0":       "must be a positive size",
		"s=1MiB,max-value=4GiB":  "up to 2.0 GiB",
		"s=1MiB,ttl=1s,ttl=2s":   "duplicate option ttl in group s",
	} {
		_, _, err := config.ParseGroup(text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want one with %q", text, err, want)
		}
	}
}

// FuzzParseGroup checks that an accepted group has a name and a size. Only hot-ttl may be negative,
// which means none.
func FuzzParseGroup(f *testing.F) {
	f.Add("scores=64MiB,ttl=5m,replicas=2")
	f.Add("a=b=c,=,,")
	f.Add("s=1e3,max-value=1")
	f.Fuzz(func(t *testing.T, text string) {
		name, c, err := config.ParseGroup(text)
		if err != nil {
			return
		}
		if !strings.HasPrefix(strings.TrimSpace(text), name) || name == "" || c.MaxBytes < 1 {
			t.Errorf("%q: group %q of %d bytes", text, name, c.MaxBytes)
		}
		shortest := min(c.TTL, c.Jitter, c.NegativeTTL, c.StaleFor, c.LoadTimeout, c.StaleIfError, c.SoftTimeout)
		least := min(c.Replicas, c.MaxLoads, c.MaxKeyBytes, c.MaxValueBytes)
		if shortest < 0 || least < 0 || c.HotTTL < -1 || c.RefreshAhead < -1 || c.RefreshAhead > 0.5 {
			t.Errorf("%q: %+v", text, c)
		}
	})
}

func TestASizeMayBeAPartOfTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	for text, want := range map[string]int64{"g=50%": 128 << 20, "g=12.5 %,ttl=1m": 32 << 20} {
		if _, c, err := config.ParseGroup(text); err != nil || c.MaxBytes != want {
			t.Errorf("%s: %d bytes, error %v; want %d", text, c.MaxBytes, err, want)
		}
	}
	for _, text := range []string{"g=0%", "g=101%", "g=-1%", "g=%", "g=NaN%"} {
		if _, _, err := config.ParseGroup(text); err == nil || !strings.Contains(err.Error(), "percentage") {
			t.Errorf("%s: error %v", text, err)
		}
	}
}

func TestASmallMemorySizeNeedsAUnit(t *testing.T) {
	for text, want := range map[string]string{"g=1024": "1024MiB", "g=65535": "65535MiB", "g=1.024e+03": "1024MiB"} {
		if _, _, err := config.ParseGroup(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want one that suggests %s", text, err, want)
		}
	}
	for _, text := range []string{"g=65536", "g=4096B", "g=4 KiB", "g=1e+06,max-key=250,max-value=1000,chunk=4096"} {
		if _, _, err := config.ParseGroup(text); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}
