package sysmem

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"syscall"
)

// processLimits returns what the limits of getrlimit(2) leave for Go's memory.
func processLimits() []Limit {
	other := otherMappings()
	return []Limit{
		{usable(syscall.RLIMIT_AS, other.all, laterThreadBytes()), "ulimit -v (LimitAS)"},
		{usable(syscall.RLIMIT_DATA, other.data, 0), "ulimit -d (LimitDATA)"},
	}
}

// usable returns how many bytes of a resource the heap can count on, if taken bytes are used for
// something else. These limits count mappings, and not resident memory. So a quarter is left for
// gaps in the heap, which the runtime never unmaps, or up to half if later threads need that.
func usable(resource int, taken, forThreads int64) int64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(resource, &limit) != nil || limit.Cur >= math.MaxInt64 {
		return math.MaxInt64
	}
	free := max(int64(limit.Cur)-taken, 0)
	return free - max(free/4, min(forThreads, free/2))
}

// laterThreadBytes estimates the address space of the threads that are yet to start. With cgo,
// glibc maps a stack of 8 MiB and an arena of 64 MiB for each.
func laterThreadBytes() int64 {
	const threadBytes, blockedThreads = 72 << 20, 4
	build, ok := debug.ReadBuildInfo()
	if !ok || !slices.Contains(build.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"}) {
		return 0
	}
	return int64(runtime.GOMAXPROCS(0)+blockedThreads) * threadBytes
}

// mappings has the sizes of a process's mappings, in bytes.
type mappings struct{ all, data int64 }

// otherMappings returns what is mapped besides Go's memory. The runtime alone reserves over 1 GiB
// of address space that it does not use. It is read once, so that the limits do not waver.
var otherMappings = sync.OnceValue(func() mappings {
	text, _ := os.ReadFile("/proc/self/statm") // see proc_pid_statm(5); Sscan fails without it
	var pages mappings
	var unused int64
	if _, err := fmt.Sscan(string(text), &pages.all, &unused, &unused, &unused, &unused, &pages.data); err != nil {
		return mappings{}
	}
	total := []metrics.Sample{{Name: "/memory/classes/total:bytes"}}
	metrics.Read(total)
	ofGo, pageBytes := int64(total[0].Value.Uint64()), int64(os.Getpagesize())
	return mappings{all: pages.all*pageBytes - ofGo, data: pages.data*pageBytes - ofGo}
})
