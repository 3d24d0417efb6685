// Package sysmem tells how much memory the system lets this process use.
package sysmem

import (
	"math"
	"os"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/p2pcache/p2pcache/internal/cgroup"
)

// Limit is an amount of memory beyond which the process is killed or throttled.
type Limit struct {
	Bytes int64  // math.MaxInt64 if no limit is known
	SetBy string // for messages, such as "this machine"
}

// Read returns the lowest of the limits of the machine, the cgroups and the process. It parses
// several files.
func Read() Limit {
	const service = "the container or service"
	limits := append([]Limit{
		{bytesFrom(memlimit.FromSystem), "this machine"},
		{bytesFrom(memlimit.FromCgroup), service}, // it knows version 1, but not memory.high
		{cgroup.MemoryBytes(os.DirFS("/")), service},
	}, processLimits()...)
	lowest := limits[0]
	for _, limit := range limits {
		if limit.Bytes < lowest.Bytes {
			lowest = limit
		}
	}
	return lowest
}

func bytesFrom(read memlimit.Provider) int64 {
	bytes, err := read()
	if err != nil || bytes == 0 {
		return math.MaxInt64
	}
	return int64(min(bytes, math.MaxInt64))
}
