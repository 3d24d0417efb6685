package uptime

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	clockWithSuspends    = unix.CLOCK_BOOTTIME
	clockWithoutSuspends = unix.CLOCK_MONOTONIC
)

// clockGettime is a raw call. An ordinary one wakes the runtime's monitor thread, which then polls
// every 20 µs for a millisecond, and so until the next check.
func clockGettime(clock int32, t *unix.Timespec) {
	_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(t)), 0)
}
