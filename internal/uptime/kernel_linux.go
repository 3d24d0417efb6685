package uptime

import "golang.org/x/sys/unix"

const (
	clockWithSuspends    = unix.CLOCK_BOOTTIME
	clockWithoutSuspends = unix.CLOCK_MONOTONIC
)
