package config_test

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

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
