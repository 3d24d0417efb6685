package uptime

import "golang.org/x/sys/unix"

const (
	clockWithSuspends    = unix.CLOCK_MONOTONIC_RAW // mach_continuous_time
	clockWithoutSuspends = unix.CLOCK_UPTIME_RAW    // mach_absolute_time
)

func clockGettime(clock int32, t *unix.Timespec) { _ = unix.ClockGettime(clock, t) }
