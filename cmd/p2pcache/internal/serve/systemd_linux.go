package serve

import (
	"time"

	"golang.org/x/sys/unix"
)

// monotonicTime reads CLOCK_MONOTONIC, whose value package time does not show.
func monotonicTime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // Linux always has this clock
	return time.Duration(now.Nano())
}
