package config

import (
	"errors"
	"math"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// parseGroupSize parses a size, or a percentage of the memory limit.
func parseGroupSize(text string) (int64, error) {
	text = strings.TrimSpace(text)
	if !strings.HasSuffix(text, "%") {
		return parseSize(math.MaxInt64)(text)
	}
	limit := min(debug.SetMemoryLimit(-1), systemLimit())
	if limit == math.MaxInt64 {
		return 0, errors.New("cannot use a percentage because the memory limit is unknown; set GOMEMLIMIT, or use a size such as 64MiB")
	}
	part, err := parsePart(text)
	if size := int64(part * float64(limit)); err == nil && size > 0 {
		return size, nil
	}
	return 0, errors.New("must be a percentage of the memory limit above 0% and up to 100%, such as 50%")
}

// systemLimit returns the container's limit or the machine's memory, whichever is smaller, or
// math.MaxInt64 if neither is known. It is read once, so that a reload finds the same sizes.
var systemLimit = sync.OnceValue(func() int64 {
	least := uint64(math.MaxInt64)
	for _, read := range []func() (uint64, error){memlimit.FromCgroup, memlimit.FromSystem} {
		if limit, err := read(); err == nil && limit > 0 {
			least = min(least, limit)
		}
	}
	return int64(least)
})
