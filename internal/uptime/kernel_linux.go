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
// every 20 µs for a millisecond, and costs a busy member a tenth of its throughput.
func clockGettime(clock int32, t *unix.Timespec) {
	_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(t)), 0)
}
