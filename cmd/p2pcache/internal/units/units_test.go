package units_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
)

func TestSizesParseInCommonFormats(t *testing.T) {
	for text, want := range map[string]uint64{
		"1000000": 1e6, "1,000,000": 1e6, "64MiB": 64 << 20, "64 MiB": 64 << 20, " 64 mib ": 64 << 20, "64Mi": 64 << 20, "64MB": 64e6, "64M": 64e6,
		"1.5GiB": 3 << 29, "1,024 KiB": 1 << 20, "5 B": 5,
		"1.073741824e+09": 1 << 30, "1.000001e+06": 1000001, "1e+06KiB": 1e6 << 10, "1E": 1e18, "1E3": 1000,
	} {
		if got, err := units.ParseSize(text); err != nil || got != want {
			t.Errorf("%q: %d, error %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "lots", "-1", "1,5GiB", "1,50", "64 apples", "1.2.3", "1.2.3e4", "1,5e3", "-1e+06", "1e+30"} {
		if got, err := units.ParseSize(text); err == nil {
			t.Errorf("%q: %d, want an error", text, got)
		}
	}
}
